// What the tests of the dashboard share: a cluster with tokens, pages that fail their test on any
// error, and pictures.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import type { Locator, Page } from 'playwright-core';
import { must } from '../../src/base/assert.ts';
import type { Server } from '../../src/server/serve/serve.ts';
import { root } from '../support/pages.ts';
import { RealNodes, realNodes } from '../support/real-nodes.ts';

export const tokens = {
  full: 'the-token-that-acts',
  readOnly: 'the-token-that-looks',
  keys: 'the-token-of-a-service',
};
const zones: Readonly<Record<string, string>> = { b: 'north', c: 'south', d: 'west' };
export const desktop = { width: 1_300, height: 900 };
export const phone = { width: 400, height: 760 };
/** If set, the tests write pictures of all views there, and those of the manual. */
export const pictureDirectory = process.env.DASHBOARD_PICTURES;

export class Cluster {
  #nodes = new RealNodes();
  readonly #servers = new Map<string, Server>();
  #isClosed = false;

  get directory(): string {
    return this.#nodes.at('');
  }

  /** Forms a cluster of a, b and c. */
  async form(): Promise<void> {
    this.#nodes = await realNodes(['a', 'b', 'c']);
    await this.#nodes.form((id) => this.open(id, { partitions: '4' }));
  }

  async open(nodeId: string, flags: Readonly<Record<string, string>>): Promise<void> {
    const [data, zone] = [this.#nodes.at(nodeId), zones[nodeId] ?? 'east'];
    const all = { data, zone, wal: 'segment', tickMs: '100', ...flags };
    const httpToken = `${tokens.full}\n${tokens.readOnly} read-only\n${tokens.keys} read=*`;
    this.#servers.set(nodeId, await this.#nodes.serveFlags(nodeId, all, { httpToken }));
  }

  server(nodeId: string): Server {
    return must(this.#servers.get(nodeId), 'the server was opened');
  }

  url(nodeId = 'a'): string {
    return this.#nodes.url(nodeId);
  }

  async useKey(key: string): Promise<void> {
    const headers = { authorization: `Bearer ${tokens.full}` };
    for (const call of [{ method: 'PUT', body: 'v'.repeat(100) }, {}, {}])
      await (await fetch(`${this.url()}/v1/kv/${key}`, { headers, ...call })).bytes();
  }

  /** A load that swells and ebbs until the cluster is closed. Nodes fail meanwhile. */
  async keepBusy(): Promise<void> {
    for (let round = 0; !this.#isClosed; round++) {
      const length = 7 + 2 * Math.sin(round / 40);
      const uses = Array.from({ length }, (_, at) => this.useKey(`${round}-${at}`));
      await Promise.allSettled([...uses, pause(100)]);
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#nodes[Symbol.asyncDispose]();
  }
}

/**
 * Fails the test on an exception, or a breach of the security policy such as a request to another
 * origin.
 */
export function watchPage(t: TestContext, page: Page): void {
  const faults: string[] = [];
  page.on('pageerror', (error) => faults.push(String(error.stack)));
  page.on('console', (message) => {
    if (message.type() === 'error' && !message.text().startsWith('Failed to load resource'))
      faults.push(message.text());
  });
  t.after(() => {
    page.removeAllListeners('pageerror').removeAllListeners('console');
    assert.deepEqual(faults, []);
  });
}

export function shows(within: Page | Locator, text: string | RegExp): Promise<void> {
  return within.getByText(text).first().waitFor();
}

/** By the keyboard, so that every action is shown to work without a pointer. */
export function press(within: Page | Locator, name: string): Promise<void> {
  return within.getByRole('button', { name, exact: true, disabled: false }).press('Enter');
}

/** By the keyboard too. */
export async function follow(within: Page | Locator, name: string | RegExp): Promise<void> {
  await within.getByRole('link', { name, exact: true }).first().press('Enter');
}

/** Puts the page into the manual. */
export async function manualPicture(page: Page, name: string): Promise<void> {
  if (pictureDirectory === undefined) return;
  const file = path.join(root, `docs/images/${name}.png`);
  await page.screenshot({ path: file, fullPage: true });
  execFileSync('pngquant', ['--force', '--nofs', '--ext=.png', file]);
}

export async function picture(page: Page, name: string): Promise<void> {
  if (pictureDirectory === undefined) return;
  const fullPage = (await page.getByRole('dialog').count()) === 0;
  for (const [view, size, colorScheme] of [
    ['phone', phone, 'dark'],
    ['dark', desktop, 'dark'],
    ['light', desktop, 'light'],
  ] as const) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    await page.evaluate('scrollTo(0, 0)');
    await page.screenshot({ path: path.join(pictureDirectory, `${name}-${view}.png`), fullPage });
  }
}

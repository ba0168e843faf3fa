// The three places where an operator looks: `kommander explain`, /metrics and the dashboard. Each
// is read from outside.

import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import type { Explanation, Finding } from '../../src/index.ts';
import { runCommand } from '../support/command-line.ts';

/** A cause, and the node that is blamed for it. */
export interface Blame {
  readonly cause: string | undefined;
  readonly nodeId?: string | undefined;
}

export async function explained(url: string): Promise<readonly Finding[]> {
  const { stdout, stderr } = await runCommand(['explain', '--url', url, '--output', 'json']);
  assert.notEqual(stdout, '', stderr);
  return (JSON.parse(stdout) as Explanation).findings;
}

/** As Prometheus sees it, which scrapes all nodes. */
export async function scraped(urls: readonly string[]): Promise<Blame[]> {
  const texts = await Promise.all(urls.map(async (url) => (await fetch(`${url}/metrics`)).text()));
  for (const text of texts) assert.match(text, /^kommander_/m);
  return (texts.join('\n').match(/^kommander_findings\{.*\} [1-9]/gm) ?? []).map((line) => ({
    cause: /\bcause="([^"]+)"/.exec(line)?.[1],
    nodeId: /\bsubject="([^"]+)"/.exec(line)?.[1],
  }));
}

/**
 * The node is taken from the headline that a person reads. A replica that differs stands behind a
 * bar.
 */
export async function displayed(page: Page): Promise<Blame[]> {
  // A page without contact would pass for one without findings.
  await page.getByText('Live from node').waitFor();
  const blames: Blame[] = [];
  for (const finding of await page.locator('[data-cause]:visible').elementHandles()) {
    const headline = (await (await finding.$('summary b'))?.textContent()) ?? '';
    const cause = (await finding.getAttribute('data-cause')) ?? undefined;
    blames.push({ cause, nodeId: /(?:\bnode|\|) ([abc])\b/i.exec(headline)?.[1] });
  }
  return blames;
}

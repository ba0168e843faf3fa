// The manual as a site: its links lead somewhere, its search finds names, and it fits a phone.
// `SITE_PICTURES=DIR` keeps screenshots.
// Slow: it installs the generator, builds the site, and opens it in a browser.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, globSync, readFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { serve } from '@hono/node-server';
import { serveStatic } from '@hono/node-server/serve-static';
import { Hono } from 'hono';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { root } from '../support/pages.ts';

const site = join(root, '.kommander/site');
/** GitHub Pages serves a site below the name of its repository. */
const base = '/repository/';
const withoutBase = (path: string): string => path.slice(base.length - 1);

test('the site builds, and every link leads to a file and a heading', {
  timeout: 900_000,
}, async () => {
  const env = { ...process.env, SITE_BASE: base };
  await promisify(execFile)(process.execPath, ['scripts/site.ts'], { cwd: root, env });
  const pages = new Map(
    globSync('**/*.html', { cwd: site }).map((page) => [
      `/${page}`,
      readFileSync(join(site, page), 'utf8'),
    ]),
  );
  assert.ok(pages.size > 80, 'the pages are found');
  const isAlive = ({ host, pathname, hash }: URL): boolean => {
    const file = withoutBase(pathname).replace(/\/$/, '/index.html');
    if (host !== 'site.test') return true;
    if (!pathname.startsWith(base)) return false;
    if (hash === '') return existsSync(join(site, file));
    return pages.get(file)?.includes(` id="${decodeURIComponent(hash.slice(1))}"`) === true;
  };
  const dead = [...pages].flatMap(([page, html]) =>
    [...html.matchAll(/<(?:a|img) [^>]*?(?:href|src)="([^"]+)"/g)]
      .filter(([, link = '']) => !isAlive(new URL(link, `http://site.test${base}${page.slice(1)}`)))
      .map(([, link]) => `${page}: ${link}`),
  );
  assert.deepEqual(dead, []);
});

test('the search finds an option and an error, on a desktop and a phone', {
  skip: skipWithoutBrowser,
}, async (t) => {
  const { fetch } = new Hono().use(
    `${base}*`,
    serveStatic({ root: site, rewriteRequestPath: withoutBase }),
  );
  const server = serve({ fetch, hostname: '127.0.0.1', port: 0, overrideGlobalObjects: false });
  t.after(() => void server.close());
  await once(server, 'listening');
  await using browser = await openBrowser();
  for (const [name, reference, width] of [
    ['electionPriority', 'options', 1_280],
    ['NODE_WIPED', 'errors', 375],
  ] as const) {
    const page = await browser.newPage({ viewport: { width, height: 800 } });
    const keepPicture = async (what: string): Promise<void> => {
      const { SITE_PICTURES: folder } = process.env;
      if (folder) await page.screenshot({ path: join(folder, `${what}-${width}.png`) });
    };
    const { port } = server.address() as AddressInfo;
    await page.goto(`http://127.0.0.1:${port}${base}`, { waitUntil: 'networkidle' });
    await keepPicture('home');
    await page.getByRole('button', { name: 'Search' }).click();
    await page.locator('#localsearch-input').fill(name);
    await page.locator(`a.result[href*="/reference/${reference}.html"]`).first().click();
    await page.locator('main td', { hasText: name }).first().scrollIntoViewIfNeeded();
    await keepPicture('found');
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width);
  }
});

// The manual as a site: its links lead somewhere, its search finds names and guides, and it fits a
// phone. `SITE_PICTURES=DIR` keeps screenshots.
// Slow: it installs the generator, builds the site, and opens it in a browser.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, globSync, readFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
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

test('the index of the search has the guides, and none of the internals', () => {
  const [index = ''] = globSync('assets/chunks/@localSearchIndex*.js', { cwd: site });
  const text = readFileSync(join(site, index), 'utf8');
  assert.ok(text.includes(`${base}docs/operate/members.html`));
  assert.ok(!text.includes(`${base}docs/internals/`));
});

/** @returns the address of the home page */
async function serveSite(t: TestContext): Promise<string> {
  const { fetch } = new Hono().use(
    `${base}*`,
    serveStatic({ root: site, rewriteRequestPath: withoutBase }),
  );
  const server = serve({ fetch, hostname: '127.0.0.1', port: 0, overrideGlobalObjects: false });
  t.after(() => void server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  return `http://127.0.0.1:${port}${base}`;
}

test('the search finds an option and an error, on a desktop and a phone', {
  skip: skipWithoutBrowser,
}, async (t) => {
  const home = await serveSite(t);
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
    await page.goto(home, { waitUntil: 'networkidle' });
    await keepPicture('home');
    await page.getByRole('button', { name: 'Search' }).click();
    await page.locator('#localsearch-input').fill(name);
    await page.locator(`a.result[href*="/reference/${reference}.html"]`).first().click();
    await page.locator('main td', { hasText: name }).first().scrollIntoViewIfNeeded();
    await keepPicture('found');
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width);
  }
});

test('the page that teaches a subject is among the first five results of the search', {
  skip: skipWithoutBrowser,
}, async (t) => {
  const home = await serveSite(t);
  await using browser = await openBrowser();
  const page = await browser.newPage();
  await page.goto(home, { waitUntil: 'networkidle' });
  await page.getByRole('button', { name: 'Search' }).click();
  const results = page.locator('a.result');
  for (const [query, guide] of [
    ['snapshot', 'start/concepts'],
    ['add a node', 'operate/members'],
    ['split brain', 'start/concepts'],
    ['admission control', 'build/writes'],
    ['joint consensus', 'operate/members'],
    ['backup', 'operate/backup-and-recovery'],
  ] as const) {
    await t.test(query, async (t) => {
      // The results of the previous query must be gone before the new ones are read.
      await page.locator('#localsearch-input').fill('');
      await results.first().waitFor({ state: 'detached' });
      await page.locator('#localsearch-input').fill(query);
      await results.first().waitFor();
      const firstFive = (await results.all()).slice(0, 5);
      const links = await Promise.all(firstFive.map((result) => result.getAttribute('href')));
      const rank = 1 + links.findIndex((link) => link?.startsWith(`${base}docs/${guide}.html`));
      assert.ok(rank > 0, `${guide} is not among ${links.join(', ')}`);
      t.diagnostic(`${guide} is result ${rank}`);
    });
  }
});

// Chromium uses examples/next-app: under `next dev` through an edit, and its standalone build on
// three processes through a killed leader. It installs the example's packages and builds it once:
// `npm run test:all -- next-app`.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import type { Browser, BrowserContext, Page } from 'playwright-core';
import { createClient } from '../../src/client/with-recipes.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until, untilPasses, waitMsMax } from '../support/until.ts';
import { edit, install, run, serve, untilReady } from './projects.ts';

/** Tells `scripts/test-all.ts` that this host lacks something. */
const cannotRunCode = 77;

if (skipWithoutBrowser) {
  console.log(skipWithoutBrowser);
  process.exit(cannotRunCode);
}

const pageErrors: Error[] = [];

test('the Next.js application of the examples', async (t) => {
  const browser = await openBrowser();
  t.after(() => browser.close());
  const cwd = temporaryDirectory(t);
  const filter = (file: string): boolean =>
    !/next-app\/(?:node_modules|\.next|data|lib\/lists\.versions|package-lock\.json)$/.test(file);
  cpSync(path.join(root, 'examples/next-app'), cwd, { recursive: true, filter });
  await t.test('is installed', (t) => install(t, cwd));
  await t.test('takes an edit under next dev, and keeps its data', (t) => develop(t, browser, cwd));
  await t.test('is built without a node, and without secrets', async () => {
    rmSync(path.join(cwd, 'data'), { recursive: true, force: true });
    assert.doesNotMatch(await run(cwd, 'npm run build'), /error|warning/i);
    assert.equal(existsSync(path.join(cwd, 'data')), false);
  });
  await t.test('outlasts its leader on three processes', (t) => deploy(t, browser, cwd));
  assert.deepEqual(pageErrors, []);
});

async function develop(t: TestContext, browser: Browser, cwd: string): Promise<void> {
  const [port = 0] = await freePorts(1);
  const BETTER_AUTH_URL = `http://127.0.0.1:${port}`;
  const server = serve(t, { cwd, command: 'npm run dev', port }, { BETTER_AUTH_URL });
  await untilReady(server);
  const page = await signUp(t, browser, { url: server.url, email: 'ada@example.com' });
  await add(page, 'milk');
  await shows(page, ['milk']);
  edit(path.join(cwd, 'lib/lists.ts'), 'caller, text);', 'caller, text.toUpperCase());');
  // Next.js notices an edit only after a moment.
  await untilPasses(async () => {
    const { length } = await itemsOf(page);
    await add(page, 'tea');
    await page.locator('li').nth(length).waitFor({ timeout: 10_000 });
    assert.equal((await itemsOf(page)).at(-1), 'TEA');
  }, 200);
  await page.reload();
  assert.equal((await itemsOf(page))[0], 'milk');
  await page.close();
  await server.end('SIGINT');
  assert.doesNotMatch(server.output(), /WAL_LOCKED|NODE_CLOSED|reload-ignored/);
}

async function deploy(t: TestContext, browser: Browser, cwd: string): Promise<void> {
  const ids = ['a', 'b', 'c'];
  const ports = await freePorts(6);
  const secret = (): string => randomBytes(32).toString('hex');
  const MEMBERS = ids.map((id, at) => `${id}=127.0.0.1:${ports[3 + at]}`).join();
  const shared = { MEMBERS, TOKEN: secret(), SECRET: secret(), BETTER_AUTH_SECRET: secret() };
  // The build must have all that it needs in its own folder.
  const deployed = temporaryDirectory(t);
  const app = path.join(deployed, 'app');
  cpSync(path.join(cwd, '.next/standalone'), app, { recursive: true, verbatimSymlinks: true });
  function start(NODE_ID: string) {
    const port = ports[ids.indexOf(NODE_ID)] ?? 0;
    const own = {
      NODE_ID,
      DATA: path.join(deployed, NODE_ID),
      BETTER_AUTH_URL: `http://127.0.0.1:${port}`,
    };
    return {
      id: NODE_ID,
      ...serve(t, { cwd: app, command: 'node server.js', port }, { ...shared, ...own }),
    };
  }
  const servers = ids.map(start);
  await Promise.all(servers.map(untilReady));
  const urls = servers.map(({ url }) => `${url}/kommander`);
  const client = createClient({ urls, token: shared.TOKEN });
  // A ready node may be between two leaders, if starting Next.js has held up its event loop.
  const leader = await until('the service has a leader', async () => {
    const { partitions } = await client.status().catch(() => ({ partitions: [] }));
    return servers.find(({ id }) => id === partitions.at(-1)?.leader);
  });
  const [first = leader, second = leader] = servers.filter((server) => server !== leader);

  const atLeader = await signUp(t, browser, { url: leader.url, email: 'ada@example.com' });
  const ada = await open(atLeader.context(), first.url);
  await add(atLeader, 'milk');
  await shows(ada, ['MILK']);

  await leader.end('SIGKILL');
  await add(ada, 'tea');
  await shows(ada, ['MILK', 'TEA']);
  const bob = await signUp(t, browser, { url: second.url, email: 'bob@example.com' });
  await add(bob, 'nails');
  await shows(bob, ['NAILS']);
  await ada.getByRole('button', { name: 'Done' }).first().click();
  await shows(ada, ['TEA']);

  const restarted = start(leader.id);
  await shows(atLeader, ['TEA']);
  assert.equal((await fetch(`${first.url}/token`, { method: 'POST' })).status, 401);
  const dashboard = await open(bob.context(), `${restarted.url}/kommander`);
  await dashboard.locator('input[type=password]').fill(shared.TOKEN);
  await dashboard.keyboard.press('Enter');
  await dashboard.getByText(`Live from node ${leader.id}`).waitFor();
  await bob.getByRole('button', { name: 'Log out' }).click();
  await bob.getByRole('button', { name: 'Log in' }).waitFor();
  // Ada's pages are still live, and must not keep their servers from stopping.
  await Promise.all([restarted, first, second].map((server) => server.end('SIGTERM')));
}

async function open(context: BrowserContext, url: string): Promise<Page> {
  const page = await context.newPage();
  page.on('pageerror', (error) => pageErrors.push(error));
  await page.goto(url);
  return page;
}

/** @returns the live page of a new user, in a browser of that user's own */
async function signUp(
  t: TestContext,
  browser: Browser,
  { url, email }: { readonly url: string; readonly email: string },
): Promise<Page> {
  const context = await browser.newContext();
  t.after(() => context.close());
  context.setDefaultTimeout(waitMsMax);
  const page = await open(context, url);
  // Next.js adds this element once the page is hydrated, and so handles its form.
  await page.locator('next-route-announcer').waitFor({ state: 'attached' });
  await page.getByLabel('E-mail').fill(email);
  await page.getByLabel('Password').fill('correct horse battery');
  await page.getByRole('button', { name: 'Sign up' }).click();
  await page.getByRole('status').getByText('Live').waitFor();
  return page;
}

async function add(page: Page, text: string): Promise<void> {
  await page.getByLabel('New item').fill(text);
  await page.getByRole('button', { name: 'Add' }).click();
}

function itemsOf(page: Page): Promise<string[]> {
  return page.locator('li span').allTextContents();
}

async function shows(page: Page, items: readonly string[]): Promise<void> {
  await untilPasses(async () => assert.deepEqual(await itemsOf(page), items), 200);
}

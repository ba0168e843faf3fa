// Chromium keeps ten tabs live on three processes: directly, behind nginx, and behind an nginx that
// passes no upgrade. The three go through the same troubles at the same time, each with its own
// connections of the browser. The service, the page and the lines for nginx are those of the
// manual. It takes about three minutes: `npm run test:all -- tabs`.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Browser, BrowserContext, Page } from 'playwright-core';
import { createClient } from '../../../src/client/with-recipes.ts';
import { openBrowser, skipWithoutBrowser } from '../../support/browser.ts';
import { type NodeProcess, openProcesses } from '../../support/node-process.ts';
import { allReady } from '../../support/ready.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until, waitMsMax } from '../../support/until.ts';
import { nginxFile, openNginx } from './nginx.ts';
import { openSite, type Site, signWith } from './site.ts';

const tabCount = 10;
const offlineMs = 120_000;
/** The first tokens expire while the test watches, and the later ones while it is offline. */
const ttlMs = { first: 20_000, later: 100_000 };
/** Tells `scripts/test-all.ts` that this host lacks something. */
const cannotRunCode = 77;

/** The service of the manual. */
interface Board {
  add(note: { readonly room: string; readonly text: string }): Promise<void>;
  notes(room: string): Promise<readonly string[]>;
}

interface Tab {
  readonly page: Page;
  tokenCount: number;
  upgradeCount: number;
  /** The kinds of messages that it has got over sockets. */
  readonly kinds: Set<string>;
}

interface SetUp {
  /** Also the room whose notes its tabs show. */
  readonly name: string;
  readonly hasSockets: boolean;
  readonly context: BrowserContext;
  readonly tabs: readonly Tab[];
}

if (skipWithoutBrowser || nginxFile === undefined) {
  console.log(skipWithoutBrowser || 'nginx is not installed');
  process.exit(cannotRunCode);
}

test('ten tabs stay live, directly and behind nginx with and without the upgrade', async (t) => {
  // Hooks run in this order, and the tabs should end before what they call.
  const browser = await openBrowser(['--process-per-site']);
  t.after(() => browser.close());
  const site = await openSite(t, ttlMs.first);
  const nodes = await openNodes(t, site);
  const nodeUrls = nodes.map(({ url }) => url);
  const backend = createClient({ urls: nodeUrls, token: signWith, timeoutMs: waitMsMax });
  t.after(() => backend.close());
  const service = backend.service('board') as object as Board;
  const leaderNow = async (): Promise<NodeProcess> => {
    await service.notes('any room');
    const leader = (await backend.status()).partitions.at(-1)?.leader;
    return nodes.find(({ nodeId }) => nodeId === leader) ?? (await leaderNow());
  };
  // A client follows live queries at its first URL.
  const urls = [...new Set([(await leaderNow()).url, ...nodeUrls])];
  const nginx = (passesUpgrades: boolean) =>
    openNginx(t, { nodeUrls, siteUrl: site.url, passesUpgrades });
  const setUps = await Promise.all([
    openTabs(browser, { name: 'directly', hasSockets: true, url: site.url, urls }),
    openTabs(browser, { name: 'nginx', hasSockets: true, url: await nginx(true) }),
    openTabs(browser, {
      name: 'nginx without upgrade',
      hasSockets: false,
      url: await nginx(false),
    }),
  ]);
  const tabs = setUps.flatMap((setUp) => setUp.tabs);
  const errors: Error[] = [];
  for (const { page } of tabs) page.on('pageerror', (error) => errors.push(error));
  let count = 0;
  /** Each command takes effect once, and every tab shows that. */
  const addInEveryTab = async (): Promise<void> => {
    await Promise.all(
      tabs.map(({ page }) => page.evaluate('document.querySelector("button").click()')),
    );
    count += tabCount;
    await allShow(setUps, `${count}`);
  };
  const step = async (name: string, run: () => Promise<void>): Promise<void> => {
    await run();
    assert.deepEqual(errors, []);
    console.log(`${Math.round(process.uptime())} s: ${name}`);
  };

  await step('every tab is live, and its commands take effect', async () => {
    await allShow(setUps, '0');
    await addInEveryTab();
  });

  await step('they outlast a killed leader', async () => {
    const leader = await leaderNow();
    await leader.end('SIGKILL');
    await addInEveryTab();
    leader.restart();
    await allReady(nodes);
  });

  await step('they outlast an expired token', async () => {
    site.ttlMs = ttlMs.later;
    // A page keeps its token until a node refuses it.
    const before = tabs.map(({ tokenCount }) => tokenCount);
    await until(() => tabs.every((tab, at) => tab.tokenCount !== before[at]), 500);
    await allShow(setUps, `${count}`);
    await addInEveryTab();
  });

  await step('they say that they are offline', async () => {
    await Promise.all(setUps.map(({ context }) => context.setOffline(true)));
    const night = sleep(offlineMs);
    await allShow(setUps, `${count} (not current)`);
    await Promise.all(setUps.map(({ name }) => service.add({ room: name, text: 'Missed' })));
    await night;
    await allShow(setUps, `${count} (not current)`);
    count += 1;
  });

  await step('they catch up after two minutes', async () => {
    await Promise.all(setUps.map(({ context }) => context.setOffline(false)));
    await allShow(setUps, `${count}`);
    await addInEveryTab();
  });

  await step('sockets have carried streams and calls wherever they can', async () => {
    for (const { hasSockets, tabs } of setUps) {
      const kinds = new Set(tabs.flatMap((tab) => [...tab.kinds]));
      assert.deepEqual([kinds.has('piece'), kinds.has('answer')], [hasSockets, hasSockets]);
      assert.ok(tabs.every(({ upgradeCount }) => upgradeCount > 0));
    }
  });
});

async function openNodes(
  t: TestContext,
  { url: origin, serviceFile }: Site,
): Promise<readonly NodeProcess[]> {
  const tokenFile = path.join(temporaryDirectory(t), 'tokens');
  writeFileSync(tokenFile, signWith, { mode: 0o600 });
  const flags = [
    serviceFile,
    ...['--partitions', '1', '--http-token-file', tokenFile, '--http-origins', origin],
  ];
  const entry = path.join(import.meta.dirname, '../../../dist/server/main.js');
  return await openProcesses(t, ['a', 'b', 'c'], { flags, entry });
}

async function openTabs(
  browser: Browser,
  setUp: Pick<SetUp, 'name' | 'hasSockets'> & { url: string; urls?: readonly string[] },
): Promise<SetUp> {
  const { name, hasSockets, url, urls = ['/kommander'] } = setUp;
  const context = await browser.newContext({ viewport: { width: 200, height: 100 } });
  context.setDefaultTimeout(waitMsMax);
  const tabs: Tab[] = [];
  while (tabs.length < tabCount) {
    const page = await context.newPage();
    const tab: Tab = { page, tokenCount: 0, upgradeCount: 0, kinds: new Set() };
    page.on('response', (response) => {
      if (response.url().endsWith('/token')) tab.tokenCount += 1;
    });
    page.on('websocket', (socket) => {
      tab.upgradeCount += 1;
      socket.on('framereceived', ({ payload }) =>
        tab.kinds.add(String(payload).split('"')[1] ?? ''),
      );
    });
    await page.goto(`${url}/#${encodeURIComponent(JSON.stringify({ urls, room: name }))}`);
    tabs.push(tab);
  }
  return { name, hasSockets, context, tabs };
}

/** Waits until each tab has shown so many notes, and whether they are current. */
async function allShow(setUps: readonly SetUp[], text: string): Promise<void> {
  const waits = setUps.flatMap(({ name, tabs }) =>
    tabs.map(({ page }, at) => {
      const isShown = async () => {
        const shown = await page.evaluate('summary()');
        return shown === text || new Error(`it shows ${String(shown)}`);
      };
      return until(`tab ${at + 1}, ${name}, shows ${text}`, isShown, 500);
    }),
  );
  await Promise.all(waits);
}

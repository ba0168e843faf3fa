// The dashboard in headless Chromium. The tests share one page and one cluster, and are one story:
// the failures come last.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { after, before, beforeEach, suite, type TestContext, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import type { Browser, Locator, Page } from 'playwright-core';
import { must } from '../../src/base/assert.ts';
import { type ClusterOverview, restoreBackup } from '../../src/index.ts';
import { durableEngines } from '../../src/wal/durable.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { freePorts } from '../support/ports.ts';
import { singleServer } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';
import {
  Cluster,
  desktop,
  follow,
  manualPicture,
  phone,
  picture,
  pictureDirectory,
  press,
  shows,
  tokens,
  watchPage,
} from './fixtures.ts';
import { memoryWith, mib, withStates } from './states.ts';

const markup = '<img src=x onerror=alert(1)>';

let browser: Browser;
let cluster: Cluster;
let page: Page;

const node = () => cluster.server('a').node;
const dialog = (): Locator => page.getByRole('dialog').last();
const card = (nodeId: string): Locator => page.getByRole('article', { name: `Node ${nodeId}` });
const actionCount = (): Promise<number> => page.getByRole('button', { name: '…' }).count();

/** Goes to a page by its link in the bar, which a finding may have marked. */
async function open(section: string): Promise<void> {
  const bar = page.getByRole('navigation', { name: 'Sections' });
  await follow(bar, new RegExp(`^${section}`));
  await bar.locator('[aria-current]', { hasText: section }).waitFor();
}

async function enter(label: string, text: string): Promise<void> {
  await page.getByLabel(label).fill(text);
  await page.keyboard.press('Enter');
}

/** Until the test ends, the page gets this for the node's overview. */
async function pretend(t: TestContext, json: ClusterOverview): Promise<void> {
  const body = JSON.stringify(json);
  await page.route('**/v1/cluster', (route) => route.fulfill({ body }));
  t.after(() => page.unrouteAll({ behavior: 'wait' }));
}

suite('the dashboard', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  before(async () => {
    browser = await openBrowser();
    page = await browser.newPage({ viewport: desktop });
    cluster = new Cluster();
    await cluster.form();
    await page.goto(cluster.url());
  });
  after(() => Promise.all([browser.close(), cluster.close()]));
  beforeEach(async (t) => {
    watchPage(t as TestContext, page);
    for (const _ of await page.getByRole('dialog').all()) await press(dialog(), 'Close');
    if ((await page.getByLabel('Token').count()) === 0) await page.evaluate('location.hash = ""');
  });

  test('shows nothing without a token, and no action with a read-only one', async () => {
    await enter('Token', 'a-token-that-is-wrong');
    await shows(page, 'does not accept the token');
    await picture(page, 'sign-in');
    await enter('Token', tokens.keys);
    await shows(page, 'for keys alone');
    await enter('Token', tokens.readOnly);
    await shows(page, 'Read-only');
    await open('Partitions');
    await enter('Filter', '1');
    await shows(dialog(), 'Who leads?');
    assert.equal(await actionCount(), 0);
    await page.keyboard.press('Escape');
    await press(page, 'Sign out');
    assert.equal(await page.evaluate('sessionStorage.length + localStorage.length'), 0);
    assert.equal(await page.getByRole('grid').count(), 0);
    await enter('Token', tokens.full);
    await open('Backup');
    await shows(page, 'Back up…');
    await shows(page, 'There is no continuous backup');
  });

  test('shows nodes and the rate of writes, light or dark', async () => {
    await shows(page, '3 of 3 nodes report. 5 of 5 partitions have a leader.');
    await shows(card('b'), /Leads\s+\d of 5\s+Disk free\s+[\d.]+ .iB/);
    await shows(card('b'), /(Heap|Memory) [\d.]+ .iB of [\d.]+ .iB\s+\d+ % full/);
    await until('writes are shown', async () => {
      await Promise.all([cluster.useKey('k'), pause(300)]);
      return Number(await page.locator('figure dd').first().textContent()) > 0;
    });
    await shows(page.locator('.axis'), /^\d\d:\d\d:\d[05]$/);
    await shows(
      page.getByRole('group', { name: 'Zone north' }),
      /1 of 1 up\s+Its loss stops no partition/,
    );
    await page.locator('.plots').press('ArrowLeft');
    await shows(page, /^at \d\d:/);
    for (const background of ['rgb(15, 18, 24)', 'rgb(245, 246, 248)']) {
      await press(page, 'Light or dark');
      assert.equal(
        await page.evaluate('getComputedStyle(document.documentElement).backgroundColor'),
        background,
      );
    }
    if (pictureDirectory === undefined) return;
    void cluster.keepBusy();
    await pause(5_000);
    await page.reload();
    await pause(45_000);
    await picture(page, 'healthy');
  });

  test('moves a leader only after its plan, and not if the plan has changed', async () => {
    const [to = '', other = ''] = ['a', 'b', 'c'].filter((id) => id !== node().leaderOf(2));
    await open('Partitions');
    await page.getByRole('grid').press('/');
    await page.keyboard.type('2\n');
    await shows(dialog(), 'What keeps the log?');
    await picture(page, 'partition');
    await press(page, 'Move the leader…');
    await press(dialog(), to);
    await shows(dialog(), `brings node ${to} up to date`);
    await picture(page, 'move');
    await node().transferLeadership(2, other);
    await press(dialog(), 'Move the leader');
    await shows(dialog(), 'and so has the plan');
    assert.equal(node().leaderOf(2), other);
    await press(dialog(), 'Move the leader');
    await shows(dialog(), `Node ${to} leads partition 2.`);
    assert.equal(node().leaderOf(2), to);
    await shows(page.locator('#row-0 .name').first(), to);
  });

  test('finds the partition of a key, and splits it after its plan', async () => {
    await open('Partitions');
    await enter('Filter', 'orders/7&8');
    await press(page, 'Split…');
    await shows(dialog(), `hashes of partition ${node().partitionOf('orders/7&8')}.`);
    await picture(page, 'split');
    assert.equal(node().partitionMap().partitions.length, 4);
    await press(dialog(), 'Split');
    await shows(dialog(), 'The new half is partition 5.');
    assert.equal(node().partitionMap().partitions.length, 5);
  });

  test('saves a backup that tar unpacks and a node restores', async () => {
    await open('Backup');
    await press(page, 'Back up…');
    await picture(page, 'backup');
    const [download] = await Promise.all([
      page.waitForEvent('download'),
      press(dialog(), 'Back up'),
    ]);
    execFileSync('tar', ['-xf', await download.path(), '-C', cluster.directory]);
    const directory = path.join(cluster.directory, path.parse(download.suggestedFilename()).name);
    const restored = await restoreBackup({
      directory,
      wal: durableEngines.segment.wal(path.join(cluster.directory, 'x')),
      nodeId: 'x',
      members: ['x'],
    });
    assert.equal(restored.partitions, 5);
  });

  test('adds a node that was started as it says', async () => {
    await press(page, 'Add a node…');
    const [, join = '', joinAs = ''] =
      /--join (\S+) --join-as (\S+)/.exec(String(await dialog().textContent())) ?? [];
    await picture(page, 'add');
    await cluster.open('d', { join, joinAs, listen: `127.0.0.1:${(await freePorts(1))[0]}` });
    await press(dialog(), 'd');
    await shows(dialog(), 'd votes');
    await picture(page, 'add-plan');
    await press(dialog(), 'Add the node');
    await shows(dialog(), 'Node d is a voter.');
    assert.ok((await node().overview()).partitions.every(({ voters }) => voters.includes('d')));
  });

  test('says that an action without an answer may have happened', async (t) => {
    await press(card('d'), 'Remove…');
    await page.route('**/v1/members', async (route) => {
      await (route.request().postData()?.includes('plan') ? route.continue() : route.abort());
    });
    t.after(() => page.unrouteAll());
    await enter('to confirm', 'd');
    await shows(dialog(), 'The change may have been made');
  });

  test('names a node that is down, and removes it when its id is typed', async () => {
    await cluster.server('d').close();
    await shows(page.locator('[data-cause=node-down]'), 'Next step');
    await shows(page.getByRole('group', { name: 'Zone west' }), /0 of 1 up/);
    await shows(card('d'), 'No contact');
    await open('Partitions');
    await shows(page.getByRole('grid'), 'voter failing');
    await shows(page.locator('.verdict'), 'Writes work');
    await follow(page, 'Why?');
    await shows(page.locator('.verdict.warning'), 'Writes work; one more failure stops them');
    await shows(page.getByRole('group', { name: 'Zone north' }), 'Its loss stops 5 partitions');
    await shows(page.getByRole('list', { name: 'Recent events' }), 'Node d is down');
    if (pictureDirectory !== undefined) {
      await pause(6_000);
      await page.locator('h1').click();
      await picture(page, 'down');
      await manualPicture(page, 'dashboard');
    }
    await press(card('d'), 'Remove…');
    await shows(dialog(), 'd leaves');
    await picture(page, 'remove');
    await enter('to confirm', 'c');
    assert.equal(await dialog().locator('input:invalid').count(), 1);
    await enter('to confirm', 'd');
    await shows(dialog(), 'Node d has left the cluster.');
    await card('d').waitFor({ state: 'detached' });
  });

  test('shows the markup of users as text, within the width of a phone', async (t) => {
    const text = `${markup}\`${markup}\`${'long'.repeat(30)}`;
    const real = await node().overview();
    await pretend(t, {
      ...real,
      nodes: real.nodes.map((each) => ({
        ...each,
        nodeId: `">${text}`,
        zone: text,
        endpoint: text,
      })),
      partitions: real.partitions.map((each) => ({
        ...each,
        leader: text,
        voters: [text],
        keptBy: text,
      })),
      findings: [
        { cause: 'log-long', severity: 'warning', summary: text, evidence: [text], nextStep: text },
      ],
    });
    await shows(page.locator('[data-cause] code'), markup);
    await page.setViewportSize(phone);
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), phone.width);
    await open('Partitions');
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), phone.width);
    await page.setViewportSize(desktop);
    await enter('Filter', `key ${markup}`);
    await shows(dialog(), markup);
    assert.equal(await page.locator('[onerror]').count(), 0);
  });

  test('shows full memory, sizes and replicas that differ, but no figure that is unknown', async (t) => {
    const real = await node().overview();
    const sizesMib = [undefined, 20, 0, 250, undefined, 30];
    const partitions = real.partitions.map((each) => ({
      ...each,
      voters: each.partitionId === 5 ? ['b', 'c'] : ['a', 'b', 'c'],
      isAsleep: true,
      stateBytes: sizesMib[each.partitionId] && mib * Number(sizesMib[each.partitionId]),
    }));
    const keyPath = `$["\`${markup}\`${'long'.repeat(30)}"]`;
    const differences = [{ partitionId: 2, index: 9, groups: [['a', 'c'], ['b']], path: keyPath }];
    const reports = [
      { memory: memoryWith(810) },
      { memory: memoryWith(680), differences },
      { memory: undefined },
    ];
    await pretend(t, withStates({ ...real, partitions }, reports));
    await shows(page.locator('.verdict'), 'reads and deletes work');
    await shows(card('a'), /Heap 810 MiB of 0\.98 GiB\s+Refuses new data/);
    await shows(card('b').locator('.memory.warning'), '85 % full');
    await shows(card('c'), 'Memory is not reported.');
    assert.equal(await card('c').getByRole('meter').count(), 0);
    await shows(page.locator('[data-cause=replicas-differ]'), keyPath);
    assert.equal(await page.locator('[onerror]').count(), 0);
    await picture(page, 'states');
    await open('Partitions');
    await press(page, 'Size');
    const cells = (column: number): Promise<string[]> =>
      page.locator(`[role=gridcell]:nth-child(${column})`).allInnerTexts();
    assert.deepEqual(await cells(5), ['250 MiB', '30 MiB', '20 MiB', '0 B', '–', '–']);
    assert.deepEqual(await cells(2), [
      'Memory full',
      'Idle',
      'Memory full',
      'Replicas differ',
      'Idle',
      'Memory full',
    ]);
    assert.deepEqual(await page.locator('.differing, .failing').allInnerTexts(), ['b']);
    await press(page, 'State');
    await page.setViewportSize(phone);
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), phone.width);
    await page.setViewportSize(desktop);
    await enter('Filter', '3');
    await shows(dialog(), 'About 250 MiB.');
  });

  test('draws few of 10,000 partitions, the troubled first, and reaches all', async (t) => {
    const real = await node().overview();
    const partitions = Array.from({ length: 10_001 }, (_, partitionId) => ({
      ...must(real.partitions[1], 'there is one'),
      partitionId,
      leader: partitionId === 7_777 ? undefined : 'abc'[partitionId % 3],
      lagEntries: partitionId === 4_242 ? 1_234 : 0,
    }));
    await pretend(t, { ...real, partitions, findings: [] });
    await open('Partitions');
    await shows(page.locator('#row-0'), '7777');
    await picture(page, 'many');
    await press(page, 'critical no leader in 1 partition');
    await shows(page, '1 of 10,001');
    await press(page, 'critical no leader in 1 partition');
    const cell = must(
      (await page.locator('.cells .critical').boundingBox()) ?? undefined,
      'it is drawn',
    );
    const map = must((await page.locator('.cells').boundingBox()) ?? undefined, 'it is drawn');
    const position = { x: cell.x - map.x + cell.width / 2, y: cell.y - map.y + cell.height / 2 };
    await Promise.all([
      page.waitForRequest('**/explain?partition=7777'),
      page.locator('.cells').click({ position }),
    ]);
    await press(dialog(), 'Close');
    await page.getByRole('grid').press('End');
    await page.keyboard.press('ArrowUp');
    await shows(page.locator('[aria-selected=true]'), '9999');
    await page.evaluate('list.scrollTop = list.scrollHeight / 2');
    await shows(page.getByRole('grid'), '5005');
    assert.equal(await page.getByRole('row').count(), 39);
    await press(page, 'Lag');
    await shows(page.locator('#row-0'), '4242');
    await page.getByLabel('Filter').fill('b');
    await shows(page, '3,333 of 10,001');
    await press(page, 'State');
  });

  test('calls its data stale while an answer is overdue, and recovers by itself', async () => {
    await page.clock.install();
    await page.reload();
    await shows(page, 'Live from node a');
    const held = await new Promise<{ continue(): Promise<void> }>((resolve, reject) => {
      page.route('**/v1/cluster', resolve).catch(reject);
    });
    await page.clock.fastForward(7_000);
    await shows(page, 'Its answer is overdue.');
    await page.clock.fastForward(20_000);
    await shows(page, 'No answer came in time.');
    await held.continue();
    await page.unrouteAll();
    await shows(page, 'Live from node a');
  });

  test('explains the loss of a quorum', async () => {
    await Promise.all(['b', 'c'].map((id) => cluster.server(id).close()));
    await page.locator('[data-cause=quorum-lost]', { hasText: 'kommander recover' }).waitFor();
    await shows(page.locator('.critical h1'), 'The quorum is lost');
    await picture(page, 'quorum');
    await open('Partitions');
    await page.locator('#row-1').click();
    await dialog().locator('[data-cause=quorum-lost]').waitFor();
    await picture(page, 'quorum-partition');
  });

  test('keeps the last view when its node is gone, says its age, and offers no action', async () => {
    await cluster.server('a').close();
    await shows(page, /What you see is from [\d:]+, \d+ s ago/);
    await shows(page, 'Last known findings');
    assert.equal(await page.title(), 'No contact with node a · Kommander');
    assert.equal(await page.locator('.stale article').count(), 3);
    assert.equal(await actionCount(), 0);
    await picture(page, 'stale');
  });

  test('needs no token on an open server, which refuses pages under other names', async (t) => {
    const url = await singleServer(t);
    await page.goto(`http://other.test:${new URL(url).port}/healthz`);
    assert.equal(
      await page.evaluate(
        `fetch('/v1/kv', { headers: { 'accept-language': '' } }).then(({ status }) => status)`,
      ),
      403,
    );
    const [answer] = await Promise.all([
      page.waitForResponse('**/split'),
      page.evaluate(
        `fetch('${url}/v1/partitions/1/split', { method: 'POST', mode: 'no-cors' }).catch(() => {})`,
      ),
    ]);
    assert.equal(answer.status(), 403);
    await page.goto(url);
    await shows(page, '5 of 5 partitions');
    await open('Backup');
    await press(page, 'Back up…');
    await press(dialog(), 'Back up');
    await shows(dialog(), 'The backup is complete');
  });
});

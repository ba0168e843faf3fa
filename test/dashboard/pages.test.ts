// The pages of services, workflows, queues and the backup, in headless Chromium. The tests share
// one page and one node, which is mounted under a path, and are one story: the retries come last.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, before, beforeEach, suite, type TestContext, test } from 'node:test';
import type { Browser, Locator, Page } from 'playwright-core';
import { hrefOf, type Query } from '../../src/dashboard/address.ts';
import { type KommanderNode, openNode } from '../../src/index.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { until } from '../support/until.ts';
import {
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
import { machines, markup, oddId, openShop } from './shop.ts';

/** Just more than a page. */
const failedCount = 22;

let directory: string;
let node: KommanderNode;
let shop: Awaited<ReturnType<typeof openShop>>;
let browser: Browser;
let page: Page;
let url: string;
const server = createServer((request, response) => void node.http?.handler(request, response));

const dialog = (): Locator => page.getByRole('dialog').last();
const table = (name: string): Locator => page.getByRole('table', { name, exact: true });
const step = (name: string): Locator =>
  page.locator('.timeline > ol > li', { has: page.getByRole('button', { name, exact: true }) });

async function visit(parts: readonly string[], query?: Query): Promise<void> {
  await page.goto(`${url}/${hrefOf(parts, query)}`);
}

async function enter(label: string, text: string): Promise<void> {
  await page.getByLabel(label).fill(text);
  await page.keyboard.press('Enter');
}

async function act(button: string, verb: string, outcome: string): Promise<void> {
  await press(page, `${button}…`);
  await press(dialog(), verb);
  await shows(dialog(), outcome);
  await press(dialog(), 'Close');
}

/** What holds for every page. */
async function check(name: string): Promise<void> {
  await picture(page, name);
  await page.setViewportSize(phone);
  assert.equal(await page.evaluate('document.documentElement.scrollWidth'), phone.width);
  await page.setViewportSize(desktop);
  assert.equal(await page.locator('[onerror]').count(), 0);
}

suite('the pages of the dashboard', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  before(async () => {
    directory = mkdtempSync(path.join(tmpdir(), 'kommander-pages-'));
    node = await openNode({
      data: path.join(directory, 'data'),
      listen: '127.0.0.1:0',
      machines,
      backup: { to: path.join(directory, 'backups') },
      http: { path: '/admin/kommander', tokens: [tokens.full, `${tokens.readOnly} read-only`] },
      logger() {},
    });
    shop = await openShop(node, { failedCount, stepMs: pictureDirectory === undefined ? 0 : 300 });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/admin/kommander`;
    browser = await openBrowser();
    page = await browser.newPage({ viewport: desktop });
    // A page reads less often after a slow answer, as on a busy host.
    page.setDefaultTimeout(90_000);
  });
  after(async () => {
    await browser.close();
    server.close().closeAllConnections();
    await shop[Symbol.asyncDispose]();
    await node.close();
    rmSync(directory, { recursive: true });
  });
  beforeEach((t) => watchPage(t as TestContext, page));

  test('a read-only token sees counts, and no button or link that it cannot use', async () => {
    await visit(['queues']);
    await enter('Token', tokens.readOnly);
    await shows(table('Queues'), 'failed jobs');
    assert.equal(await page.locator('.sections :is(button, a[href])').count(), 0);
    await visit(['workflows', 'checkout', 'order-17']);
    await shows(page, 'This page needs a token with full access');
    await shows(page, 'The workflow "payout" has runs that have failed');
    assert.equal(await page.locator('.sections :is(button, a[href])').count(), 0);
    await press(page, 'Sign out');
  });

  test('the address of a run outlasts a redirect, the sign-in, a reload and Back', async () => {
    await page.goto(`${url}${hrefOf(['workflows', 'checkout', oddId])}`);
    await enter('Token', tokens.full);
    await shows(page, '"coupon": null');
    await page.reload();
    await follow(step('invoice'), 'child invoice');
    await shows(page, 'Parent');
    await page.goBack();
    await shows(page, '"coupon": null');
    await page.goForward();
    await follow(page, oddId);
    await shows(page.locator('h1'), oddId);
    await shows(page, '"coupon": null');
    assert.equal(await page.evaluate('document.activeElement.tagName'), 'H1');
    await check('odd-run');
  });

  test('a run is found by its id, and shows its attempts and undos', async () => {
    await visit(['workflows']);
    await enter('Id of a run', 'order-17');
    await table('Workflows').waitFor({ state: 'detached' });
    await page.locator('[inert]').waitFor({ state: 'detached' });
    await follow(page, 'order-17');
    await shows(step('charge card'), '3 failed attempts');
    assert.equal(await step('charge card').locator('.phase.failed').count(), 3);
    assert.equal(await page.locator('.undo .phase.done').count(), 2);
    await press(page, 'reserve seats');
    await shows(step('reserve seats'), '"F13"');
    await manualPicture(page, 'dashboard-run');
    await press(page, 'charge card');
    await shows(step('charge card'), 'status: 503');
    await check('run');
  });

  test('an address of something that does not exist says so', async () => {
    for (const [parts, text] of [
      [['workflows', 'checkout', markup], 'There is no such run'],
      [['workflows', markup], 'There is no such workflow'],
      [['queues', 'mails', '999'], 'There is no such job'],
      [['queues', 'mail'], 'No job is in a queue of this name'],
      [['services', markup], 'There is no such service'],
      [['services', markup, 'messages'], 'this node has no service'],
      [['nodes'], 'This address names no page'],
    ] as const) {
      await visit(parts);
      await shows(page, text);
    }
  });

  test('a service shows the calls of the application, and none of the library', async () => {
    await visit(['services']);
    await shows(table('Services'), 'events failed');
    await check('services');
    await follow(table('Services'), 'carts');
    await shows(table('Calls').getByRole('row', { name: 'addItem' }), String(failedCount));
    await shows(page, `Not called: clear, ${markup}`);
    await shows(page, /next in (?:5\d|60) min/);
    await check('service');
    await follow(page, '1');
    await press(page, 'Find the partition of the key “carts” of carts');
    await shows(dialog(), 'This partition owns the key “carts” of carts.');
    await visit(['services', 'workflows']);
    await shows(table('Calls'), 'start');
    assert.doesNotMatch(
      String(await page.locator('.sections').textContent()),
      /\b(?:take|save|renew|timeline)\b/,
    );
  });

  test('the partitions count failed jobs, and name what their other figures count', async () => {
    await visit(['partitions']);
    const counts = page.getByRole('group', { name: 'Partitions by state' });
    await counts.getByRole('button', { name: `warning ${failedCount} jobs failed` }).waitFor();
    await shows(counts, 'runs failed in 1 partition');
    await check('partition-counts');
  });

  test('problems come before notes, whatever their order on the node', async (t) => {
    const texts = { evidence: [], nextStep: '' };
    const findings = ['info', 'warning', 'info', 'critical'].map((severity, at) => ({
      ...{ cause: 'service-unhealthy', severity, summary: `finding ${at}` },
      ...texts,
    }));
    const json = { ...(await node.overview()), findings };
    await page.route('**/v1/cluster', (route) => route.fulfill({ json }));
    t.after(() => page.unrouteAll());
    await visit([]);
    await shows(page.locator('.findings'), 'Finding 3');
    const shown = await page.locator('.findings summary b').allTextContents();
    assert.deepEqual(shown, ['Finding 1', 'Finding 3', 'Finding 0', 'Finding 2']);
  });

  test('a page asks only for what it shows, and marks that when no answer comes', async (t) => {
    await visit(['workflows', 'payout']);
    await shows(table('Runs'), 'payout-refunded');
    const asked = new Set<string>();
    page.on('request', (request) => asked.add(path.basename(request.url())));
    t.after(() => page.removeAllListeners('request'));
    await page.route('**/v1/call', (route) => route.abort());
    await shows(page, /No current answer: the connection failed. What you see is from/);
    await shows(page.locator('.stale'), 'payout-refunded');
    await page.unrouteAll();
    await page.locator('.stale').waitFor({ state: 'detached' });
    assert.deepEqual(
      [...asked].filter((name) => !['access', 'cluster'].includes(name)),
      ['call'],
    );
  });

  test('the backup draws its times, and gives a command only for those outside of gaps', async (t) => {
    await visit(['backup']);
    await shows(page, /^kommander restore --from .*backups'? --at \S+Z --data/);
    const hoursAgo = (hours: number): number => Date.now() - hours * 3_600_000;
    const periods = [
      { fromMs: hoursAgo(100), untilMs: hoursAgo(60) },
      { fromMs: hoursAgo(50), untilMs: hoursAgo(0) },
    ];
    await page.route('**/backup/times', (route) => route.fulfill({ json: { periods } }));
    t.after(() => page.unrouteAll());
    await visit(['backup'], { at: new Date(hoursAgo(55)).toISOString() });
    await shows(page, 'This time lies in a gap.');
    assert.equal(await page.locator('.track .gap').count(), 1);
    await check('backup');
    await page.locator('.restorable a').first().press('Enter');
    await shows(page, `--at ${new Date(periods[0]?.untilMs ?? 0).toISOString()}`);
  });

  test('a finding leads to the failed runs, and their retry accounts for each', async () => {
    await visit([]);
    await follow(page, 'Show the failed runs');
    await shows(page, `${failedCount + 3} in all`);
    await check('workflows');
    await follow(page, 'Older');
    await until(
      'the rest is shown',
      async () => (await table('Runs').locator('tbody tr').count()) === 5,
    );
    shop.world.isBroken = false;
    await visit(['workflows', 'payout'], { status: 'failed' });
    await shows(page, `${failedCount + 1} in all`);
    await press(page, 'Retry all…');
    await press(dialog(), 'Retry all');
    await shows(dialog(), `${failedCount} runs were retried.`);
    await shows(dialog(), 'RETRY_UNSAFE: on its way to the failure it has done "refund"');
    await check('retried');
    assert.equal(await shop.flows.result(shop.workflows.payout, 'payout-1001'), undefined);
    await follow(dialog(), 'payout-refunded');
    await shows(table('What remains'), 'refund');
    await press(page, 'Retry by force…');
    await enter('to confirm', 'force');
    await shows(dialog(), '1 run was retried.');
    await shop.flows.result(shop.workflows.payout, 'payout-refunded');
  });

  test('a long run has pages of steps, and can be cancelled', async () => {
    const { album } = shop.workflows;
    await shop.flows.start(album, 60, { id: 'summer' });
    await visit(['workflows', 'album', 'summer']);
    await shows(page, '1–50 of 61');
    await follow(page, 'Last');
    await shows(step('approved'), 'waiting');
    await act('Cancel', 'Cancel the run', '1 run was told to stop.');
    await assert.rejects(shop.flows.result(album, 'summer'), /was cancelled/);
  });

  test('failed events and messages are retried together', async () => {
    await node.service(machines.stock).open();
    await visit([]);
    await follow(page, 'Show the failed events');
    await shows(table('Events'), markup);
    await check('events');
    await act('Retry all', 'Retry all', `${failedCount} events were retried.`);
    await until('all are mailed', async () => shop.world.mailed.length === failedCount);
    await visit(['services', 'stock', 'messages']);
    await table('Messages').getByRole('checkbox').nth(1).press('Space');
    await check('messages');
    await act('Remove 1', 'Remove the message', '1 message was removed.');
    await act('Retry all', 'Retry all', `${failedCount - 1} messages were retried.`);
    await shows(page, 'stock has no failed messages.');
  });

  test('failed timers show their errors beside a long key, and are retried in one step', async () => {
    const { plan, open } = node.service(machines.stock);
    await plan('a-long-key-'.repeat(9));
    await visit(['services', 'stock', 'messages']);
    await shows(table('Messages'), 'the warehouse is closed');
    const box = await table('Messages').locator('summary').first().boundingBox();
    assert.ok((box?.width ?? 0) > 150);
    await check('timers');
    await open();
    const answer = page.waitForResponse(/retry-timers/);
    await act('Retry all', 'Retry all', '3 messages were retried.');
    assert.match(await (await answer).text(), /"count":3/);
    await shows(page, 'stock has no failed messages.');
  });

  test('jobs are retried by selection or all at once, and a queue is paused and drained', async () => {
    await shop.mails.push(['later'], { delayMs: 3_600_000, uniqueId: oddId });
    await shop.recipes.schedule('report', '0 6 1 1 *', () => {}).status();
    await shop.recipes.lock('printer').acquire();
    await visit(['queues']);
    await shows(table('Locks'), 'printer');
    await check('queues');
    await act('Remove', 'Remove the schedule', 'The schedule is removed.');
    await follow(page, 'mails');
    await page.getByLabel('Select all on this page').press('Space');
    await page.getByLabel('Select 1', { exact: true }).press('Space');
    await check('queue');
    await act('Retry 19', 'Retry 19 jobs', '19 jobs were retried.');
    await follow(table('Jobs'), '1');
    await shows(page, 'at send (mailer.ts:12:9)');
    await check('job');
    await page.goBack();
    await act('Retry all', 'Retry all', `${failedCount - 19} jobs were retried.`);
    await enter('Id or unique id', oddId);
    await act('Promote', 'Promote the job', '1 job was promoted.');
    await shows(page.locator('.heading'), 'ready');
    await act('Cancel', 'Cancel the job', '1 job was cancelled.');
    await follow(page, 'mails');
    await act('Pause', 'Pause', 'The queue is paused.');
    await press(page, 'Drain…');
    await enter('to confirm', 'drain');
    await shows(dialog(), `${failedCount} jobs are removed.`);
    await press(dialog(), 'Close');
    await act('Resume', 'Resume', 'hands out jobs again');
    assert.deepEqual(
      [await shop.recipes.listQueues(), await shop.recipes.listSchedules()],
      [[], []],
    );
  });
});

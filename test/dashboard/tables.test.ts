// The pages of a service's data, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { after, before, beforeEach, suite, type TestContext, test } from 'node:test';
import type { Browser, Locator, Page } from 'playwright-core';
import { hrefOf, type Query } from '../../src/dashboard/address.ts';
import { rowLimits } from '../../src/dashboard/table-rows.ts';
import { command, defineMachine } from '../../src/index.ts';
import { sqlCalls, sqlDriver, sqlite } from '../../src/sqlite/index.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { portCluster, portTokens, type RealNodes } from '../support/real-nodes.ts';
import { desktop, follow, phone, picture, press, shows, watchPage } from './fixtures.ts';
import { markup } from './shop.ts';

const oddName = `a/"b" ${markup}`;
const oddTable = `"${oddName.replaceAll('"', '""')}"`;
const schema = `CREATE TABLE users (
  id INTEGER PRIMARY KEY,
  email TEXT NOT NULL UNIQUE,
  plan TEXT DEFAULT 'free',
  note,
  domain TEXT AS (substr(email, instr(email, '@') + 1))
);
CREATE INDEX paying ON users (plan, lower(email)) WHERE plan != 'free';
CREATE TABLE ${oddTable} (b, owner REFERENCES users, PRIMARY KEY (owner, b)) WITHOUT ROWID;
CREATE VIRTUAL TABLE search USING fts5(body);
CREATE VIEW plans AS SELECT plan, count(*) AS users FROM users GROUP BY plan;
CREATE VIEW broken AS SELECT * FROM gone`;
const machines = {
  site: defineMachine({ initial: sqlite({ schema }), ...sqlCalls() }),
  wallets: defineMachine({
    initial: sqlite({
      schema: 'CREATE TABLE accounts (id TEXT PRIMARY KEY)',
      keys: { accounts: 'id' },
    }),
    commands: {
      open: command({ key: (id: string) => id }, (db, id) =>
        db.run('INSERT INTO accounts VALUES (?)', id),
      ),
    },
  }),
  counter: defineMachine({ initial: () => ({ count: 0 }), commands: { add: (it) => ++it.count } }),
};
const notes = [null, 'NULL', markup, 2n ** 62n, 1.5, new Uint8Array([0, 255]), '😀'.repeat(1e5)];
const accountCount = 20;

let cluster: RealNodes;
let browser: Browser;
let page: Page;

const table = (name: string): Locator => page.getByRole('table', { name, exact: true });
const column = (at: number): Promise<string[]> =>
  table('Rows').locator(`td:nth-child(${at}) > div`).allTextContents();

async function visit(parts: readonly string[], query?: Query): Promise<void> {
  await page.goto(`${cluster.url('a')}/${hrefOf(['services', ...parts], query)}`);
}

async function signIn(token: string): Promise<void> {
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
}

async function check(name: string): Promise<void> {
  await picture(page, name);
  await page.setViewportSize(phone);
  assert.equal(await page.evaluate('document.documentElement.scrollWidth'), phone.width);
  await page.setViewportSize(desktop);
  assert.equal(await page.locator('[onerror]').count(), 0);
}

suite("the pages of a service's data", { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  before(async () => {
    cluster = await portCluster({ a: { machines } });
    const node = cluster.node('a');
    await sqlDriver(node.service(machines.site)).batch([
      ...Array.from({ length: 2 * rowLimits.shownMax }, (_, at) => ({
        sql: 'INSERT INTO users (email, note) VALUES (?, ?)',
        parameters: [`user${at + 1}@example.com`, notes[at] ?? null],
      })),
      { sql: `INSERT INTO ${oddTable} VALUES ('x', 2), ('y', 1)` },
      { sql: "INSERT INTO search VALUES ('a needle')" },
    ]);
    for (let at = 0; at < accountCount; at++) await node.service(machines.wallets).open(`w${at}`);
    await node.splitPartition(node.partitionOf('', machines.wallets));
    browser = await openBrowser();
    page = await browser.newPage({ viewport: desktop });
    page.setDefaultTimeout(90_000);
  });
  after(async () => {
    await browser.close();
    await cluster[Symbol.asyncDispose]();
  });
  beforeEach((t) => watchPage(t as TestContext, page));

  test('a read-only token sees no table', async () => {
    await visit(['site', 'data', 'users']);
    await signIn(portTokens.readOnly);
    await shows(page, 'This page needs a token with full access');
    const describe = (token: string, more?: object): Promise<Response> =>
      fetch(`${cluster.url('a')}/v1/sql`, {
        method: 'POST',
        headers: { authorization: `Bearer ${token}` },
        body: JSON.stringify({ service: 'site', describe: true, ...more }),
      });
    assert.equal((await describe(portTokens.readOnly)).status, 403);
    assert.equal((await describe(portTokens.full, { sql: 'SELECT 1' })).status, 400);
    await press(page, 'Sign out');
    await signIn(portTokens.full);
  });

  test("the application's tables are listed, each with its columns and indexes", async () => {
    await visit(['site']);
    await follow(page, 'Data');
    await shows(table('Tables'), 'id, email, plan, note, domain');
    const names = await table('Tables').getByRole('link').allTextContents();
    assert.deepEqual(names, [oddName, 'broken', 'plans', 'search', 'users']);
    await check('tables');
    await follow(page, oddName);
    await follow(table('Columns'), 'users');
    await shows(table('Columns').getByRole('row', { name: /^email/ }), 'not null');
    await shows(table('Columns').getByRole('row', { name: /^domain/ }), 'generated');
    await shows(table('Indexes').getByRole('row', { name: 'paying' }), 'plan, (an expression)');
    await check('table');
  });

  test('rows come in pages, with exact values, of which long ones are cut on the node', async () => {
    await visit([]);
    const answer = page.waitForResponse(
      (it) => it.headers()['content-type'] === 'application/jsonl',
    );
    await visit(['site', 'data', 'users']);
    assert.ok((await (await answer).body()).length < 10_000);
    await shows(page, 'Rows 1 to 50');
    const long = `${'😀'.repeat(rowLimits.cellLengthMax)}…`;
    const texts = ['NULL', 'NULL', markup, '4611686018427387904', '1.5', "x'00ff'", long];
    assert.deepEqual((await column(4)).slice(0, notes.length), texts);
    await follow(page, 'Next');
    await shows(page, 'Rows 51 to 100');
    assert.equal((await column(1))[0], '51');
    assert.equal(await page.getByRole('link', { name: 'Next' }).count(), 0);
    await follow(page, 'From the last');
    await shows(page, 'Rows 1 to 50');
    assert.equal((await column(1))[0], '100');
    await visit(['site', 'data', oddName]);
    await shows(table('Rows'), /^y$/);
    assert.deepEqual(await column(1), ['y', 'x']);
  });

  test('every row of a split service is in one of its partitions', async () => {
    await visit(['wallets', 'data', 'accounts']);
    await shows(table('Rows'), /^w\d+$/);
    const first = await column(1);
    await page.getByLabel('Partition', { exact: true }).selectOption({ index: 1 });
    await table('Rows').getByText(String(first[0]), { exact: true }).waitFor({ state: 'detached' });
    assert.equal(new Set([...first, ...(await column(1))]).size, accountCount);
    await check('split-table');
  });

  test('views and virtual tables have rows too, and a page without rows says why', async () => {
    for (const [parts, query, text] of [
      [['site', 'data', 'plans'], {}, /^free$/],
      [['site', 'data', 'search'], {}, 'a needle'],
      [['site', 'data', 'broken'], {}, 'no such table: main.gone'],
      [['site', 'data', 'users'], { from: '100' }, 'There are no further rows'],
      [['site', 'data', 'users'], { partition: '99' }, 'has no partition 99'],
      [['site', 'data', '_kommander_timers'], {}, 'There is no such table'],
      [['counter', 'data'], {}, 'keeps its state in memory'],
    ] as const) {
      await visit(parts, query);
      await shows(page, text);
    }
  });
});

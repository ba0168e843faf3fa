// Values that a page cuts can be read and copied whole on a phone, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import type { Locator } from 'playwright-core';
import { defineMachine } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { sqlCalls, sqlDriver, sqlite } from '../../src/sqlite/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { failJobs, numbers } from './failed-jobs.ts';
import { phone, picture, press, shows } from './fixtures.ts';
import { markup } from './shop.ts';
import { siteWith } from './site.ts';

const long = `${numbers(60).join(' and ')} ${markup} is the end`;
const schema = `CREATE TABLE notes (id INTEGER PRIMARY KEY, body);
CREATE TABLE pairs (a, b, body, PRIMARY KEY (a, b)) WITHOUT ROWID;
CREATE VIEW bodies AS SELECT body FROM notes ORDER BY id`;
const data = defineMachine({ initial: sqlite({ schema }), ...sqlCalls() });
const alarms = defineMachine({
  initial: () => ({}),
  commands: {
    set(_, text: string, { setTimer }) {
      setTimer('a', { afterMs: 0 }, 'ring', text);
    },
    ring: (_state, _text: string) => assert.fail('no'),
  },
});
const machines = { alarms, data, workflows: workflowMachine, recipes: recipeMachine };

suite('a long value', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines });
  const cell = (title: string): Locator => site.page.locator(`td[data-title="${title}"]`);
  const rowAt = (at: number): Locator => site.page.locator('.records tbody tr').nth(at);
  const run = (sql: string, ...parameters: (string | Uint8Array)[]) =>
    sqlDriver(site.node.service(data)).batch([{ sql, parameters }]);

  async function copied(within: Locator): Promise<string> {
    await press(within, 'Copy');
    await shows(within, 'Copied');
    return await site.page.evaluate('navigator.clipboard.readText()');
  }

  async function expectWhole(within: Locator, text: string): Promise<void> {
    await site.page.setViewportSize(phone);
    await press(within, 'Show all');
    assert.equal(await site.dialog.locator('pre').textContent(), text);
    assert.equal(await copied(site.dialog), text);
    assert.equal(await site.page.evaluate('document.documentElement.scrollWidth'), phone.width);
    await picture(site.page, 'whole-text');
    await press(site.dialog, 'Close');
  }

  test('of a table is read from its own row, even if rows have moved', async () => {
    const bytes = new Uint8Array(300).fill(171);
    await run('INSERT INTO notes VALUES (5, ?), (6, ?)', long, bytes);
    await site.visit(['services', 'data', 'data', 'notes']);
    await expectWhole(rowAt(1), `x'${'ab'.repeat(300)}'`);
    await picture(site.page, 'cut-cells');
    // The page keeps its rows.
    await site.page.route('**/v1/sql', (route) =>
      route.request().postData()?.includes('describe') ? route.abort() : route.continue(),
    );
    await run('INSERT INTO notes VALUES (1, ?)', `${long} of another row`);
    await expectWhole(rowAt(0), long);
    await run('DELETE FROM notes');
    await press(rowAt(0), 'Show all');
    await shows(site.dialog, 'its row has changed or is gone');
  });

  test('of a table without a rowid, or of a view, is read too', async () => {
    await run('INSERT INTO pairs VALUES (?, ?, ?)', "it's", new Uint8Array([1]), long);
    await site.visit(['services', 'data', 'data', 'pairs']);
    await expectWhole(rowAt(0), long);
    await run('INSERT INTO notes VALUES (-2, 0), (-1, ?)', 'a line\n'.repeat(9));
    await site.visit(['services', 'data', 'data', 'bodies']);
    await expectWhole(rowAt(1), 'a line\n'.repeat(9));
  });

  test('of a table is read from its own row if the key has a NUL', async () => {
    await run('DELETE FROM pairs');
    await run(`INSERT INTO pairs VALUES ('a', 1, 'other'), ('a' || char(0) || 'b', 1, ?)`, long);
    await site.visit(['services', 'data', 'data', 'pairs']);
    await expectWhole(rowAt(1), long);
  });

  test('of a job is whole in the list and on its page, and so is its error', async () => {
    await using recipes = openRecipes(site.node);
    const error = 'Error: no\n    at send (mailer.ts:12:9)';
    await failJobs(recipes.queue('mails'), [long], error);
    await site.visit(['queues', 'mails']);
    await expectWhole(cell('Value'), JSON.stringify(long));
    await expectWhole(cell('Error'), error);
    await picture(site.page, 'cut-job');
    await site.visit(['queues', 'mails', '1']);
    await expectWhole(site.page.getByRole('group', { name: 'Value' }), JSON.stringify(long));
    assert.equal(await copied(site.page.getByRole('group', { name: 'Error' })), error);
  });

  test('is whole as the error of a run, and as the input of a timer', async () => {
    await using flows = openWorkflows(site.node);
    const broken = defineWorkflow('broken', () => Promise.reject(new Error(long)));
    flows.work([broken], { onError() {} });
    await assert.rejects(flows.run(broken, undefined, { id: 'a' }));
    await site.visit(['workflows', 'broken']);
    await expectWhole(cell('Error or wait'), String((await flows.inspect(broken, 'a'))?.error));
    await site.node.service(alarms).set(long);
    await site.visit(['services', 'alarms', 'messages']);
    await expectWhole(cell('Input'), JSON.stringify(long));
  });

  test('is copied on a page without HTTPS', async () => {
    const { page } = site;
    await using recipes = openRecipes(site.node);
    const id = await recipes.queue('plain').push(long);
    await site.visit(['queues', 'plain', String(id)]);
    await page.evaluate(`navigator.clipboard.writeText('').then(() => {
      window.board = navigator.clipboard;
      Object.defineProperty(navigator, 'clipboard', { value: undefined });
    })`);
    await press(page, 'Copy');
    await shows(page, 'Copied');
    assert.equal(await page.evaluate('board.readText()'), JSON.stringify(long));
  });
});

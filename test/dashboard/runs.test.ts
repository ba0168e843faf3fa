// The workflows of the dashboard, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openNode } from '../../src/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { newDirectory } from '../support/stored-directory.ts';
import { desktop, picture, press, shows, tokens, watchPage } from './fixtures.ts';

const markup = '<img src=x onerror=alert(1)>';

test('the page shows a failed run with its steps, and retries and cancels it', {
  skip: skipWithoutBrowser,
}, async (t) => {
  await using node = await openNode({
    data: await newDirectory(t),
    listen: '127.0.0.1:0',
    machines: { workflows: workflowMachine },
    http: { listen: '127.0.0.1:0', tokens: [tokens.full] },
    logger() {},
  });
  await using flows = openWorkflows(node);
  let isBroken = true;
  const checkout = defineWorkflow('checkout', async (flow, order: { seats: number }) => {
    await flow.step('reserve', () => order, { undo() {} });
    await flow.step('charge', () => assert.ok(!isBroken, `declined ${markup}`), {
      attempts: 2,
      backoff: 0,
    });
    await flow.waitFor('shipped', { timeout: '14d' });
  });
  await flows.start(checkout, { seats: 2 }, { id: markup });
  await flows.signal(checkout, markup, 'shiped');
  flows.work([checkout]);
  await assert.rejects(flows.result(checkout, markup));

  await using browser = await openBrowser();
  const page = await browser.newPage({ viewport: desktop });
  watchPage(t, page);
  const dialog = page.getByRole('dialog').last();
  const act = async (verb: string, outcome: string): Promise<void> => {
    await press(dialog, `${verb}…`);
    await press(dialog, `${verb} the run`);
    await shows(dialog, outcome);
    await press(dialog, 'Close');
  };
  await page.goto(`${node.http?.url}`);
  await page.getByLabel('Token').fill(tokens.full);
  await page.keyboard.press('Enter');
  await shows(page.getByRole('table', { name: 'Workflows' }), 'failed runs');
  await picture(page, 'workflows');
  await press(page, 'Runs');
  await shows(dialog, `declined ${markup}`);
  await press(dialog, 'Steps');
  await shows(dialog, '2 failed attempts');
  await shows(dialog, 'Unread signals: ["shiped"]');
  await picture(page, 'run');
  isBroken = false;
  await act('Retry', 'The run goes on.');
  await act('Cancel', 'The run is being cancelled.');
  await assert.rejects(flows.result(checkout, markup), /was cancelled/);
});

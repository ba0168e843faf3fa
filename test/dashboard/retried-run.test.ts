// The timeline of a run that was retried, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { picture, pictureDirectory, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

suite('the timeline of a retried run', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines: { workflows: workflowMachine } });

  test('has the wait for the retry in a row of its own, before the bar of the step', async () => {
    let failureCount = 2;
    const order = defineWorkflow('order', async (flow) => {
      await flow.step('charge', () => assert.ok(failureCount-- <= 0), { attempts: 1 });
      await flow.step('ship', () => {});
    });
    await using flows = openWorkflows(site.node);
    flows.work([order], { onError() {} });
    await flows.start(order, undefined, { id: 'a' });
    for (let retry = 0; retry < 2; retry++) {
      await assert.rejects(flows.result(order, 'a'));
      await pause(pictureDirectory === undefined ? 20 : 3_000);
      await flows.retry(order, 'a');
    }
    await flows.result(order, 'a');
    await site.visit(['workflows', 'order', 'a']);
    const rows = site.page.getByRole('list', { name: 'Steps' }).getByRole('listitem');
    await shows(rows.first(), 'Wait for the retry');
    const percentOf = async (row: number, name: string): Promise<number> => {
      const style = await rows.nth(row).locator('.phase').getAttribute('style');
      return Number(new RegExp(`--${name}: ([\\d.]+)`).exec(String(style))?.[1]);
    };
    assert.equal(await percentOf(1, 'from'), await percentOf(0, 'width'));
    await picture(site.page, 'retried-run');
  });
});

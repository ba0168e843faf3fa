// An action on a whole list takes a bounded number of items, and says so, in headless Chromium.
// Slow: it drives a browser.

import { suite, test } from 'node:test';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { numbers } from './failed-jobs.ts';
import { press, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

const machines = { workflows: workflowMachine, recipes: recipeMachine };

/** Adds 102,000 items, which is one page more than an action takes. */
async function fill(add: () => Promise<unknown>): Promise<void> {
  for (const _ of numbers(102)) await Promise.all(numbers(1_000).map(add));
}

suite('an action on a very long list', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines });

  async function assertTitleAndCaution(title: string): Promise<void> {
    await press(site.page, 'Cancel all…');
    await shows(site.dialog, title);
    await shows(site.dialog, /takes no more than these\. Repeat it for the rest/);
  }

  test('takes 101,000 jobs, and asks to be repeated', async () => {
    await using recipes = openRecipes(site.node);
    const queue = recipes.queue('later');
    await fill(() => queue.push(0, { delayMs: 7_200_000 }));
    await site.visit(['queues', 'later']);
    await assertTitleAndCaution('Cancel all 101,000 delayed jobs');
  });

  test('takes 101,000 runs, and asks to be repeated', async () => {
    await using flows = openWorkflows(site.node);
    const unworked = defineWorkflow('unworked', (flow) => flow.waitFor('go'));
    await fill(() => flows.start(unworked, undefined));
    await site.visit(['workflows', 'unworked'], { status: 'ready' });
    await assertTitleAndCaution('Cancel all 101,000 ready runs');
  });
});

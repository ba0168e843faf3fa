// The queues, schedules and locks of the dashboard, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openNode } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { openBrowser, skipWithoutBrowser } from '../support/browser.ts';
import { newDirectory } from '../support/stored-directory.ts';
import { desktop, picture, press, shows, tokens, watchPage } from './fixtures.ts';

const markup = '<img src=x onerror=alert(1)>';

test('the page shows dead jobs, and a full token can look after them', {
  skip: skipWithoutBrowser,
}, async (t) => {
  await using node = await openNode({
    data: await newDirectory(t),
    listen: '127.0.0.1:0',
    machines: { background: recipeMachine },
    http: { listen: '127.0.0.1:0', tokens: [tokens.full, `${tokens.readOnly} read-only`] },
    logger() {},
  });
  await using recipes = openRecipes(node);
  const queue = recipes.queue(markup);
  await queue.push(`value ${markup}`, { attempts: 1 });
  await (await queue.take()).fail(`error ${markup}`);
  await queue.push('later', { delayMs: 3_600_000, uniqueId: 'u' });
  await recipes.schedule('report', '0 6 1 1 *', () => {}).status();
  await recipes.lock('printer').acquire();

  await using browser = await openBrowser();
  const page = await browser.newPage({ viewport: desktop });
  watchPage(t, page);
  const dialog = page.getByRole('dialog').last();
  const signIn = async (token: string): Promise<void> => {
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
    await shows(page.getByRole('table', { name: 'Queues' }), markup);
  };
  const act = async (verb: string, outcome: string): Promise<void> => {
    await press(dialog, verb);
    await shows(dialog, outcome);
    await press(dialog, 'Close');
  };
  await page.goto(`${node.http?.url}`);
  await signIn(tokens.readOnly);
  await shows(page, `The queue "${markup}" has jobs that have failed for good`);
  await shows(page.getByRole('table', { name: 'Locks' }), 'printer');
  assert.equal(await page.locator('.recipes button').count(), 0);
  await press(page, 'Sign out');

  await signIn(tokens.full);
  await picture(page, 'recipes');
  await press(page, 'Jobs');
  await shows(dialog, `"value ${markup}"`);
  await shows(dialog, `error ${markup}`);
  await picture(page, 'jobs');
  await press(dialog, 'Retry…');
  await act('Retry the job', 'Job 1 is ready again.');
  await page.getByLabel('Id or unique id').fill('u');
  await page.keyboard.press('Enter');
  await press(dialog, 'Promote…');
  await act('Promote the job', 'Job 2 is ready.');
  await press(dialog, 'Cancel…');
  await act('Cancel the job', 'Job 2 is cancelled.');
  await shows(dialog, 'no such job');
  await press(dialog, 'Close');
  await press(page, 'Pause…');
  await act('Pause', 'The queue is paused.');
  await press(page, 'Drain…');
  await page.getByLabel('to confirm').fill('drain');
  await act('Drain', '1 job is removed.');
  await press(page, 'Resume…');
  await act('Resume', 'hands out jobs again');
  await press(page, 'Remove…');
  await act('Remove the schedule', 'The schedule is removed.');
  assert.deepEqual([await recipes.listQueues(), await recipes.listSchedules()], [[], []]);
  assert.equal(await page.locator('main img').count(), 0);
});

// What the dashboard says after an action, or when the node refuses, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import type { Route } from 'playwright-core';
import { defineMachine } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { failJobs, numbers } from './failed-jobs.ts';
import { picture, press, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

const alarms = defineMachine({
  initial: () => ({}),
  commands: {
    set(_, _input: void, { setTimer }) {
      setTimer('a', { afterMs: 0 }, 'ring', undefined);
    },
    ring: () => assert.fail('no'),
  },
});
const broken = defineWorkflow('broken', (flow) =>
  flow.step('try', () => assert.fail('no'), { attempts: 1 }),
);
const machines = { alarms, workflows: workflowMachine, recipes: recipeMachine };
const refusal = { code: 'NO_LEADER', message: 'no leader is known; see `kommander explain`' };

suite('the outcome of an action', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines });

  async function onCall(kind: string, handle: (route: Route) => Promise<void>): Promise<void> {
    await site.page.route('**/v1/recipes', (route) =>
      route.request().postData()?.includes(kind) ? handle(route) : route.fallback(),
    );
  }

  async function loseAnswer(route: Route): Promise<void> {
    await route.fetch();
    await route.abort();
  }

  test('the last job of a queue leaves an empty queue, and no page says that it never was', async () => {
    const { page } = site;
    await using recipes = openRecipes(site.node);
    const queue = recipes.queue('last');
    await failJobs(queue, ['a']);
    await site.visit(['queues', 'last']);
    await press(page, 'Remove all…');
    await site.confirm('Remove all', 'remove');
    await shows(site.dialog, '1 job was removed.');
    await shows(page, 'No job is failed.');
    await picture(page, 'last-job');

    await failJobs(queue, ['b']);
    await site.visit(['queues', 'last', String((await queue.failed())[0]?.id)]);
    await press(page, 'Retry…');
    await site.confirm('Retry the job');
    await shows(site.dialog, '1 job was retried.');
    await (await queue.take()).done();
    await shows(page, 'The job has left the queue');
  });

  test('a run that was removed on its page is said to be gone', async () => {
    await using flows = openWorkflows(site.node);
    flows.work([broken], { onError() {} });
    await assert.rejects(flows.run(broken, undefined, { id: 'a' }));
    await site.visit(['workflows', 'broken', 'a']);
    await press(site.page, 'Remove…');
    await site.confirm('Remove the run');
    await shows(site.page, 'The run is no longer kept');
  });

  for (const verb of ['Retry', 'Remove'])
    test(`a lost answer to "${verb}" leaves the outcome unknown`, async () => {
      await using recipes = openRecipes(site.node);
      await failJobs(recipes.queue(verb), ['a']);
      await site.visit(['queues', verb]);
      await onCall(`queue.${verb.toLowerCase()}`, loseAnswer);
      await site.page.getByLabel('Select all on this page').press('Space');
      await press(site.page, `${verb} 1…`);
      await site.confirm(`${verb} the job`);
      await shows(site.dialog, /1 job may have been/);
      const status = String(await site.dialog.getByRole('status').textContent());
      assert.equal(status.trim(), 'The outcome is unknown. The connection failed.');
      await picture(site.page, 'lost-answer');
    });

  for (const [who, json] of [
    ['a proxy', { message: 'Endpoint request timed out' }],
    ['the node', { code: 'TIMEOUT', message: 'no answer came', mayHaveCommitted: true }],
  ] as const)
    test(`a timeout that ${who} reports leaves the outcome unknown`, async () => {
      const { page } = site;
      await using recipes = openRecipes(site.node);
      await failJobs(recipes.queue(who), ['a']);
      await site.visit(['queues', who]);
      for (const kind of ['queue.retry', 'queue.pause'])
        await onCall(kind, (route) => route.fulfill({ status: 504, json }));
      for (const button of ['Retry all', 'Pause']) {
        await press(page, `${button}…`);
        await site.confirm(button);
        await shows(site.dialog, json.message);
        assert.match(String(await site.dialog.textContent()), /The outcome is unknown/);
        await press(site.dialog, 'Close');
      }
    });

  test('a lost answer to the retry of all timers leaves the outcome unknown', async () => {
    await site.node.service(alarms).set();
    await site.visit(['services', 'alarms', 'messages']);
    await site.page.route('**/retry-timers', loseAnswer);
    await press(site.page, 'Retry all…');
    await site.confirm('Retry all');
    await shows(site.dialog, 'The outcome is unknown.');
  });

  test('a refusal is given once, and neither it nor a plan has backticks', async () => {
    const { page } = site;
    await using recipes = openRecipes(site.node);
    await failJobs(recipes.queue('refused'), numbers(9));
    await site.visit(['queues', 'refused']);
    await onCall('queue.retry', (route) => route.fulfill({ status: 503, json: refusal }));
    await press(page, 'Retry all…');
    await site.confirm('Retry all');
    await shows(site.dialog, 'The rest were not tried.');
    const text = String(await site.dialog.textContent());
    assert.equal(text.match(/no leader is known/gi)?.length, 1);
    assert.doesNotMatch(text, /`/);
    await picture(page, 'refusal');

    await using flows = openWorkflows(site.node);
    flows.work([broken], { onError() {} });
    await assert.rejects(flows.run(broken, undefined, { id: 'b' }));
    await site.visit(['workflows', 'broken', 'b']);
    await press(page, 'Retry…');
    await shows(site.dialog.locator('li code'), 'kommander runs retry');
  });

  test('the error of a run and of its attempt name a cause once', async () => {
    const { page } = site;
    const cause = Object.assign(new Error('the socket has hung up'), { code: 'ECONNRESET' });
    const caused = defineWorkflow('caused', (flow) =>
      flow.step('pay', () => Promise.reject(new Error('no answer', { cause })), { attempts: 1 }),
    );
    await using flows = openWorkflows(site.node);
    flows.work([caused], { onError() {} });
    await assert.rejects(flows.run(caused, undefined, { id: 'a' }));
    await site.visit(['workflows', 'caused', 'a'], { step: 'pay' });
    for (const place of [page.getByRole('group', { name: 'Error' }), page.getByLabel('Attempts')]) {
      await shows(place, 'ECONNRESET');
      assert.equal(String(await place.textContent()).match(/hung up/g)?.length, 1);
    }
    await picture(page, 'cause');
  });

  test('the verdict and the evidence of a finding show a command as code', async () => {
    const { page } = site;
    const texts = { summary: 'it is so', evidence: [refusal.message], nextStep: 'A ` stays.' };
    const findings = [{ cause: 'log-long', severity: 'warning', ...texts }];
    const json = { ...(await site.node.overview()), findings };
    await page.route('**/v1/cluster', (route) => route.fulfill({ json }));
    await site.visit([]);
    await shows(page.locator('.findings li code'), 'kommander explain');
    await shows(page, 'A ` stays.');
    await page.route('**/v1/cluster', (route) => route.fulfill({ status: 503, json: refusal }));
    await shows(page.locator('.verdict code'), 'kommander explain');
  });
});

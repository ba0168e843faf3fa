// What cannot be undone is done only to the items that the dialog has named, in headless Chromium.
// Slow: it drives a browser.

import assert from 'node:assert/strict';
import { suite, test } from 'node:test';
import { command, defineMachine } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { skipWithoutBrowser } from '../support/browser.ts';
import { until } from '../support/until.ts';
import { failJobs, numbers } from './failed-jobs.ts';
import { picture, press, shows } from './fixtures.ts';
import { siteWith } from './site.ts';

/** The node cannot count failed messages. */
let refusedCount = 0;
const closed = defineMachine({
  name: 'closed',
  initial: () => ({}),
  commands: {
    take: (_, _input: string, { refuse }) => {
      refusedCount += 1;
      return refuse('CLOSED');
    },
  },
});
const source = defineMachine({
  name: 'source',
  initial: () => ({}),
  commands: {
    send(_, text: string, context) {
      context.send(closed.commands.take, text);
    },
    emit: command({ key: (key: string) => key }, (_, key, { emit }) => emit('made', key)),
  },
});
const broken = defineWorkflow('broken', (flow) =>
  flow.step('try', () => assert.fail('no'), { attempts: 1 }),
);
const patient = defineWorkflow('patient', (flow) => flow.waitFor('go'));
const machines = { closed, source, workflows: workflowMachine, recipes: recipeMachine };

suite('a final action on a list', { skip: skipWithoutBrowser, timeout: 600_000 }, () => {
  const site = siteWith({ machines });

  async function review(button: string): Promise<void> {
    await press(site.page, `${button}…`);
    await shows(site.dialog, /^Plan$/);
  }

  test('spares jobs that have failed since its dialog was opened, or have failed again', async () => {
    await using recipes = openRecipes(site.node);
    const queue = recipes.queue('mails');
    await failJobs(queue, ['a', 'b', 'c']);
    await site.visit(['queues', 'mails']);
    await review('Remove all');
    await failJobs(queue, ['d', 'e']);
    const [first] = await queue.failed();
    await queue.retryFailed(Number(first?.id));
    await (await queue.take()).fail('again');
    await shows(site.dialog, 'Remove all 3 failed jobs');
    await picture(site.page, 'counted');
    await site.confirm('Remove all', 'remove');
    await shows(site.dialog, /jobs were removed/);
    assert.deepEqual((await queue.failed()).map(({ value }) => String(value)).sort(), [
      first?.value,
      'd',
      'e',
    ]);
    await shows(site.dialog, '2 jobs were removed.');
    await picture(site.page, 'spared');
  });

  test('cancels the delayed jobs that it has counted, also beyond one answer', async () => {
    await using recipes = openRecipes(site.node);
    const queue = recipes.queue('later');
    await Promise.all(numbers(1_003).map((at) => queue.push(at, { delayMs: 7_200_000 })));
    await site.visit(['queues', 'later']);
    await review('Cancel all');
    await queue.push('new', { delayMs: 3_600_000 });
    await shows(site.dialog, 'Cancel all 1,003 delayed jobs');
    await site.confirm('Cancel all', 'cancel');
    await shows(site.dialog, /jobs were cancelled/);
    assert.equal((await queue.counts()).delayed, 1);
  });

  test('removes no job that it could not check', async () => {
    await using recipes = openRecipes(site.node);
    const queue = recipes.queue('unchecked');
    await failJobs(queue, ['a']);
    await site.visit(['queues', 'unchecked']);
    await review('Remove all');
    await site.page.route('**/v1/recipes', (route) =>
      route.request().postData()?.includes('queue.find') ? route.abort() : route.continue(),
    );
    await site.confirm('Remove all', 'remove');
    await shows(site.dialog, /No job was removed.*The connection failed/);
    assert.equal((await queue.counts()).failed, 1);
  });

  test('spares runs that are new, were retried, or have only the id of a named one', async () => {
    await using flows = openWorkflows(site.node);
    flows.work([broken, patient], { onError() {} });
    const fail = (id: string) => assert.rejects(flows.run(broken, undefined, { id }));
    const idsOf = async (workflow: string, status: 'failed' | 'waiting') =>
      (await flows.list({ workflow, status })).map(({ id }) => id).sort();
    for (const id of ['named', 'retried', 'replaced']) await fail(id);
    await site.visit(['workflows', 'broken'], { status: 'failed' });
    await review('Remove all');
    await flows.retry(broken, 'retried');
    await flows.remove(broken, 'replaced');
    for (const id of ['new', 'retried', 'replaced']) await fail(id);
    await site.confirm('Remove all', 'remove');
    await shows(site.dialog, /runs? (was|were) removed/);
    assert.deepEqual(await idsOf('broken', 'failed'), ['new', 'replaced', 'retried']);

    async function wait(id: string): Promise<void> {
      await flows.start(patient, undefined, { id });
      await until('it waits', async () => (await idsOf('patient', 'waiting')).includes(id));
    }
    await wait('named');
    await site.visit(['workflows', 'patient'], { status: 'waiting' });
    await review('Cancel all');
    await wait('new');
    await site.confirm('Cancel all', 'cancel');
    await shows(site.dialog, '1 run was told to stop.');
    assert.deepEqual(await idsOf('patient', 'waiting'), ['new']);
  });

  test('does not cancel a stuck run that has recovered', async () => {
    await using flows = openWorkflows(site.node);
    const withStep = (name: string) =>
      defineWorkflow('changed', async (flow) => {
        await flow.step(name, () => {});
        await flow.waitFor('first');
        await flow.waitFor('second');
      });
    const [former, changed] = [withStep('former'), withStep('changed')];
    const has = (status: 'waiting' | 'stuck') => async () =>
      (await flows.list({ workflow: 'changed', status })).length === 1;
    let worker = flows.work([former], { onError() {} });
    await flows.start(former, undefined, { id: 'a' });
    await until('it waits', has('waiting'));
    await worker.stop();
    worker = flows.work([changed], { onError() {} });
    await flows.signal(changed, 'a', 'first');
    await until('it is stuck', has('stuck'));
    await site.visit(['workflows', 'changed'], { status: 'stuck' });
    await review('Cancel all');
    await worker.stop();
    flows.work([former], { onError() {} });
    await flows.retry(former, 'a');
    await until('it has recovered', has('waiting'));
    await site.confirm('Cancel all', 'cancel');
    await shows(site.dialog, /told to stop/);
    assert.ok(await has('waiting')());
  });

  for (const [what, count, length] of [
    ['few', 3, 1],
    ['more than the node lists', 1_010, 1],
    ['larger than one answer', 40, 60_000],
  ] as const)
    test(`spares messages that fail later or again, if they are ${what}`, async () => {
      const { node } = site;
      const failed = () => node.failedMessages(closed, { limit: 1_000 });
      async function fail(total: number, act: () => Promise<unknown>): Promise<void> {
        refusedCount = 0;
        await act();
        await until('they have failed', async () => refusedCount === total);
      }
      const { send } = node.service(source);
      const old = 'x'.repeat(length);
      await fail(count, () => Promise.all(numbers(count).map(() => send(old))));
      await site.visit(['services', 'closed', 'messages']);
      await review('Remove all');
      await fail(1, () => send('new'));
      await fail(1, async () => node.retryFailedMessage(closed, String((await failed())[0]?.id)));
      // The page learns a time that lies after these failures.
      for (const _ of numbers(2)) await site.page.waitForResponse('**/v1/cluster');
      await site.confirm('Remove all', 'remove');
      await press(site.dialog, 'Close');
      const left = await failed();
      for (const { id } of left) await node.removeFailedMessage(closed, id);
      assert.deepEqual(
        left.map(({ input }) => input),
        ['new', old],
      );
    });

  test('spares a selected event that has failed again, and later events', async (t) => {
    const { node, page } = site;
    const stop = new AbortController();
    const options = { consumer: 'mailer', attempts: 1, signal: stop.signal, onError() {} };
    const consuming = node.consume(source, () => assert.fail('no'), options);
    t.after(() => {
      stop.abort();
      return consuming;
    });
    await until('it consumes', async () => (await node.consumers(source)).length === 1);
    const failed = () => node.failedEvents(source, 'mailer');
    const haveFailed = (count: number) =>
      until('they have failed', async () => (await failed()).length === count);
    await node.service(source).emit('old');
    await haveFailed(1);
    await site.visit(['services', 'source', 'events', 'mailer']);
    await page.getByLabel('Select all on this page').press('Space');
    await review('Remove 1');
    await node.retryFailedEvent(source, 'mailer', String((await failed())[0]?.id));
    await haveFailed(1);
    await site.confirm('Remove the event');
    await press(site.dialog, 'Close');
    assert.equal((await failed()).length, 1);

    await review('Remove all');
    await node.service(source).emit('new');
    await haveFailed(2);
    await site.confirm('Remove all', 'remove');
    await press(site.dialog, 'Close');
    assert.deepEqual(
      (await failed()).map(({ event }) => event?.key),
      ['new'],
    );
  });
});

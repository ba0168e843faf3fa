// A retry keeps the timeout or caught error that came last if the function goes on from it, or has
// a bug. It drops that outcome if the function throws at it again.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Flow } from '../../src/workflows/index.ts';
import { call, child, failed, failure, WorkflowService } from '../support/workflow-service.ts';
import { type Body, Story } from './story.ts';
import { sharedStage } from './support.ts';

const stage = sharedStage();
const timeout = '1h';
let isDown = true;
const check = (flow: Flow) => flow.step('check', () => assert.ok(!isDown), { attempts: 1 });
const checking = defineWorkflow('checking', check);
const succeeds = (work: Promise<unknown>) =>
  work.then(
    () => true,
    () => false,
  );

const setbacks: Record<string, (flow: Flow) => Promise<unknown>> = {
  'a timeout': (flow) => flow.waitForAny('decision', ['approve'], { timeout }),
  'a caught timeout': (flow) => succeeds(flow.waitFor('approve', { timeout })),
  'the caught error of a step': (flow) => succeeds(check(flow)),
  'the caught error of a child': (flow) => succeeds(flow.child('check', checking, undefined)),
};

for (const [name, setback] of Object.entries(setbacks))
  for (const how of ['as it is', 'in a child', 'under a limit', 'with force', 'with a bug'])
    test(`a function that throws after ${name} is retried ${how}`, async () => {
      const story = new Story(stage);
      const body: Body = async (flow, work) => {
        if (how === 'with force') await work('pay');
        await flow.step('ask', () => story.log.push('ask'));
        if (!(await setback(flow))) throw new (how === 'with a bug' ? TypeError : Error)('no');
      };
      const options = {
        name: `inner-${story.name}`,
        ...(how === 'under a limit' && { concurrency: 1 }),
      };
      const inner = defineWorkflow(options, (flow) => story.define(body).body(flow, undefined));
      const isNested = how === 'in a child' || how === 'under a limit';
      stage.work(checking, inner);
      isDown = true;
      await story.begin(isNested ? (flow) => flow.child('inner', inner, undefined) : body);
      await stage.cluster.advance(3_700_000);
      await story.reached('failed');
      if (how === 'as it is') {
        await story.retry();
        await stage.cluster.advance(100);
        await stage.cluster.advance(3_700_000);
        await story.reached('failed');
      }
      isDown = false;
      await story.retry(how === 'with force');
      const isCompleted = succeeds(stage.flows.result(story.name, 'one'));
      await stage.cluster.advance(100);
      for (const { workflow, id } of await stage.flows.list({ status: 'waiting' }))
        await succeeds(stage.flows.signal(workflow, id, 'approve'));
      assert.equal(await isCompleted, how !== 'with a bug');
      const log = how === 'with force' ? ['pay', 'ask', 'undo pay', 'pay'] : ['ask'];
      assert.deepEqual(story.log, log);
    });

test('an outcome stays if dropping it would lose a cancellation or an answer, or be unsafe', () => {
  const storyWith = (meanwhile: string, version = 5): string => {
    const flows = new WorkflowService({ version });
    flows.save('a', 'failed', [failed('s'), failure()]);
    flows.command('retry', 'a');
    flows.save('a', 'running', { call: [call('c')], child: [child('c')] }[meanwhile]);
    if (meanwhile === 'cancel') flows.command('cancel', 'a');
    const sequels = meanwhile === 'refund' ? ['refund'] : [];
    flows.save('a', 'ready', [failure('s', sequels)], { hasThrownAgain: true });
    return flows.story('a');
  };
  assert.equal(storyWith('nothing'), 'ready:');
  assert.equal(storyWith('nothing', 4), 'ready: s failed, failure s');
  for (const meanwhile of ['call', 'child', 'cancel', 'refund'])
    assert.match(storyWith(meanwhile), /^ready: s failed, .*failure s/, meanwhile);
});

test('what a retry has kept does not count in the next history', () => {
  const flows = new WorkflowService();
  flows.save('a', 'failed', [failed('s'), failure()]);
  flows.command('retry', 'a');
  flows.save('a', 'ready', [], { next: {} });
  assert.equal(flows.take('a').claims[0]?.keptLength, undefined);
});

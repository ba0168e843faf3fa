// The advice of the manual, of `check` and of `explain` is followed, and gives each effect once.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Workflow } from '../../src/workflows/index.ts';
import { limits } from '../../src/workflows/service/state.ts';
import { onlyInSoak } from '../support/test-size.ts';
import { WorkflowService } from '../support/workflow-service.ts';
import { type Body, Story } from './story.ts';
import { reached, sharedStage, until } from './support.ts';

const stage = sharedStage();

for (const wasEarly of [true, false])
  test(`a step moves ${wasEarly ? 'behind' : 'before'} a wait by a field of the input`, async () => {
    const story = new Story(stage);
    const paying =
      (isEarly: (isNew?: boolean) => boolean): Body =>
      async (flow, work, isNew) => {
        if (isEarly(isNew)) await work('charge');
        await flow.waitFor('approved');
        if (!isEarly(isNew)) await work('charge');
      };
    await (await story.begin(paying(() => wasEarly))).stop();
    const advice = await story.listedBy(story.define(paying(() => !wasEarly)));
    assert.match(advice, /A step that has moved.*choose by a new field of the input/);
    const advised = story.define(paying((isNew) => (isNew ? !wasEarly : wasEarly)));
    assert.equal(await story.listedBy(advised), '');
    stage.work(advised);
    await stage.flows.start(advised, true, { id: 'two' });
    for (const id of ['one', 'two']) {
      await stage.flows.signal(advised, id, 'approved');
      await stage.flows.result(advised, id);
    }
    assert.deepEqual(story.log, ['charge', 'charge']);
  });

for (const hadUndo of [true, false])
  test(`a new undo ${hadUndo ? 'runs beside an earlier one' : 'that a cancellation skips is listed'}`, async () => {
    const story = new Story(stage);
    const booking =
      (hasUndo: boolean): Body =>
      async (flow, work) => {
        if (hadUndo) await work('flight');
        await (hasUndo ? work('seat') : flow.step('seat', () => 1));
        await flow.waitFor('departure');
      };
    await (await story.begin(booking(false))).stop();
    const newer = story.define(booking(true));
    assert.match(await story.listedBy(newer), hadUndo ? /^$/ : /"seat" has run before it had its/);
    await stage.flows.cancel(newer, 'one');
    stage.work(newer);
    const { remaining } = await story.reached('cancelled');
    assert.equal(story.log.includes('undo seat'), hadUndo);
    assert.deepEqual(remaining, hadUndo ? [] : [{ name: 'seat', reason: 'no-undo' }]);
  });

test('a stuck run tries again however often older workers take it, unless that repeats steps', () => {
  const tryCountOf = (version: number, hasLostWork: boolean, pauseMs: number): number => {
    const flows = new WorkflowService({ version });
    for (let count = 0; count < 30; count++) {
      flows.save('a', 'stuck', [], { hasLostWork });
      flows.advance(pauseMs);
      if (flows.run('a').status === 'stuck') return count;
    }
    return Infinity;
  };
  assert.equal(tryCountOf(5, false, limits.stuckPauseMs), Infinity);
  assert.equal(tryCountOf(5, true, 3_600_000), limits.stuckCountMax);
  assert.equal(tryCountOf(4, false, 3_600_000), limits.stuckCountMax);
});

test(
  'a run continues when nine older workers have gone, beside one newer that was busy',
  onlyInSoak,
  async () => {
    const { flows, cluster } = stage;
    const story = new Story(stage);
    const busy = defineWorkflow('busy', (flow) => flow.step('hang', () => new Promise(() => {})));
    const newer = story.define((flow, work) => work('screen').then(() => flow.waitFor('go')));
    flows.work([busy, newer], { concurrency: 1, leaseMs: 3_600_000, onError() {} });
    await flows.start(newer, undefined, { id: 'one' });
    await story.reached('waiting');
    const busyId = await flows.start(busy);
    const older = Array.from({ length: 9 }, () =>
      stage.work(story.define((it) => it.waitFor('go'))),
    );
    await story.signal('go');
    for (let count = 0; count <= limits.stuckCountMax; count++) {
      await cluster.advance(limits.stuckPauseMs);
      await story.reached('stuck');
    }
    for (const worker of older) await worker.stop();
    await flows.cancel(busy, busyId, { force: true });
    await cluster.advance(limits.stuckPauseMs);
    await story.reached('completed');
  },
);

for (const below of ['children', 'grandchildren'])
  test(`runs whose ${below} need their own concurrency are reported once none can go on`, async () => {
    const { flows, cluster } = stage;
    const between: Workflow<void> = defineWorkflow(`to-${below}`, (flow) =>
      flow.child('leaf', tree, true),
    );
    const treeWith = (concurrency: number): Workflow<boolean> =>
      defineWorkflow({ name: below, concurrency }, async (flow, isLeaf: boolean) => {
        if (isLeaf) return;
        await flow.waitFor('go');
        if (below === 'children') await flow.child('leaf', tree, true);
        else await flow.child('between', between, undefined);
      });
    const tree = treeWith(2);
    const isReported = async (): Promise<boolean> => {
      await cluster.advance(5_000);
      return /use up its concurrency/.test(JSON.stringify(await cluster.node().explain()));
    };
    const worker = stage.work(tree, between);
    for (const id of 'ab') await flows.start(tree, false, { id });
    await until(cluster, async () => (await flows.inspect(tree, 'b'))?.waitsFor === 'go');
    await flows.signal(tree, 'a', 'go');
    assert.equal(await isReported(), false);
    await flows.signal(tree, 'b', 'go');
    await until(cluster, isReported);
    if (below === 'children') await flows.cancel(tree, 'b');
    else {
      await worker.stop();
      stage.work(treeWith(3), between);
      await flows.start(tree, true);
    }
    await reached(stage, [tree, 'a'], 'completed');
    assert.equal(await isReported(), false);
  });

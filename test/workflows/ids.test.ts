// An id prevents a second start for its lifetime, also when its run is no longer kept.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { idLimits } from '../../src/workflows/service/ids.ts';
import { limits, shardOf } from '../../src/workflows/service/state.ts';
import { workflowCluster } from './support.ts';

const dayMs = 86_400_000;

function lower<Limits extends object>(t: TestContext, all: Limits, lowered: object): void {
  const usual = { ...all };
  t.after(() => Object.assign(all, usual));
  Object.assign(all, lowered);
}

/** Ids of one shard, whose runs therefore displace each other. */
function idsOf(workflow: string, count: number): string[] {
  const ids: string[] = [];
  for (let at = 0; ids.length < count; at++)
    if (shardOf(`${workflow}/${at}`) === 'workflows:0') ids.push(`${at}`);
  return ids;
}

function counting(options: { readonly idLifetime?: '1h' } = {}) {
  const inputs: string[] = [];
  const order = defineWorkflow({ name: 'order', ...options }, async (flow, input: string) => {
    await flow.step('pay', () => void inputs.push(input));
    if (input === 'fail') throw new Error('no');
    return input;
  });
  return { order, inputs };
}

test('an id outlasts its run for seven days, through a snapshot, a split and a merge', async (t) => {
  lower(t, limits, { keptCountMax: 1 });
  const { order, inputs } = counting();
  const [short = '', long = '', failed = '', removed = '', ...others] = idsOf('order', 6);
  const longInput = 'x'.repeat(100);
  await using cluster = await workflowCluster(1);
  let flows = openWorkflows(cluster.node());
  flows.work([order], { onError() {} });
  const run = (id: string, input: string) => flows.run(order, input, { id });
  await run(short, 'short');
  await run(long, longInput);
  await run(removed, 'removed');
  await run(others[0] ?? '', 'other');
  for (const id of [failed, others[1] ?? '']) await assert.rejects(run(id, 'fail'));
  assert.equal(await flows.inspect(order, short), undefined);

  await cluster.node().splitPartition(workflowMachine);
  await cluster.node().mergePartitions(workflowMachine);
  await cluster.node().checkpoint(cluster.node().partitionOf('workflows:0', workflowMachine));
  await cluster.settle();
  flows = openWorkflows(await cluster.restart('a'));
  await cluster.advance(7 * dayMs - 600_000);
  flows.work([order]);
  inputs.length = 0;
  assert.equal(await run(short, 'short'), 'short');
  assert.equal(await flows.result(order, short), 'short');
  await assert.rejects(run(short, 'changed'), { details: { refusal: 'OTHER_INPUT' } });
  await flows.start(order, longInput, { id: long });
  await assert.rejects(run(long, longInput), { code: 'RESULT_UNAVAILABLE' });
  await assert.rejects(run(failed, 'fail'), { code: 'WORKFLOW_FAILED' });
  assert.equal(await flows.remove(order, removed), true);
  await run(removed, 'again');
  await cluster.advance(660_000);
  await run(short, 'later');
  assert.deepEqual(inputs, ['again', 'later']);
});

test('a workflow chooses the lifetime of its ids, and a drawn id has none', async (t) => {
  lower(t, limits, { keptCountMax: 1 });
  const { order, inputs } = counting({ idLifetime: '1h' });
  const [first = '', second = ''] = idsOf('order', 2);
  await using cluster = await workflowCluster(1);
  const flows = openWorkflows(cluster.node());
  flows.work([order]);
  for (const id of [first, second, first]) await flows.run(order, id, { id });
  assert.deepEqual(inputs, [first, second]);
  await cluster.advance(3_610_000);
  await flows.run(order, first, { id: first });
  assert.deepEqual(inputs, [first, second, first]);
  assert.equal(order.starting('a', '').idLifetimeMs, 3_600_000);

  // Two of 33 runs share a shard.
  const drawn = await Promise.all(Array.from({ length: 33 }, () => flows.start(order, '')));
  await cluster.advance(1_000);
  const outcomes = await Promise.allSettled(drawn.map((id) => flows.result(order, id)));
  assert.ok(outcomes.some(({ status }) => status === 'rejected'));
});

test('ids that are dropped before their time are a finding until that time', async (t) => {
  lower(t, limits, { keptCountMax: 1 });
  lower(t, idLimits, { pageCount: 1, sizeMax: 70 });
  const { order } = counting({ idLifetime: '1h' });
  await using cluster = await workflowCluster(1);
  const flows = openWorkflows(cluster.node());
  flows.work([order]);
  const findingsAfter = async (delayMs: number): Promise<number> => {
    await cluster.advance(delayMs);
    const { findings } = await cluster.node().explain();
    return findings.filter(({ cause }) => cause === 'run-ids-dropped').length;
  };
  const ids = idsOf('order', 4);
  const last = ids.pop() ?? '';
  for (const id of ids) {
    await flows.run(order, '', { id });
    assert.equal(await findingsAfter(3_000), 0, `there is still room after the run ${id}`);
  }
  await flows.run(order, '', { id: last });
  assert.equal(await findingsAfter(3_000), 1, 'the fourth run has displaced an id');
  assert.equal(await findingsAfter(3_600_000), 0, 'the lifetime of that id has ended');
});

test('a run beyond the size of all kept ones displaces none, and outlasts the next one', async (t) => {
  lower(t, limits, { keptSizeMax: 4_000 });
  const { order } = counting();
  const ids = idsOf('order', 3);
  await using cluster = await workflowCluster(1);
  const flows = openWorkflows(cluster.node());
  flows.work([order]);
  const kept = async () =>
    (await flows.list()).map(({ id }) => ids.indexOf(id)).sort((a, b) => a - b);
  await flows.run(order, '', { id: ids[0] });
  await flows.run(order, 'x'.repeat(5_000), { id: ids[1] });
  assert.deepEqual(await kept(), [0, 1]);
  await flows.run(order, '', { id: ids[2] });
  assert.deepEqual(await kept(), [0, 1, 2]);
});

// A worker loses its run within a step, which must not go unnoticed, whatever `hasPassed` answers.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { testCluster } from '../../src/testing/index.ts';
import {
  defineWorkflow,
  openWorkflows,
  type Workflow,
  workflowMachine,
} from '../../src/workflows/index.ts';
import { triedGuardsMax } from '../../src/workflows/worker/guards.ts';
import { reached, until, workflowCluster } from './support.ts';

/** @returns what remains of the run, which is cancelled unless it `goesOn` */
async function remainingBehind(t: TestContext, newCount: number, goesOn = false) {
  const cluster = await workflowCluster(1);
  t.after(() => cluster.close());
  let chargeCount = 0;
  const charge = () => ++chargeCount > 1 || new Promise(() => {});
  const orderWith = (count: number) =>
    defineWorkflow('order', async (flow) => {
      for (let at = 0; at < count; at++)
        if (!flow.hasPassed(`new ${at}`)) await flow.step(`new ${at}`, () => {});
      await flow.step('charge', charge, { undo() {} });
    });
  const flows = openWorkflows(cluster.node());
  const old = flows.work([orderWith(0)], { leaseMs: 2_000 });
  const id = await flows.start('order');
  await until(cluster, () => chargeCount > 0);
  await old.stop({ timeoutMs: 0 });
  if (!goesOn) await flows.cancel('order', id);
  flows.work([orderWith(newCount)]);
  await cluster.advance(4_000);
  const run = await reached({ cluster, flows }, ['order', id], goesOn ? 'completed' : 'cancelled');
  return run.remaining?.filter(({ name }) => name === 'charge' || goesOn);
}

test('a cancelled run names a lost step behind the new steps of a deployment', async (t) => {
  const named = [{ name: 'charge', reason: 'unknown' }];
  assert.deepEqual(await remainingBehind(t, 1), named);
  assert.deepEqual(await remainingBehind(t, triedGuardsMax), named);
  assert.deepEqual(await remainingBehind(t, triedGuardsMax + 1), []);
});

test('a run that goes on does the new steps and the lost one, and nothing remains', async (t) => {
  assert.deepEqual(await remainingBehind(t, 2, true), []);
});

for (const [version, outcome, expected] of [
  [3, 'runs again', [2, []]],
  [2, 'is named under version 2', [1, [{ name: 'screen', reason: 'unknown' }]]],
] as const)
  test(`a lost guarded step ${outcome}, although a parallel branch has gone on`, async () => {
    await using cluster = await testCluster({
      nodes: 1,
      machines: { workflows: workflowMachine },
      holdVersions: { workflows: version },
    });
    let beginCount = 0;
    const screen = (): unknown => ++beginCount > 1 || new Promise(() => {});
    const order = defineWorkflow('order', async (flow) => {
      const screening = flow.hasPassed('screen') || flow.step('screen', screen);
      await Promise.all([screening, flow.step('quick', () => {})]);
    });
    const flows = openWorkflows(cluster.node());
    const first = flows.work([order], { leaseMs: 2_000 });
    const id = await flows.start(order);
    await until(cluster, async () =>
      (await flows.inspect(order, id))?.steps.some(({ status }) => status === 'done'),
    );
    await first.stop({ timeoutMs: 0 });
    flows.work([order]);
    await cluster.advance(4_000);
    const { remaining } = await reached({ cluster, flows }, [order, id], 'completed');
    assert.deepEqual([beginCount, remaining], expected);
  });

test('a lost step is named although a deployment has removed it, and no other is', async (t) => {
  const cluster = await workflowCluster(1);
  t.after(() => cluster.close());
  const before = defineWorkflow('order', async (flow) => {
    await flow.step('load', () => {});
    await flow.step('fax', () => new Promise(() => {}));
    await flow.step('telex', () => {});
  });
  const after = defineWorkflow({ name: 'order', removed: ['load', 'fax', 'telex'] }, (flow) =>
    flow.step('mail', () => {}),
  );
  const flows = openWorkflows(cluster.node());
  const first = flows.work([before], { leaseMs: 2_000 });
  const id = await flows.start(before);
  await until(cluster, async () => (await flows.inspect(before, id))?.waitsFor === 'fax');
  await first.stop({ timeoutMs: 0 });
  flows.work([after]);
  await cluster.advance(4_000);
  const { remaining } = await reached({ cluster, flows }, [after, id], 'completed');
  assert.deepEqual(remaining, [{ name: 'fax', reason: 'unknown' }]);
});

/** @returns what remains of a run whose first worker dies as soon as it begins a step */
async function remainingAfter(t: TestContext, lost: Code, next: Code) {
  const cluster = await workflowCluster(1);
  t.after(() => cluster.close());
  const flows = openWorkflows(cluster.node());
  const begun = { count: 0 };
  const hang = () => new Promise(() => ++begun.count);
  const first = flows.work([lost(hang)], { leaseMs: 2_000 });
  const id = await flows.start('order');
  await until(cluster, () => begun.count > 0);
  await first.stop({ timeoutMs: 0 });
  flows.work([next(() => {})]);
  await cluster.advance(4_000);
  return (await reached({ cluster, flows }, ['order', id], 'completed')).remaining;
}

type Code = (work: () => unknown) => Workflow;

const withFax: Code = (work) => defineWorkflow('order', (flow) => flow.step('fax', work));
const withoutFax: Code = (work) =>
  defineWorkflow({ name: 'order', removed: ['fax'] }, (flow) => flow.step('mail', work));
const withScreen: Code = (work) =>
  defineWorkflow('order', async (flow) => {
    if (!flow.hasPassed('screen')) await flow.step('screen', work);
    await flow.step('fax', work);
  });

test('an unlisted step is in doubt if the lost code has removed other steps', async (t) => {
  const anyStep = [{ name: undefined, reason: 'unknown' }];
  assert.deepEqual(await remainingAfter(t, withFax, withoutFax), anyStep);
  assert.deepEqual(await remainingAfter(t, withoutFax, withFax), anyStep);
  assert.deepEqual(await remainingAfter(t, withoutFax, withoutFax), []);
});

test('older code names the guarded step that a lost worker had just begun', async (t) => {
  assert.deepEqual(await remainingAfter(t, withScreen, withFax), [
    { name: 'screen', reason: 'unknown' },
  ]);
});

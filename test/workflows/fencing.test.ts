// What comes too late misleads no run: the write of a worker that has lost its lease, the answer to
// a wait of an earlier run with the same id, and an undo after a forced cancellation.
// Slow: its cases share a cluster, which needs a process of its own.
// Alone: what its hook opens would run beside the tests of other files.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { TestCluster } from '../../src/testing/index.ts';
import {
  defineWorkflow,
  openWorkflows,
  type Workflows,
  workflowMachine,
} from '../../src/workflows/index.ts';
import { shardOf } from '../../src/workflows/service/state.ts';
import { reached, until, workflowCluster } from './support.ts';

let cluster: TestCluster;
let flows: Workflows;

before(async () => {
  cluster = await workflowCluster(1);
  flows = openWorkflows(cluster.node());
});
after(async () => {
  await flows.close({ timeoutMs: 0 });
  await cluster.close();
});

test('a worker whose lease has ended writes nothing while another holds the run', async () => {
  const { take, save } = cluster.node().service(workflowMachine);
  const run = 'fenced/one';
  const claim = async (): Promise<number> => {
    const wanted = { shard: shardOf(run), workflows: ['fenced'], count: 1, leaseMs: 2_000 };
    return (await take(wanted)).claims[0]?.token ?? assert.fail('the run is not ready');
  };
  const complete = (token: number, result: string) =>
    save({ run, token, changes: [], status: 'completed', result });
  await flows.start('fenced', undefined, { id: 'one' });
  const first = await claim();
  await cluster.advance(4_000);
  const second = await claim();

  assert.equal(await complete(first, 'first'), undefined);
  assert.equal((await flows.inspect('fenced', 'one'))?.status, 'running');
  await complete(second, 'second');
  assert.equal(await flows.result('fenced', 'one'), 'second');
});

test('the child of a removed run does not answer the next run with that id', async () => {
  const undo = Promise.withResolvers<void>();
  const child = defineWorkflow('child', async (flow, which: string) => {
    await flow.step('reserve', () => which, { undo: () => undo.promise });
    await flow.waitFor('go');
    return which;
  });
  const parent = defineWorkflow('parent', (flow, which: string) => flow.child('c', child, which));
  const startWith = async (which: string): Promise<string> => {
    await flows.start(parent, which, { id: 'one' });
    let id: string | undefined;
    await until(cluster, async () => {
      const target = (await flows.inspect(parent, 'one'))?.steps[0]?.target;
      id = target?.slice('child/'.length);
      return id !== undefined && (await flows.inspect(child, id))?.waitsFor === 'go';
    });
    return id ?? '';
  };
  flows.work([parent, child]);
  const first = await startWith('first');
  await flows.cancel(parent, 'one', { force: true });
  await flows.remove(parent, 'one');
  const second = await startWith('second');

  undo.resolve();
  await reached({ cluster, flows }, [child, first], 'cancelled');
  await cluster.settle();
  await flows.signal(child, second, 'go');
  assert.equal(await flows.result(parent, 'one'), 'second');
});

test('a child that was cancelled with force during an undo does not rely on that step again', async () => {
  const undo = Promise.withResolvers<void>();
  const facts = { chargedCount: 0, isUndoing: false, isDown: true };
  const refunds = new Set<string>();
  const child = defineWorkflow('paying', async (flow) => {
    await flow.step('charge', () => ++facts.chargedCount, {
      async undo(_, { idempotencyKey }) {
        facts.isUndoing = true;
        await undo.promise;
        refunds.add(idempotencyKey);
      },
    });
    await flow.step('ship', () => assert.ok(!facts.isDown), { attempts: 1 });
  });
  const parent = defineWorkflow('order', (flow) => flow.child('c', child, undefined));
  const stage = { cluster, flows };
  flows.work([parent, child], { onError() {} });
  const id = await flows.start(parent);
  await until(cluster, () => facts.isUndoing);
  const [paying] = await flows.list({ workflow: 'paying' });
  await flows.cancel(child, paying?.id ?? '', { force: true });
  await reached(stage, [parent, id], 'failed');
  undo.resolve();
  facts.isDown = false;

  // The retry finishes the undo, and then charges again.
  await flows.retry(parent, id);
  await reached(stage, [parent, id], 'completed');
  assert.deepEqual([facts.chargedCount, refunds.size], [2, 1]);
});

test('a lapsed lease hands on a step that has ended, and whose outcome was never written', async () => {
  const { take, save, renew } = cluster.node().service(workflowMachine);
  const [run, shard] = ['lapsed/one', shardOf('lapsed/one')];
  const claim = async () =>
    (await take({ shard, workflows: ['lapsed'], count: 1, leaseMs: 2_000 })).claims[0] ??
    assert.fail('the run is not ready');
  await flows.start('lapsed', undefined, { id: 'one' });
  const { token } = await claim();
  await save({ run, token, changes: [], status: 'running', running: [['fax', 0, false]] });
  await renew({ shard, leases: [[run, token, []]] });
  await cluster.advance(4_000);
  assert.deepEqual((await claim()).losses, { steps: ['fax'], codeMarks: [] });
});

// Workers that lose their runs, on three nodes.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { KommanderError } from '../../src/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { portCluster } from '../support/real-nodes.ts';
import { reached, until, workflowCluster } from './support.ts';

test('a worker that is cut off is aborted before another goes on, and writes nothing', async (t) => {
  const cluster = await workflowCluster(3);
  t.after(() => cluster.close());
  const log: string[] = [];
  const gate = Promise.withResolvers<string>();
  const on = (nodeId: string) =>
    defineWorkflow('order', async (flow) => {
      await flow.step('first', () => log.push(`first on ${nodeId}`));
      return await flow.step('long', ({ signal }) => {
        log.push(`long on ${nodeId}`);
        signal.addEventListener('abort', () =>
          log.push(`${(signal.reason as KommanderError).code} on ${nodeId}`),
        );
        return nodeId === 'a' ? gate.promise : nodeId;
      });
    });
  const [a, b, c] = ['a', 'b', 'c'].map((nodeId) => openWorkflows(cluster.node(nodeId)));
  assert.ok(a && b && c);
  a.work([on('a')], { onError() {} });
  const id = await a.start('order');
  b.work([on('b')]);
  const result = c.result('order', id);
  await cluster.node().splitPartition(workflowMachine);
  await cluster.advance(20_000);
  assert.deepEqual(log, ['first on a', 'long on a']);

  const cutMs = cluster.timeMs;
  cluster.isolate('a');
  await until(cluster, () => log.length === 4);
  assert.ok(cluster.timeMs - cutMs < 8_000);
  assert.deepEqual(log.slice(2), ['LEASE_LOST on a', 'long on b']);
  assert.equal(await result, 'b');
  cluster.heal();
  gate.resolve('a');
  const stale = { run: `order/${id}`, token: 1, changes: [], status: 'completed' } as const;
  assert.equal(await cluster.node('a').service(workflowMachine).save(stale), undefined);
  assert.equal(await a.result('order', id), 'b');
});

test('a step that was lost with its worker runs again before a cancellation undoes it', async (t) => {
  const cluster = await workflowCluster(1);
  t.after(() => cluster.close());
  const log: string[] = [];
  const charge = defineWorkflow('charge', (flow) =>
    flow.step('a', ({ idempotencyKey }) => log.push(idempotencyKey) > 1 || new Promise(() => {}), {
      undo: () => log.push('refund'),
    }),
  );
  const flows = openWorkflows(cluster.node());
  const first = flows.work([charge]);
  const id = await flows.start(charge);
  await until(cluster, () => log.length > 0);
  await first.stop({ timeoutMs: 0 });
  await flows.cancel(charge, id);
  flows.work([charge]);
  await cluster.advance(8_000);
  await reached({ cluster, flows }, [charge, id], 'cancelled');
  assert.deepEqual(log, [log[0], log[0], 'refund']);
});

test('a step that blocks the only node for longer than its lease keeps its result', async () => {
  await using cluster = await portCluster({ a: { machines: { workflows: workflowMachine } } });
  await using flows = openWorkflows(cluster.node('a'));
  let count = 0;
  const video = defineWorkflow('video', (flow) =>
    flow.step('render', async () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_200);
      await sleep(100);
      return ++count;
    }),
  );
  flows.work([video], { leaseMs: 2_000, onError() {} });
  // On a loaded host the lease may end all the same, and the result is then handed in.
  assert.equal(await flows.run(video), 1);
});

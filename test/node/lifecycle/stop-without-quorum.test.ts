// A clean stop does not wait for a quorum that is gone, and waits for all work while there is one.
// Slow: each test runs a cluster with workflows, recipes and a consumer for many virtual seconds.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { sleep } from '../../../src/base/sleep.ts';
import type { HttpApi } from '../../../src/http/api.ts';
import { openBehindPort } from '../../../src/http/port.ts';
import { defineMachine, type KommanderNode, type NodeOptions } from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows } from '../../../src/workflows/index.ts';
import { until, workflowCluster } from '../../workflows/support.ts';

const bell = defineMachine({
  initial: () => ({}),
  commands: { ring: (_state, _input: undefined, context) => context.emit('rung', null) },
});

/** Gives the node a port whose requests take `requestMs`, or as long as the port waits for them. */
async function attachPort(node: KommanderNode, requestMs: number, onAnswered: () => void) {
  const clock = must(node.clock, 'a node of a test cluster has a clock');
  const api: Partial<HttpApi> = {
    attach() {},
    followCertificates() {},
    async drain(waitMs) {
      await sleep(clock, Math.min(waitMs, requestMs));
      if (requestMs <= waitMs) onAnswered();
    },
    async close() {},
  };
  await openBehindPort({
    api: api as HttpApi,
    start: { nodeId: node.nodeId, waitReason: undefined, isRefused: false },
    options: { clock } as NodeOptions,
    open: async () => node,
    dependenciesFor: () => ({}),
  });
}

/** A cluster whose node `a` is in the middle of every kind of work, which takes `workMs`. */
async function busyCluster(workMs: number) {
  const cluster = await workflowCluster(3, { bell, recipes: recipeMachine });
  const node = cluster.node('a');
  const clock = must(node.clock, 'a node of a test cluster has a clock');
  const begun = new Set<string>();
  const finished = new Set<string>();
  const work = (name: string) => async (given: { readonly signal: AbortSignal }) => {
    begun.add(name);
    await sleep(clock, workMs);
    if (!given.signal.aborted) finished.add(name);
  };
  const quiet = { onError() {} };
  const recipes = openRecipes(node, { clock });
  const flows = openWorkflows(node);
  const lease = await recipes.lock('lock', { leaseMs: 60_000 }).acquire();
  await recipes.map('map').keepAlive('a', true);
  recipes.leaderTask('task', () => {}, quiet);
  await recipes.queue('queue').push(1);
  await node.service(bell).ring();
  const slow = defineWorkflow('slow', (flow) => flow.step('step', work('step')));
  flows.work([slow], quiet);
  await flows.start(slow);
  recipes.queue('queue').work(work('job'), quiet);
  recipes.schedule('schedule', '* * * * * *', work('schedule'), quiet);
  const ending = new AbortController();
  const options = { consumer: 'ears', from: 'first', signal: ending.signal } as const;
  const handle = (): void => void begun.add('event');
  const consuming = Promise.allSettled([node.consume(bell, handle, options)]);
  await attachPort(node, workMs, () => finished.add('request'));
  await until(cluster, () => begun.size === 4);
  /** In the order of a program. @returns the virtual milliseconds that it took */
  async function stop(): Promise<number> {
    const beganMs = cluster.timeMs;
    ending.abort();
    await consuming;
    await lease.release();
    await flows.close();
    await recipes.close();
    await node.close();
    return cluster.timeMs - beganMs;
  }
  return { cluster, node, recipes, finished, stop };
}

test('without a quorum, all waits of a stop together are shorter than one of their limits', async (t) => {
  const { cluster, node, stop } = await busyCluster(60_000);
  t.after(() => cluster.close());
  cluster.isolate('a');
  const ringing = node.service(bell).ring(undefined, { timeoutMs: 60_000 });
  const refused = assert.rejects(ringing, { code: 'NODE_CLOSED' });
  const stopMs = await stop();
  assert.ok(stopMs < 5_000, `the stop took ${stopMs} ms`);
  await refused;
});

test('with a quorum, a stop lets all work finish, although a peer is gone', async (t) => {
  const { cluster, finished, stop } = await busyCluster(1_500);
  t.after(() => cluster.close());
  await cluster.crash('c');
  await stop();
  assert.deepEqual([...finished].sort(), ['job', 'request', 'schedule', 'step']);
});

test('a time that the caller has given is waited for even without a quorum', async (t) => {
  const { cluster, recipes, stop } = await busyCluster(100);
  t.after(() => cluster.close());
  const started = Promise.withResolvers<void>();
  const worker = recipes.queue('other').work(
    () => {
      started.resolve();
      return new Promise(() => {});
    },
    { onError() {} },
  );
  await recipes.queue('other').push(1);
  await started.promise;
  cluster.isolate('a');
  const beganMs = cluster.timeMs;
  await worker.stop({ timeoutMs: 1_000 });
  assert.ok(cluster.timeMs - beganMs >= 1_000);
  await stop();
});

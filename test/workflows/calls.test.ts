// The calls that a worker makes to the service: what they cost, and what follows a refusal.
// Alone: what its hook opens would run beside the tests of other files.

import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, test } from 'node:test';
import { serialize } from 'node:v8';
import { KommanderError } from '../../src/index.ts';
import type { TestCluster } from '../../src/testing/index.ts';
import {
  defineWorkflow,
  openWorkflows,
  type Workflows,
  workflowMachine,
} from '../../src/workflows/index.ts';
import { reached, workflowCluster } from './support.ts';

let cluster: TestCluster;
let flows: Workflows;
/** Sees each call before the service does, and refuses it by throwing. */
let onCall: (name: string, input: unknown) => void;

before(async () => {
  cluster = await workflowCluster(1);
});
beforeEach(() => {
  const node = cluster.node();
  const real = node.service(workflowMachine);
  const get = (_: object, name: 'save') => async (input: never) => {
    onCall(name, input);
    return await real[name](input);
  };
  onCall = () => {};
  flows = openWorkflows({
    nodeId: node.nodeId,
    clock: node.clock,
    subscribe: node.subscribe.bind(node),
    service: () => new Proxy({}, { get }),
  } as never);
});
afterEach(() => flows.close({ timeoutMs: 0 }));
after(() => cluster.close());

test('while runs sleep, a worker makes no call and no entry is written (slow)', async () => {
  const sleeper = defineWorkflow('sleeper', (flow) => flow.sleep('night', '14d'));
  flows.work([sleeper]);
  await reached({ cluster, flows }, [sleeper, await flows.start(sleeper)], 'waiting');
  // One late entry of the node follows the last write.
  for (const _ of [1, 2, 3]) await cluster.advance(3_600_000);
  const lastIndexes = (): number[] =>
    cluster
      .node()
      .status()
      .partitions.map(({ lastIndex }) => lastIndex);
  const atFirst = lastIndexes();
  const calls: string[] = [];
  onCall = (name) => calls.push(name);
  await cluster.advance(86_400_000);
  assert.deepEqual(calls, []);
  assert.deepEqual(lastIndexes(), atFirst);
});

test('the thousandth step writes about as many bytes as the first (slow)', async () => {
  const long = defineWorkflow('long', async (flow) => {
    const step = (at: number) => flow.step(`${at}`, () => at);
    await step(1);
    await Promise.all(Array.from({ length: 998 }, (_, at) => step(at + 2)));
    await step(1_000);
  });
  const sizes: number[] = [];
  onCall = (name, input) => name === 'save' && sizes.push(serialize(input).length);
  flows.work([long]);
  await flows.run(long);
  assert.ok(Number(sizes.at(-1)) < 1.2 * Number(sizes[0]));
});

function refuse(command: string, code: string): void {
  onCall = (name) => {
    if (name === command) throw new KommanderError('not now', { code } as never);
  };
}

for (const code of ['STATE_FULL', 'MEMORY_FULL', 'DISK_FULL'])
  test(`a step does not run again because its result is refused with ${code} (slow)`, async () => {
    let count = 0;
    const paying = defineWorkflow(code, (flow) => flow.step('pay', () => ++count));
    const errors: unknown[] = [];
    flows.work([paying], { leaseMs: 2_000, onError: (error) => errors.push(error) });
    refuse('save', code);
    const id = await flows.start(paying);
    await cluster.advance(5_000);
    onCall = () => {};
    await cluster.advance(2_000);
    assert.equal((await reached({ cluster, flows }, [paying, id], 'completed')).result, 1);
    assert.equal((errors[0] as KommanderError).code, code);
  });

test('a write is not repeated if it may have committed, or if its worker has stopped', async () => {
  for (const code of ['OUTCOME_UNKNOWN', 'STATE_FULL']) {
    const once = defineWorkflow(`once-${code}`, (flow) => flow.step('pay', () => 1));
    const refused = Promise.withResolvers<unknown>();
    const worker = flows.work([once], { onError: refused.resolve });
    refuse('save', code);
    const id = await flows.start(once);
    await refused.promise;
    if (code === 'STATE_FULL') await worker.stop({ timeoutMs: 0 });
    const calls: string[] = [];
    onCall = (name) => calls.push(name);
    await cluster.advance(1_000);
    assert.ok(!calls.includes('save'));
    // Its result is handed in without the lease instead.
    assert.partialDeepStrictEqual((await flows.inspect(once, id))?.steps, [
      { name: 'pay', status: 'due', isLate: true, result: 1 },
    ]);
  }
});

test('a review that has failed is repeated', async () => {
  const version = (wait: string) => defineWorkflow('reviewed', (flow) => flow.waitFor(wait));
  const first = flows.work([version('old')]);
  const run = ['reviewed', await flows.start('reviewed')] as const;
  await cluster.advance(100);
  await first.stop();
  refuse('review', 'NO_LEADER');
  flows.work([version('new')], { onError: () => {} });
  await cluster.advance(100);
  await reached({ cluster, flows }, run, 'waiting');
  onCall = () => {};
  await cluster.advance(500);
  await reached({ cluster, flows }, run, 'stuck');
});

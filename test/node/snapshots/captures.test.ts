// A large typed state is captured for its snapshot or digest, and writes go on meanwhile.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, openNode } from '../../../src/index.ts';
import type { MemoryReading } from '../../../src/ports/memory-gauge.ts';
import {
  asCaptured,
  isCaptured,
  type SnapshotBytes,
  type StateMachine,
} from '../../../src/ports/state-machine.ts';
import { bytesOfSnapshot } from '../../../src/testing/snapshot-bytes.ts';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';
import { compacted } from '../../support/snapshot-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const mib = 1_048_576;
const limitBytes = 25 * mib;
const percent = limitBytes / 100;

/** A capture of it counts for about 2 % of the limit. */
const initial = () => ({ ballast: 'x'.repeat(mib), counter: { count: 0 } });
const counter = defineMachine({ initial, apply: (state, _command: null) => ++state.counter.count });

/** Makes machines whose pieces wait until `open` is called, once `close` was. */
function gate() {
  let opening = Promise.withResolvers<void>();
  opening.resolve();
  async function* held(pieces: SnapshotBytes): AsyncGenerator<Uint8Array> {
    yield new Uint8Array(0);
    await opening.promise;
    yield* pieces as Iterable<Uint8Array>;
  }
  const gated = (pieces: SnapshotBytes = []) =>
    isCaptured(pieces) ? asCaptured(held(pieces)) : held(pieces);
  return {
    open: () => opening.resolve(),
    close: () => {
      opening = Promise.withResolvers();
    },
    machine: (): StateMachine => {
      const inner = counter();
      return {
        ...inner,
        snapshot: async () => gated(await inner.snapshot?.()),
        stateDigest: async () => gated(await inner.stateDigest?.()),
      };
    },
  };
}

async function gatedCluster(reading: Partial<MemoryReading> = {}, partitions = 1) {
  const { open, close, machine } = gate();
  const limits = { heapLimitBytes: limitBytes, residentLimitBytes: limitBytes };
  const memoryGauge = { read: () => ({ heapBytes: 0, residentBytes: 0, ...limits, ...reading }) };
  const settings = { memoryGauge, trailingEntries: 0 };
  const cluster = nodeCluster({ partitions, settings, machine });
  await cluster.openAll();
  for (let id = 1; id <= partitions; id++) await cluster.makeLeader('a', id);
  const add = (nodeId: string, id = 1) =>
    cluster.node(nodeId).partition(id, counter).replicate(null);
  /** Begins the work, and tells whether a follower's write is answered before that work can end. */
  async function goesOnDuring(
    work: () => Promise<unknown>,
    ids = [1],
    elections = 1,
  ): Promise<boolean[]> {
    close();
    const working = work();
    await cluster.run(electionMs / 2);
    const areDone = ids.map(() => false);
    const writes = ids.map((id, at) => add('b', id).then(() => (areDone[at] = true)));
    await cluster.run(elections * electionMs);
    const outcome = [...areDone];
    open();
    await cluster.drive(Promise.all([working, ...writes]));
    await cluster.run(electionMs);
    return outcome;
  }
  return { cluster, add, goesOnDuring };
}

test('writes go on during a checkpoint and a comparison, which show the state at their index (slow)', async () => {
  const { cluster, add, goesOnDuring } = await gatedCluster();
  await using _ = cluster;
  assert.deepEqual(await goesOnDuring(() => cluster.node('a').checkpoint(1)), [true]);
  assert.ok(compacted(cluster, 'b') > 0);
  const verify = async () => assert.equal((await cluster.node('a').verify(1)).outcome, 'equal');
  assert.deepEqual(await goesOnDuring(verify), [true]);
  await cluster.restart('b');
  assert.equal(await cluster.drive(add('b')), 3);
  await cluster.drive(verify());
});

for (const limit of ['heapBytes', 'residentBytes'])
  test(`writes wait for a checkpoint if ${limit} leaves no room for a capture (slow)`, async () => {
    const { cluster, goesOnDuring } = await gatedCluster({ [limit]: 57 * percent });
    await using _ = cluster;
    assert.deepEqual(await goesOnDuring(() => cluster.node('a').checkpoint(1)), [false]);
    assert.ok(compacted(cluster, 'b') > 0);
  });

test('a checkpoint that makes writes wait for lack of memory is warned of, once an hour (slow)', async () => {
  const reading = { heapBytes: 0 };
  const { cluster, goesOnDuring } = await gatedCluster(reading);
  await using _ = cluster;
  const warnings = () =>
    cluster.seat('a').observed.filter(({ name }) => name === 'checkpoint-lacks-memory');
  const longCheckpoint = () => goesOnDuring(() => cluster.node('a').checkpoint(1), [1], 3);
  await longCheckpoint();
  reading.heapBytes = 61 * percent;
  await cluster.run(20 * electionMs);
  assert.deepEqual(await goesOnDuring(() => cluster.node('a').checkpoint(1)), [false]);
  assert.deepEqual(warnings(), [], 'neither of a capture, nor of a short wait');
  await longCheckpoint();
  await longCheckpoint();
  assert.deepEqual(
    warnings().map(({ level, fields }) => [level, fields.partitionId]),
    [['warn', 1]],
  );
  assert.match(String(warnings()[0]?.fields.advice), /no room for a copy.*--max-old-space-size/);
});

test('the captures of a node share its room, and give it back (slow)', async () => {
  const { cluster, goesOnDuring } = await gatedCluster({ heapBytes: 55 * percent }, 2);
  await using _ = cluster;
  const checkpoints = (first: number, second: number) => async () => {
    await cluster.node('a').checkpoint(first);
    await cluster.node('a').checkpoint(second);
  };
  assert.deepEqual(await goesOnDuring(checkpoints(1, 2), [1, 2]), [true, false]);
  assert.deepEqual(await goesOnDuring(checkpoints(2, 1), [1, 2]), [false, true]);
});

test('writes go on during a checkpoint of a node in a worker thread (slow)', async (t) => {
  const { open, close, machine } = gate();
  const data = temporaryDirectory(t);
  await using node = await openNode({ data, worker: true, stateMachine: machine });
  await until(() => (node.status().memory.process?.heapLimitBytes ?? 0) > limitBytes);
  await node.partition(1, counter).replicate(null);
  close();
  await node
    .checkpoint(1)
    .then(() => node.partition(1, counter).replicate(null))
    .finally(open);
});

const service = defineMachine({
  initial,
  commands: {
    add(state, _input: undefined, { setTimer }) {
      setTimer(`timer ${++state.counter.count}`, { afterMs: 1_000 - state.counter.count }, 'add');
    },
  },
});

function served(): { machine: Required<StateMachine>; add: () => void } {
  const machine = service() as unknown as Required<StateMachine>;
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 1, restored: false };
  const add = () =>
    void machine.apply([{ ...place, ...service.encode({ name: 'add', input: undefined }) }]);
  add();
  return { machine, add };
}

const stepsOf = (steps: unknown) => [...(steps as Iterable<unknown>)];

test('a capture of a service has its timers, and its snapshot gives the digest for free (slow)', async () => {
  const { machine: plain } = served();
  const expected = [await bytesOfSnapshot(await plain.snapshot()), stepsOf(plain.stateDigest())];
  for (const isWhole of [true, false]) {
    const { machine, add } = served();
    stepsOf(machine.captureWithin('snapshot', limitBytes));
    const snapshot = (await machine.snapshot()) as IterableIterator<Uint8Array>;
    assert.deepEqual(stepsOf(machine.captureWithin('stateDigest', limitBytes)), []);
    const digest = machine.stateDigest();
    add();
    if (isWhole) assert.deepEqual([await bytesOfSnapshot(snapshot), stepsOf(digest)], expected);
    else {
      for (let count = 0; count < 8; count++) snapshot.next();
      snapshot.return?.();
      const pieces = stepsOf(digest) as Uint8Array[];
      assert.deepEqual(
        pieces.filter(({ length }) => length > 0),
        expected[1],
      );
    }
  }
});

test('a capture serves no snapshot after a command, and is not made of what is not data', async () => {
  const { machine, add } = served();
  stepsOf(machine.captureWithin('snapshot', limitBytes));
  add();
  assert.equal(isCaptured(machine.snapshot()), false);
  const flawed = counter();
  Object.assign(flawed.state, { flaw: () => {} });
  assert.equal(stepsOf(flawed.captureWithin?.('snapshot', limitBytes)).at(-1), 0);
  assert.throws(() => stepsOf(flawed.snapshot?.()), { message: /at \$\.flaw/ });
});

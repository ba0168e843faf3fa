// A partition with many idempotency keys takes writes while its session table is stored, and
// forgets no key in a checkpoint, a split or a merge.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { Wal } from '../../../src/ports/wal.ts';
import { type Counters, counters, keys } from '../../support/counter-cluster.ts';
import { codeOf, electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

/** A machine whose snapshots read its live state, after `paddingBytes` of blanks. */
function streaming(paddingBytes = 0): Counters {
  const machine = counters();
  function* pieces(state: () => unknown): Generator<Uint8Array> {
    // One buffer serves all pieces, as a machine may have it.
    const buffer = new Uint8Array(paddingBytes + 1).fill(32);
    yield buffer;
    for (const byte of state() as Uint8Array) yield buffer.fill(byte, 0, 1).subarray(0, 1);
  }
  return {
    ...machine,
    snapshot: () => pieces(() => machine.snapshot?.()),
    snapshotRange: (range) => pieces(() => machine.snapshotRange?.(range)),
  };
}

/** Makes machines that share one store for each partition, which outlasts its node. */
function withOwnStore(): (nodeId: string, id: number) => StateMachine {
  const stores = new Map<number, StateMachine>();
  return (_, id) => {
    const machine = counters();
    let index = 0;
    const store = stores.get(id) ?? {
      ...machine,
      apply(entries) {
        index = entries.at(-1)?.index ?? index;
        return machine.apply(entries);
      },
      appliedIndex: () => index,
    };
    stores.set(id, store);
    return store;
  };
}

/** One node, for which the 16 keys that it has written are many. */
async function loneNode(machine: ((nodeId: string, id: number) => StateMachine) | undefined) {
  const cluster = nodeCluster({ nodes: 1, machine, settings: { trailingEntries: 0 } });
  await cluster.openAll();
  const { replicas } = cluster.seat('a').layers ?? assert.fail();
  Object.assign(replicas, { thresholds: { ...replicas.thresholds, quickSessionsMax: 8 } });
  const node = () => cluster.node('a');
  /** Writes each key once in each round, however often it is called. Returns the indexes. */
  const write = (round: number): Promise<number[]> =>
    Promise.all(
      keys.map(async (key) => {
        const options = { idempotencyKey: `${key} ${round}` };
        const writing = node().route(key).replicate('count', text(key), options);
        // A store of its own does not give the results since its last checkpoint again.
        return (await writing.catch(detailsOf)).index;
      }),
    );
  /** Whether the promise resolves within a few election timeouts. */
  async function ends(promise: Promise<unknown>): Promise<boolean> {
    let isDone = false;
    promise.then(
      () => (isDone = true),
      () => {},
    );
    await cluster.run(2 * electionMs);
    return isDone;
  }
  const first = await cluster.drive(write(0));
  /** Repeats rounds 0 and 1. No write may take effect again. */
  async function checkRounds(indexes: readonly number[]): Promise<void> {
    assert.deepEqual(await cluster.drive(Promise.all([write(0), write(1)])), [first, indexes]);
    for (const key of machine ? keys : [])
      assert.deepEqual((await cluster.drive(node().route(key).query(text(key)))).answer, text('2'));
  }
  const partition = (id = 1) => replicas.partitions.get(id) ?? assert.fail();
  return {
    cluster,
    node,
    write,
    ends,
    checkRounds,
    partition,
    hold: () => holdFiles(replicas.wal),
  };
}

function detailsOf(error: unknown): { index: number } {
  return (error as { details: { index: number } }).details;
}

/** No snapshot is begun until `release` is called. */
function holdFiles({ snapshots }: Pick<Wal, 'snapshots'>): {
  names: string[];
  release: () => void;
} {
  const { promise, resolve } = Promise.withResolvers<void>();
  const create = snapshots.create.bind(snapshots);
  const names: string[] = [];
  snapshots.create = async (name) => {
    names.push(name);
    await promise;
    return create(name);
  };
  return { names, release: resolve };
}

const kinds = {
  'a small state': () => () => streaming(),
  'a store of its own': withOwnStore,
  'no machine': () => undefined,
};

for (const [kind, machineOf] of Object.entries(kinds)) {
  test(`with ${kind}, writes go on during a checkpoint, which resolves when it is stored`, async () => {
    const { cluster, node, write, ends, checkRounds, partition, hold } = await loneNode(
      machineOf(),
    );
    await using _ = cluster;
    const { release } = hold();
    const checkpoint = node().checkpoint(1);
    assert.equal(await ends(checkpoint), false);
    const indexes = await cluster.drive(write(1), electionMs);
    release();
    const { index } = await cluster.drive(checkpoint);
    assert.equal(partition().storage.baseIndex, index);
    await cluster.run(electionMs);
    await cluster.restart('a');
    await checkRounds(indexes);
  });
}

test('a checkpoint waits for the session table of the one before', async () => {
  const { cluster, node, ends, partition, hold } = await loneNode(withOwnStore());
  await using _ = cluster;
  const { names, release } = hold();
  const checkpoints = Promise.all([node().checkpoint(1), node().checkpoint(1)]);
  assert.deepEqual([await ends(checkpoints), names.length], [false, 1]);
  release();
  assert.equal((await cluster.drive(checkpoints))[1].index, partition().storage.baseIndex);
});

test('a checkpoint whose session table is not stored ends with its timeout, or with its node', async () => {
  const { cluster, node, ends, hold } = await loneNode(() => streaming());
  await using _ = cluster;
  const { release } = hold();
  const late = node().checkpoint(1, { timeoutMs: electionMs });
  assert.equal(await cluster.drive(late.catch(codeOf), 2 * electionMs), 'PROPOSAL_TIMEOUT');
  release();
  await cluster.run(electionMs);
  const second = hold();
  const cut = node().checkpoint(1, { timeoutMs: 60_000 }).catch(codeOf);
  assert.equal(await ends(cut), false);
  const closing = node().close();
  await cluster.until(() => cluster.seat('a').layers?.node.isDrained === true, 'the node stops');
  second.release();
  await cluster.drive(closing);
  assert.equal(await cut, 'OUTCOME_UNKNOWN');
});

test('writes wait for the checkpoint of a state that is too large to hold in memory', async () => {
  const { cluster, node, write, ends, checkRounds, hold } = await loneNode(() =>
    streaming(2 ** 21),
  );
  await using _ = cluster;
  const { release } = hold();
  await ends(node().checkpoint(1));
  const writing = write(1);
  assert.equal(await ends(writing), false);
  release();
  const indexes = await cluster.drive(writing);
  await cluster.restart('a');
  await checkRounds(indexes);
});

for (const [kind, machineOf, isAtOnce] of [
  ['a small state', () => () => streaming(), true],
  ['a large state', () => () => streaming(2 ** 21), false],
  ['a store of its own', withOwnStore, false],
] as const) {
  test(`with ${kind}, a split ${isAtOnce ? 'serves before' : 'waits until'} a snapshot is stored`, async () => {
    const { cluster, node, write, ends, checkRounds, hold } = await loneNode(machineOf());
    await using _ = cluster;
    const { release } = hold();
    await ends(node().splitPartition(1));
    const writing = write(1);
    assert.equal(await ends(writing), isAtOnce);
    if (isAtOnce) await cluster.restart('a');
    else release();
    await cluster.until(() => node().partitionMap().changes.length === 0, 'the split ends');
    await checkRounds(await cluster.drive(writing));
  });
}

test('a merge adds the keys over several turns, and keeps those of both sides compact', async () => {
  const { cluster, node, write, checkRounds, partition } = await loneNode(() => streaming());
  await using _ = cluster;
  await cluster.drive(node().splitPartition(1));
  const indexes = await cluster.drive(write(1));
  const { writes } = partition().sessionTable ?? assert.fail();
  const sizes = new Set<number>();
  const { clock } = cluster.seat('a').layers?.settings ?? assert.fail();
  const defer = clock.defer.bind(clock);
  clock.defer = (callback) => {
    sizes.add(writes.size);
    defer(callback);
  };
  await cluster.drive(node().mergePartitions(1, 2));
  assert.ok(sizes.size > 2, `${[...sizes]}`);
  assert.deepEqual([writes.size, writes.objects()], [2 * keys.length, []]);
  await checkRounds(indexes);
});

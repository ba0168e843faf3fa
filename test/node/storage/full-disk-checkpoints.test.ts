// A log that has filled its disk: the replica takes a checkpoint by itself, if that frees anything.

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { utf8Text } from '../../../src/base/bytes.ts';
import type { NodeOptions } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const texts = ['one', 'two', 'three', 'four'];
/** Each of `texts` takes this much of the log. */
const entryBytes = 1_000;
/** By node, the state of the machine that was made last. */
const states = new Map<string, string[]>();

/** Keeps the texts without their padding, so that its state is smaller than its log. */
function trimmingMachine(nodeId: string): StateMachine {
  const state: string[] = [];
  states.set(nodeId, state);
  return {
    apply: (entries) => entries.map(({ data }) => state.push(utf8Text(data).trim())),
    snapshot: () => text(state.join()),
    async restore(data) {
      state.splice(0, state.length, ...utf8Text(await data.bytes()).split(','));
    },
  };
}

function clusterWith(settings: Partial<NodeOptions>, nodes = 1): NodeCluster {
  const machine = trimmingMachine;
  return nodeCluster({ nodes, machine, settings: { trailingEntries: 1, ...settings } });
}

/** One node, whose machine has snapshots of this size. */
function clusterOfState(byteCount: number, partitions = 1, more: Partial<NodeOptions> = {}) {
  const snapshot = mock.fn(() => new Uint8Array(byteCount));
  const machine = () => ({ apply() {}, restore() {}, snapshot });
  const settings = { trailingEntries: 0, ...more };
  return { cluster: nodeCluster({ nodes: 1, partitions, machine, settings }), snapshot };
}

/** Fills the disks after `texts`. @returns the write that they refuse */
async function fillLogs(
  cluster: NodeCluster,
  beforeFull?: () => void,
): Promise<{ readonly refused: Promise<unknown> }> {
  await cluster.openAll();
  return await fillOpenLogs(cluster, beforeFull);
}

async function fillOpenLogs(
  cluster: NodeCluster,
  beforeFull?: () => void,
): ReturnType<typeof fillLogs> {
  const node = cluster.node(await cluster.leader());
  for (const each of texts)
    await cluster.drive(node.replicate(1, 'put', text(each.padEnd(entryBytes))));
  // A node that has just started takes no checkpoint by itself.
  await cluster.run(10 * electionMs);
  beforeFull?.();
  for (const nodeId of cluster.nodeIds) cluster.seat(nodeId).disk.fill({ untilCompaction: true });
  const refused = node.replicate(1, 'put', text('refused'), { timeoutMs: 600_000 });
  refused.catch(() => {});
  await cluster.until(() => node.status().diskFull, 'the disk is known to be full');
  return { refused };
}

function hasWrittenBase(cluster: NodeCluster): boolean {
  const writes = cluster.seat('a').disk.batches.flatMap((batch) => batch.writes);
  return writes.some(({ partitionId, base }) => partitionId === 1 && (base?.index ?? 0) > 2);
}

test('logs that have filled all disks are shortened, and the refused write follows (slow)', async () => {
  await using cluster = clusterWith({}, 3);
  await cluster.drive((await fillLogs(cluster)).refused);
  await cluster.converge();
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
  await cluster.leader();
  await cluster.converge();
  for (const nodeId of cluster.nodeIds) assert.deepEqual(states.get(nodeId), [...texts, 'refused']);
});

test('a node starts from a base that has gone ahead of a refused write', async () => {
  await using cluster = clusterWith({});
  await fillLogs(cluster);
  const { disk } = cluster.seat('a');
  disk.beforeDurable = () => disk.hold();
  const isRetried = () => (disk.batches.at(-1)?.writes[0]?.entries.length ?? 0) > 0;
  await cluster.until(() => hasWrittenBase(cluster) && isRetried(), 'the log is shortened');
  assert.ok(cluster.node('a').status().diskFull, 'the refused write is not stored yet');
  disk.beforeDurable = undefined;
  await cluster.crash('a');
  await cluster.open('a');
  await cluster.leader();
  assert.deepEqual(states.get('a'), texts);
});

test('a log is shortened too if only a database lacks space', async () => {
  const { cluster: opened } = clusterOfState(1, 2);
  await using cluster = opened;
  await cluster.openAll();
  const node = cluster.node(await cluster.leader());
  for (const each of texts)
    await cluster.drive(node.replicate(1, 'put', text(each.padEnd(entryBytes))));
  await cluster.run(20 * electionMs);
  assert.ok(!hasWrittenBase(cluster));
  const { storeHome } = must(cluster.seat('a').layers, 'the node is open').settings;
  storeHome.onTrouble?.(2, { kind: 'full', message: 'the database has no space' });
  await cluster.until(() => hasWrittenBase(cluster), 'the log is shortened', 5 * electionMs);
});

for (const [what, stateBytes] of [
  ['is given up', 100 * entryBytes],
  ['is stored', 3 * entryBytes],
] as const)
  test(`small writes beside a full database do not repeat a snapshot that ${what}`, async () => {
    // The sizes of entries are known to a sixteenth of `trailingBytes`.
    const { cluster: opened, snapshot } = clusterOfState(stateBytes, 2, { trailingBytes: 1_024 });
    await using cluster = opened;
    await cluster.openAll();
    const node = cluster.node(await cluster.leader());
    const write = (byteCount: number) =>
      cluster.drive(node.replicate(1, 'put', new Uint8Array(byteCount)));
    await write(4 * entryBytes);
    const { storeHome } = must(cluster.seat('a').layers, 'the node is open').settings;
    storeHome.onTrouble?.(2, { kind: 'full', message: 'the database has no space' });
    await cluster.until(() => snapshot.mock.callCount() > 0, 'the first attempt', 20 * electionMs);
    for (let count = 0; count < 6; count++) {
      await write(1);
      await cluster.run(5 * electionMs);
    }
    assert.equal(snapshot.mock.callCount(), 1);
    await write(6 * entryBytes);
    await cluster.run(electionMs);
    assert.equal(snapshot.mock.callCount(), 2, 'a log that has grown enough gets another');
  });

test('a small state beside a full database is not written at every write', async () => {
  const { cluster: opened, snapshot } = clusterOfState(1, 2);
  await using cluster = opened;
  await cluster.openAll();
  const node = cluster.node(await cluster.leader());
  await cluster.run(10 * electionMs);
  const { storeHome } = must(cluster.seat('a').layers, 'the node is open').settings;
  storeHome.onTrouble?.(2, { kind: 'full', message: 'the database has no space' });
  for (let count = 0; count < 15; count++) {
    await cluster.drive(node.replicate(1, 'put', new Uint8Array(entryBytes)));
    await cluster.run(electionMs);
  }
  assert.equal(snapshot.mock.callCount(), 2);
});

test('a held log gets its checkpoint only when the hold ends', async () => {
  await using cluster = clusterWith({});
  let hold: Disposable | undefined;
  const { refused } = await fillLogs(cluster, () => {
    const node = cluster.node('a');
    hold = node.retain(1, 1, 'reader');
  });
  await cluster.run(20 * electionMs);
  assert.ok(!hasWrittenBase(cluster));
  hold?.[Symbol.dispose]();
  await cluster.drive(refused);
});

test('a hold that ends while the queue of a full disk is full frees its entries', async () => {
  await using cluster = clusterWith({ appendBytesMax: 1_024, inflightBytesMax: 1_024 });
  await cluster.openAll();
  const node = cluster.node(await cluster.leader());
  const hold = node.retain(1, 1, 'reader');
  for (const each of texts) await cluster.drive(node.replicate(1, 'put', text(each)));
  await cluster.drive(node.checkpoint(1));
  await cluster.run(electionMs);
  cluster.seat('a').disk.fill({ untilCompaction: true });
  const refused = node.replicate(1, 'put', text('x'.repeat(20_000)), { timeoutMs: 600_000 });
  await cluster.until(() => node.status().diskFull, 'the disk is known to be full');
  hold.release();
  await cluster.drive(refused);
});

test('a checkpoint that has found no space is repeated, but not at every tick', async () => {
  await using cluster = clusterWith({});
  const { disk, observed } = cluster.seat('a');
  disk.snapshotState = 'full';
  const { refused } = await fillLogs(cluster);
  await cluster.run(15 * electionMs);
  assert.equal(observed.filter(({ name }) => name === 'snapshot-not-stored').length, 2);
  disk.snapshotState = 'good';
  await cluster.drive(refused);
});

test('no state is written again whose last snapshot would not fit', async () => {
  await using cluster = clusterWith({});
  const { disk } = cluster.seat('a');
  await cluster.openAll();
  const node = cluster.node(await cluster.leader());
  await cluster.drive(node.replicate(1, 'put', text('first')));
  await cluster.drive(node.checkpoint(1));
  await fillOpenLogs(cluster, () => {
    disk.space = { freeBytes: 1, totalBytes: 1_000_000 };
  });
  await cluster.run(20 * electionMs);
  assert.ok(node.status().diskFull);
  disk.space = { freeBytes: 100_000, totalBytes: 1_000_000 };
  await cluster.until(() => !node.status().diskFull, 'the log is shortened');
});

test('a state that has found no space is tried again only when more is free', async () => {
  const { cluster, snapshot } = clusterOfState(1);
  await using _ = cluster;
  const { disk } = cluster.seat('a');
  disk.snapshotState = 'full';
  disk.space = { freeBytes: 1_000, totalBytes: 1_000_000 };
  const { refused } = await fillLogs(cluster);
  await cluster.run(50 * electionMs);
  assert.equal(snapshot.mock.callCount(), 1);
  disk.snapshotState = 'good';
  disk.space = { freeBytes: 2_000, totalBytes: 1_000_000 };
  await cluster.drive(refused);
});

for (const [what, stateBytes, need, isTaken] of [
  ['its snapshot is larger than the entries', 5 * entryBytes, {}, false],
  ['the disk lacks more than the entries', 1, { missingBytes: 5 * entryBytes }, false],
  ['the entries are less than the store frees', 1, { freedUnitBytes: 5 * entryBytes }, false],
  ['its snapshot takes what the disk lacks', 2 * entryBytes, { missingBytes: 3_000 }, false],
  ['it frees what the disk lacks', 2 * entryBytes, { missingBytes: entryBytes }, true],
] as const)
  test(`a full disk gets ${isTaken ? 'a' : 'no'} checkpoint if ${what}`, async () => {
    await using cluster = clusterOfState(stateBytes).cluster;
    const { disk } = cluster.seat('a');
    Object.assign(disk, need);
    await fillLogs(cluster);
    await cluster.run(20 * electionMs);
    assert.equal(hasWrittenBase(cluster), isTaken);
  });

test('logs that only together free enough all get their checkpoints', async () => {
  const { cluster, snapshot } = clusterOfState(1, 4);
  await using _ = cluster;
  const { disk } = cluster.seat('a');
  disk.freedUnitBytes = 3.5 * entryBytes;
  await cluster.openAll();
  const node = cluster.node('a');
  for (const id of [1, 2, 3, 4])
    await cluster.drive(node.replicate(id, 'put', new Uint8Array(entryBytes)));
  disk.fill();
  node.replicate(1, 'put', text('refused')).catch(() => {});
  await cluster.run(15 * electionMs);
  disk.makeRoom();
  assert.equal(snapshot.mock.callCount(), 4);
});

test('a hold can be taken again after a start on a full disk', async () => {
  await using cluster = clusterWith({}, 3);
  await cluster.openAll();
  const leader = await cluster.leader();
  for (const each of texts)
    await cluster.drive(cluster.node(leader).replicate(1, 'put', text(each.padEnd(entryBytes))));
  await cluster.converge();
  const [follower = ''] = cluster.followers(leader);
  const node = await cluster.restart(follower);
  const { disk } = cluster.seat(follower);
  disk.fill({ untilCompaction: true });
  await cluster.drive(cluster.node(leader).replicate(1, 'put', text('refused')));
  await cluster.run(5 * electionMs);
  assert.ok(node.status().diskFull);
  node.retain(1, 1, 'reader');
  disk.makeRoom();
});

test('a store that lags behind the log gets the same base only once', async () => {
  const machine = () => ({
    apply() {},
    restore() {},
    snapshot: () => new Uint8Array(1),
    appliedIndex: () => durableIndex,
  });
  let durableIndex = 0;
  await using cluster = nodeCluster({ nodes: 1, machine, settings: { trailingEntries: 4 } });
  await cluster.openAll();
  const first = await cluster.drive(cluster.node('a').replicate(1, 'put', text('first')));
  durableIndex = first.index;
  await cluster.drive(cluster.node('a').replicate(1, 'put', text('second')));
  await fillOpenLogs(cluster);
  await cluster.run(50 * electionMs);
  const { disk } = cluster.seat('a');
  const writes = disk.batches.flatMap((batch) => batch.writes);
  disk.makeRoom();
  const isSame = ({ partitionId, base }: (typeof writes)[number]): boolean =>
    partitionId === 1 && base?.index === durableIndex;
  assert.equal(writes.filter(isSame).length, 1);
});

test('a full disk has at most two states written at a time', async () => {
  const { promise: released, resolve: release } = Promise.withResolvers<Uint8Array>();
  let snapshotCount = 0;
  const snapshot = (): Promise<Uint8Array> => {
    snapshotCount += 1;
    return released;
  };
  const machine = () => ({ apply() {}, restore() {}, snapshot });
  const settings = { trailingEntries: 0 };
  await using cluster = nodeCluster({ nodes: 1, partitions: 4, machine, settings });
  await cluster.openAll();
  const node = cluster.node('a');
  for (const id of [1, 2, 3, 4]) await cluster.drive(node.replicate(id, 'put', text('first')));
  cluster.seat('a').disk.fill();
  node.replicate(1, 'put', text('refused')).catch(() => {});
  await cluster.run(30 * electionMs);
  const begunCount = snapshotCount;
  release(new Uint8Array(1));
  cluster.seat('a').disk.makeRoom();
  assert.equal(begunCount, 2);
});

test('a slow checkpoint on a full disk gets no others queued behind it', async () => {
  const { promise: released, resolve: release } = Promise.withResolvers<Uint8Array>();
  const snapshot = mock.fn(() => released);
  const machine = () => ({ apply() {}, restore() {}, snapshot });
  await using cluster = nodeCluster({ nodes: 1, machine, settings: { trailingEntries: 1 } });
  await fillLogs(cluster);
  await cluster.run(50 * electionMs);
  const { partitions } = must(cluster.seat('a').layers, 'it is open').replicas;
  const pauses = partitions.get(1)?.applyState.pauses;
  release(new Uint8Array(1));
  assert.equal(snapshot.mock.callCount(), 1);
  assert.equal(pauses, undefined);
});

test('a log whose base is its last applied entry is shortened without another snapshot', async () => {
  await using cluster = clusterWith({}, 3);
  await cluster.openAll();
  const leader = await cluster.leader();
  for (const each of texts)
    await cluster.drive(cluster.node(leader).replicate(1, 'put', text(each)));
  await cluster.converge();
  const [follower = ''] = cluster.followers(leader);
  cluster.node(follower).retain(1, 1, 'reader');
  await cluster.drive(cluster.node(leader).checkpoint(1));
  await cluster.run(electionMs);
  await cluster.close(follower);
  const node = await cluster.open(follower);
  await cluster.converge();
  const { disk } = cluster.seat(follower);
  const earlierCount = disk.batches.length;
  disk.fill({ untilCompaction: true });
  await cluster.drive(cluster.node(leader).replicate(1, 'put', text('refused')));
  await cluster.until(() => node.status().diskFull, 'the disk is known to be full');
  await cluster.converge();
  assert.deepEqual(states.get(follower), [...texts, 'refused']);
  const writes = disk.batches.slice(earlierCount).flatMap((batch) => batch.writes);
  assert.ok(writes.every(({ partitionId, base }) => partitionId !== 1 || base === undefined));
});

for (const [what, settings] of [
  ['automatic checkpoints are off', { checkpointBytes: 0, checkpointEntries: 0 }],
  ['all entries are to be kept', { trailingEntries: 100 }],
] as const)
  test(`a full disk causes no checkpoint if ${what}`, async () => {
    await using cluster = clusterWith(settings);
    await fillLogs(cluster);
    await cluster.run(20 * electionMs);
    assert.ok(!hasWrittenBase(cluster));
  });

// A node that listens for `entryRestored` compacts a log without a state machine only at
// checkpoints that the program makes or has asked for, whoever leads. Other nodes do not change.
// Slow: each test writes as much as it takes for a checkpoint by default.

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type KommanderNode, type NodeOptions, openNode } from '../../../src/index.ts';
import { usualCheckpoint } from '../../../src/node/shared/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const data = new Uint8Array(1_048_576);
/** Entries of `data` that make a checkpoint due by default. */
const dueCount = usualCheckpoint.bytes / data.byteLength;
const listening = { listeners: { entryRestored: (): void => {} } };
const patient = { timeoutMs: 120_000 };

function logOnly(nodes: number, settings: Partial<NodeOptions> = {}): NodeCluster {
  return nodeCluster({ nodes, machine: undefined, settings: { trailingEntries: 0, ...settings } });
}

async function write(cluster: NodeCluster, count = dueCount, partitionId = 1): Promise<void> {
  const leader = cluster.node(await cluster.leader(partitionId));
  for (let done = 0; done < count; done++)
    await cluster.drive(leader.replicate(partitionId, 'put', data));
  await cluster.run(1_000);
}

function statusOf(node: KommanderNode) {
  return must(node.status().partitions[1], 'there is one partition');
}

/** Restarts a node, and counts the entries that it delivers again. */
async function restoredBy(cluster: NodeCluster, nodeId: string): Promise<number> {
  const entryRestored = mock.fn();
  await cluster.close(nodeId);
  await cluster.open(nodeId, { listeners: { entryRestored } });
  await cluster.run(1_000);
  return entryRestored.mock.callCount();
}

async function longLogs(cluster: NodeCluster, nodeId: string): Promise<string[]> {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  return findings.filter(({ cause }) => cause === 'log-long').map((each) => JSON.stringify(each));
}

test('a listener gets all entries until the program makes a checkpoint, and a finding says so', async () => {
  await using cluster = logOnly(1, listening);
  await cluster.openAll();
  await write(cluster, dueCount - 1);
  assert.deepEqual(await longLogs(cluster, 'a'), []);
  await write(cluster, 1);
  assert.ok(!cluster.seat('a').observed.some(({ name }) => name === 'checkpoint-made'));
  for (let start = 0; start < 2; start++) assert.equal(await restoredBy(cluster, 'a'), dueCount);
  assert.deepEqual(statusOf(cluster.node('a')).log.keptBy, { reason: 'restoreListener' });
  assert.match((await longLogs(cluster, 'a')).join(), /entryRestored.*node\.checkpoint\(1\)/);

  await cluster.drive(cluster.node('a').checkpoint(1));
  await write(cluster, 2);
  assert.deepEqual(await longLogs(cluster, 'a'), []);
  assert.equal(await restoredBy(cluster, 'a'), 2);
});

test('a start without the listener does not drop the log that was kept for it', async () => {
  await using cluster = logOnly(1);
  await cluster.open('a', listening);
  await write(cluster);
  await cluster.close('a');
  await cluster.open('a');
  await write(cluster, 1);
  assert.equal(await restoredBy(cluster, 'a'), dueCount + 1);
  await cluster.close('a');
  await cluster.open('a', { checkpointBytes: data.byteLength });
  await cluster.run(1_000);
  assert.equal(await restoredBy(cluster, 'a'), 0);
});

test('a listener counts if it is added after the start, and also once it is removed', async () => {
  await using cluster = logOnly(1);
  const node = await cluster.open('a');
  node.on('entryRestored', listening.listeners.entryRestored);
  node.off('entryRestored', listening.listeners.entryRestored);
  await write(cluster);
  assert.equal(await restoredBy(cluster, 'a'), dueCount);
});

for (const [what, settings, isCompacted] of [
  ['a listener for entryReplicated alone', { listeners: { entryReplicated() {} } }, true],
  ['a listener with checkpointEntries', { ...listening, checkpointEntries: 10 }, true],
  [
    'a listener with checkpointBytes',
    { ...listening, checkpointBytes: usualCheckpoint.bytes },
    true,
  ],
  ['a listener with a limit that is not reached', { ...listening, checkpointEntries: 1e6 }, false],
  ['a listener with one limit switched off', { ...listening, checkpointEntries: 0 }, false],
  ['a listener with logOnlyCompaction', { ...listening, logOnlyCompaction: 'checkpoint' }, false],
] as const) {
  test(`${what} has its log ${isCompacted ? 'compacted' : 'kept'}`, async () => {
    await using cluster = logOnly(1, settings);
    await cluster.openAll();
    await write(cluster);
    assert.equal(statusOf(cluster.node('a')).compactedIndex > 0, isCompacted);
  });
}

test('a listener keeps neither the log of a state machine nor that of partition 0', async () => {
  const machine = (): StateMachine => ({
    apply() {},
    snapshot: () => new Uint8Array(0),
    restore() {},
  });
  await using cluster = nodeCluster({ nodes: 1, machine, settings: listening });
  await cluster.openAll();
  for (const partitionId of [0, 1]) {
    await write(cluster, dueCount, partitionId);
    assert.notEqual(cluster.node('a').status().partitions[partitionId]?.log.checkpointIndex, 0);
  }
});

test("a follower that listens passes its leader's automatic checkpoints, but not those of the program", async () => {
  await using cluster = logOnly(3);
  await cluster.drive(
    Promise.all([
      cluster.begin('a', { checkpointEntries: 5 }),
      cluster.begin('b', listening),
      cluster.begin('c'),
    ]),
  );
  await cluster.makeLeader('a');
  await write(cluster, 12);
  const compacted = (): boolean[] =>
    cluster.nodeIds.map((id) => statusOf(cluster.node(id)).compactedIndex > 0);
  assert.deepEqual(compacted(), [true, false, true]);
  assert.equal(await restoredBy(cluster, 'b'), 12);

  // The replay comes before this listener is added.
  (await cluster.restart('b')).on('entryRestored', () => {});
  await cluster.run(1_000);
  assert.equal(await restoredBy(cluster, 'b'), 12);

  await cluster.drive(cluster.node('b').checkpoint(1));
  await cluster.run(1_000);
  assert.equal(await restoredBy(cluster, 'b'), 0);
});

test('a node that listens warns when its leader no longer has the entries that it lacks', async () => {
  await using cluster = logOnly(3, { logOnlyCompaction: 'checkpoint' });
  await cluster.openAll();
  for (const nodeId of ['b', 'c']) {
    await cluster.makeLeader('a');
    await cluster.crash(nodeId);
    await write(cluster, 3);
    const { index } = await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(1_000);
    await cluster.open(nodeId, nodeId === 'b' ? listening : {});
    await cluster.converge();
    const warnings = cluster.seat(nodeId).observed.filter(({ name }) => name === 'entries-missed');
    assert.deepEqual(
      warnings.map(({ level, fields }) => [level, fields.throughIndex]),
      nodeId === 'b' ? [['warn', index - 1]] : [],
    );
  }
});

test('a node in a worker thread keeps the log for its listener too', async (t) => {
  const options = { data: temporaryDirectory(t), worker: true, logger() {} };
  {
    await using node = await openNode(options);
    node.on('entryRestored', () => {});
    await node.waitForLeader(1, patient);
    for (let done = 0; done < dueCount; done++) await node.replicate(1, 'put', data, patient);
    await until('the log is kept', () => statusOf(node).log.keptBy.reason === 'restoreListener');
  }
  const entryRestored = mock.fn();
  const listeners = { entryRestored };
  await using node = await openNode({ ...options, listeners });
  await node.read(1, patient);
  assert.equal(entryRestored.mock.callCount(), dueCount);
  assert.equal(statusOf(node).log.keptBy.reason, 'restoreListener');
});

test('a checkpoint without a maker counts as automatic only beyond the default limits', async () => {
  await using cluster = logOnly(2);
  // A leader with a machine writes its checkpoints in the first format, which names no maker.
  const stateMachine = (): StateMachine => ({ apply() {}, *snapshot() {}, restore() {} });
  await cluster.drive(
    Promise.all([cluster.begin('a', { stateMachine }), cluster.begin('b', listening)]),
  );
  await cluster.makeLeader('a');
  const baseOf = (): number => statusOf(cluster.node('b')).log.checkpointIndex;
  const { index } = await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.until(() => baseOf() === index, 'a short log is compacted');
  await write(cluster);
  assert.ok(cluster.seat('b').observed.some(({ name }) => name === 'checkpoint-ignored'));
  assert.equal(baseOf(), index);
});

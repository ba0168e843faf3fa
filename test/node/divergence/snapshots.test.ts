// A replica in doubt can win an election. Its state must not then replace that of a replica which
// is merely behind, as long as another voter may yet take over.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { defineMachine } from '../../../src/index.ts';
import { doubtElections } from '../../../src/node/replica/snapshots/withholding.ts';
import { isInDoubt } from '../../../src/node/replica/state/partition.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

const settings = { tickMs: 50, electionTicks: 6, trailingEntries: 0 };
const electionMs = settings.tickMs * settings.electionTicks;
const writeCount = 20;

function counter(hasBug: () => boolean, padding = '') {
  return defineMachine({
    initial: () => ({ count: 0, padding }),
    commands: {
      add(state) {
        if (hasBug()) throw new TypeError('a bug');
        state.count += 1;
      },
    },
  });
}

/** "a" lacks a write and leads, "b" has all writes and is down, and "c" needs a snapshot. */
async function ledInDoubt() {
  let buggy: string | undefined;
  const services = new Map(['a', 'b', 'c'].map((id) => [id, counter(() => id === buggy)]));
  const serviceOf = (id: string) => services.get(id) as ReturnType<typeof counter>;
  const cluster = nodeCluster({ settings, machine: (id) => serviceOf(id)() });
  const handle = (id: string) => cluster.node(id).partition(1, serviceOf(id));
  await cluster.openAll();
  await cluster.makeLeader('b');
  await cluster.close('c');
  for (let written = 0; written < writeCount; written++) {
    buggy = written === 0 ? 'a' : undefined;
    await cluster.drive(handle('b').replicate({ name: 'add', input: undefined }));
    await cluster.run(100);
  }
  await cluster.drive(cluster.node('b').checkpoint(1));
  await cluster.run(1_000);
  await cluster.crash('b');
  await cluster.open('c');
  await cluster.until(() => cluster.node('a').isLeader(1), 'the replica in doubt leads');
  const countOn = (id: string) =>
    cluster.drive(handle(id).read(({ count }) => count, { consistency: 'local' }));
  return Object.assign(cluster, { countOn });
}

test('a replica that is behind gets no snapshot from a leader in doubt, but from its successor (slow)', async () => {
  await using cluster = await ledInDoubt();
  await cluster.run((doubtElections / 2) * electionMs);
  await cluster.open('b');
  await cluster.converge();
  assert.equal(await cluster.countOn('c'), writeCount);
});

test('a leader in doubt that finds no successor sends its snapshot in the end (slow)', async () => {
  await using cluster = await ledInDoubt();
  await cluster.run((doubtElections + 3) * electionMs);
  assert.equal(await cluster.countOn('c'), writeCount - 1);
});

for (const how of ['cut', 'drop'] as const) {
  test(`a link that fails again and again (${how}) does not prolong the wait for a successor (slow)`, async () => {
    await using cluster = await ledInDoubt();
    for (let round = 0; round < 3; round++) {
      await cluster.run((doubtElections - 2) * electionMs);
      cluster.isolate(['c'], how);
      // A short cut only ends the transfer. A longer silence also ends the term.
      await cluster.run(how === 'cut' ? settings.tickMs : 3 * electionMs);
      cluster.network.setLink('a', 'c', 'up');
      cluster.network.setLink('c', 'a', 'up');
    }
    await cluster.run((doubtElections / 2) * electionMs);
    const [leader, receiver] = ['a', 'c'].map((id) =>
      cluster
        .node(id)
        .status()
        .partitions.find(({ partitionId }) => partitionId === 1),
    );
    assert.equal(receiver?.lastIndex, leader?.lastIndex);
  });
}

/** "a" lacks a write, and learns of it while it sends its snapshot to "c". "b" cannot take over. */
async function doubtedInTransfer() {
  const snapshotBytes = 1_500_000;
  const padding = 'x'.repeat(snapshotBytes);
  const services = new Map(['a', 'b', 'c'].map((id) => [id, counter(() => id === 'a', padding)]));
  const serviceOf = (id: string) => services.get(id) as ReturnType<typeof counter>;
  const cluster = nodeCluster({
    settings: { ...settings, snapshotBytesPerSecond: snapshotBytes },
    machine: (id) => serviceOf(id)(),
  });
  const handle = (id: string) => cluster.node(id).partition(1, serviceOf(id));
  const replica = (id: string) => must(cluster.seat(id).layers?.replicas.partitions.get(1), 'open');
  await cluster.openAll();
  await cluster.makeLeader('b');
  await cluster.close('c');
  await cluster.drive(handle('b').replicate({ name: 'add', input: undefined }));
  await cluster.drive(cluster.node('b').checkpoint(1));
  await cluster.until(
    () => replica('a').applyState.lastApplied === replica('b').raft.log.lastIndex,
    'a has applied all',
  );
  cluster.isolate(['b'], 'cut');
  await cluster.run(1_000);
  await cluster.open('c');
  await cluster.until(() => (replica('c').snapshots.receive?.receivedBytes ?? 0) > 0, 'a sends');
  assert.equal(isInDoubt(replica('a')), false);
  cluster.seat('b').disk.hold();
  cluster.network.heal();
  await cluster.until(() => isInDoubt(replica('a')), 'a is in doubt');
  assert.ok(cluster.node('a').isLeader(1) && replica('c').snapshots.receive !== undefined);
  const countOn = (id: string) =>
    cluster.drive(handle(id).read(({ count }) => count, { consistency: 'local' }));
  return Object.assign(cluster, { countOn });
}

test('a transfer that has begun before the doubt waits for a successor too (slow)', async () => {
  await using cluster = await doubtedInTransfer();
  await cluster.run((doubtElections - 2) * electionMs);
  cluster.seat('b').disk.release();
  await cluster.converge();
  assert.equal(await cluster.countOn('c'), 1);
});

test('such a transfer goes on if no successor is found (slow)', async () => {
  await using cluster = await doubtedInTransfer();
  await cluster.run(2 * doubtElections * electionMs);
  const { snapshots, raft } = must(cluster.seat('c').layers?.replicas.partitions.get(1), 'open');
  assert.ok(snapshots.receive === undefined && raft.log.compactedIndex > 0);
});

// Each invariant of a node can fail: a state that breaks it alone is refused with its words.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { layersOf } from '../../../test/support/layers.ts';
import { borrowedPart, type SnapshotDescriptor } from '../shared/formats/snapshot-descriptor.ts';
import { checkNodeInvariants, checkReplicaInvariants } from './invariants.ts';
import { partitionOf } from './replicas.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';
import { newAdmission, type Proposal, systemProposal } from './state/proposals.ts';
import type { SnapshotSend } from './state/transfers.ts';
import { enqueueBase } from './storage/queue.ts';
import { unwatch } from './turns.ts';

const borrowed: SnapshotDescriptor = {
  stored: undefined,
  clock: 0,
  machineIndex: 5,
  parts: [{ name: borrowedPart, byteLength: 0 }],
};

function addSend(replicas: Replicas, partition: Partition, fields: object): void {
  const send = { partition, sentBytes: 0, receivedBytes: 0, ...fields };
  replicas.snapshots.sends.set('1 b', send as SnapshotSend);
}

function queueProposal({ proposals }: Partition): Proposal {
  const proposal = systemProposal('x', new Uint8Array(1), {
    kind: 'peer',
    peer: 'b',
    requestId: 1,
  });
  proposals.queue.push(proposal);
  return proposal;
}

/** Each begins with a sound node whose partition has one storage request queued. */
const damages: Record<string, (replicas: Replicas, partition: Partition) => unknown> = {
  'work that can begin has a turn scheduled': ({ turns }) => (turns.isScheduled = false),
  'a snapshot is held while it is sent': (replicas, partition) =>
    addSend(replicas, partition, { stored: { name: 's' } }),
  'receivedBytes <= sentBytes': (replicas, partition) =>
    addSend(replicas, partition, { receivedBytes: 1 }),
  'the source keeps its split while the base of the target is borrowed': (replicas, target) => {
    const source = partitionOf(replicas, 0);
    replicas.ranges.splitSources.set(target, source);
    target.storage.durableBase = borrowed;
    source.storage.baseIndex = borrowed.machineIndex;
  },
  'only a leader holds appends back': (_, partition) =>
    Object.assign(partition, { pace: { heldNotices: [{}] } }),
  'a held snapshot is in the store': (_, { snapshots }) => snapshots.pinnedNames.push('s'),
  'the writer is busy while it writes': ({ writer }) => (writer.stage = 'syncing'),
  'a disk is full until a retry succeeds': ({ writer }) => (writer.stage = 'full'),
  'requests leave the queue only for a synced write': ({ writer }) =>
    (writer.batch = writer.queue.splice(0)),
  'a partition counts its storage requests': (_, { storage }) => (storage.requestBytes += 1),
  'every queued base has its name': (_, { storage }) => storage.baseNames.push('s'),
  'lastApplied <= commitIndex': (_, { applyState }) => (applyState.lastApplied += 1),
  'a failed restore stops the replica': (_, { applyState }) => (applyState.stage = 'halfRestored'),
  'a range changes only within a unit': (_, { keyRange }) => (keyRange.isChanging = true),
  'an applier that can go on is in a worklist': (_, { applyState }) =>
    applyState.units.push({ kind: 'emptyMachine' }),
  'the core counts no entry as applied before it is': (_, { raft }) => (raft.log.appliedIndex += 1),
  'the writer has every request that is not durable': ({ writer }) => (writer.queue = []),
  'the writer knows every commit index that waits': (_, { storage }) =>
    (storage.lazyHardState = storage.lastHardState),
  'a borrowed base has a source': (_, { storage }) => (storage.durableBase = borrowed),
  'a partition counts its proposals': (_, partition) => queueProposal(partition),
  'a partition counts its held and its admitted writes': (_, partition) => {
    const admission = { ...newAdmission(), sentCount: 1 };
    Object.assign(partition.proposals, {
      entries: 1,
      bytes: queueProposal(partition).bytes,
      admission,
    });
  },
  'the timer watches the deadlines of proposals': (replicas, partition) => {
    Object.assign(partition.proposals, { entries: 1, bytes: queueProposal(partition).bytes });
    unwatch(replicas, partition);
  },
};

for (const [rule, damage] of Object.entries(damages)) {
  test(rule, async () => {
    const { replicas } = (await layersOf()).host;
    const partition = partitionOf(replicas, 1);
    const check = (): void => {
      checkNodeInvariants(replicas);
      checkReplicaInvariants(replicas, partition);
    };
    enqueueBase(replicas, partition, { compactThroughIndex: 0 });
    check();
    damage(replicas, partition);
    assert.throws(check, { message: `broken rule: Invariant: ${rule}` });
  });
}

test('every invariant has its damage', () => {
  const source = readFileSync(new URL('invariants.ts', import.meta.url), 'utf8');
  const rules = [...source.matchAll(/'Invariant: ([^']+)'/g)].map(([, rule]) => rule);
  assert.deepEqual(new Set(rules), new Set(Object.keys(damages)));
});

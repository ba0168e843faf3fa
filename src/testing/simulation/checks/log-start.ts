// Checks the snapshots of partitions without a state machine. Such a snapshot has no state, so its
// receiver misses every entry before it, and applies every change of the members after it.

import { partOf } from '../../../base/parts.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ConfState, LogIndex, Snapshot } from '../../../raft/types.ts';
import { partitionRecord } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import type { NodeProcess, World } from '../world.ts';

/** For each partition, the members that the change at each index has made. */
const newChanges = (): Map<PartitionId, Map<LogIndex, ConfState>> => new Map();

function changesOf(world: World, partitionId: PartitionId): Map<LogIndex, ConfState> {
  return partOf(world, newChanges).getOrInsertComputed(partitionId, () => new Map());
}

/** Called when a replica has applied a change of the members. */
export function noteMembersAt(
  world: World,
  { layers }: NodeProcess,
  partitionId: PartitionId,
): void {
  const partition = layers?.replicas.partitions.get(partitionId);
  if (partition === undefined || partition.machine !== undefined) return;
  changesOf(world, partitionId).set(partition.raft.confIndex, partition.raft.confState);
}

/** Called when a leader decides to send a snapshot. */
export function checkLogStart(
  world: World,
  { layers, host }: NodeProcess,
  partitionId: PartitionId,
  { index, confState }: Snapshot,
): void {
  const partition = layers?.replicas.partitions.get(partitionId);
  if (partition === undefined || partition.machine !== undefined) return;
  const { compactedIndex } = partition.raft.log;
  if (index > compactedIndex)
    world.violation ??= new ViolationError(
      'A new member of a partition without a machine gets every entry that the leader has',
      `${host.nodeId} sends a snapshot at ${index}, and its log begins after ${compactedIndex}`,
      partitionId,
    );
  const { changes, committedTerms } = partitionRecord(world.safety, partitionId);
  const changeIndexes = changes
    .filter((change) => change.index <= index)
    .filter((change) => committedTerms.get(change.index)?.term === change.term)
    .map((change) => change.index);
  const expected = changesOf(world, partitionId).get(Math.max(0, ...changeIndexes));
  if (expected === undefined || textOf(expected) === textOf(confState)) return;
  world.violation ??= new ViolationError(
    'The snapshot of a partition without a machine has the members of its time',
    `${host.nodeId} sends one at ${index} with ${textOf(confState)} instead of ${textOf(expected)}`,
    partitionId,
  );
}

function textOf({ voters, votersOutgoing, learners }: ConfState): string {
  const sorted = [voters, votersOutgoing, learners].map((ids) => ids.toSorted((a, b) => a - b));
  return JSON.stringify(sorted);
}

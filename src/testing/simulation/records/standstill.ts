// A liveness check of the simulator. A leader may block its partition without breaking a safety
// rule: it waits for a lost answer, or leads a group that it has left. The next election hides
// that, and a run with faults has many elections. So this check runs after every tick.

import type { PartitionId } from '../../../ports/wal.ts';
import { isVoter } from '../../../raft/membership.ts';
import type { RaftState } from '../../../raft/state.ts';
import { Role } from '../../../raft/types.ts';
import type { ReplicaWatch } from './safety.ts';
import { ViolationError } from './violation.ts';

/** @throws ViolationError a leader holds up its partition */
export function checkStandstill(
  partitionId: PartitionId,
  watch: ReplicaWatch,
  raft: RaftState,
): void {
  watch.leaderTicks = raft.reads.leaderTicks;
  if (raft.role !== Role.leader) return;
  const what = standstillOf(raft);
  if (what === undefined) return;
  throw new ViolationError(
    'A leader does not hold up its partition: it gives up what got lost, and steps down when it is removed',
    `${watch.nodeId} ${what}`,
    partitionId,
  );
}

function standstillOf(raft: RaftState): string | undefined {
  const { config, confState, progress, transferee, transferElapsed } = raft;
  if (!isVoter(confState, raft.id)) return 'leads, and is no voter';
  if (transferee !== undefined && transferElapsed >= config.electionTicks) {
    return `has taken no writes for ${transferElapsed} ticks, since it began to hand over leadership`;
  }
  for (const [id, { state, snapshotTicks }] of progress) {
    if (state !== 'snapshot' || snapshotTicks < config.snapshotTicks) continue;
    return `has sent replica ${id} nothing for ${snapshotTicks} ticks, since the last sign of its snapshot`;
  }
  return undefined;
}

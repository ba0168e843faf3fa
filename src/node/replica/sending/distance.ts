// Estimates the round trip from a leader to its quorum: the shortest recent time from an append to
// its commit, less the shortest time to its own sync, which stands for that of a follower. Minimums
// leave out the time in queues. Only speed depends on the estimate (`proposals/write-answers.ts`).

import { nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Pace } from '../state/sending/pacing.ts';

/** A minimum may grow by this factor with each sample: with default ticks, it doubles in 17 s. */
const agingFactor = 1.002;
/** So that a minimum of 0 grows too. */
const agingMs = 0.001;
/** The weight of the last sample in the average time to a commit. */
const lastSampleWeight = 1 / 4;
/** The quorum counts as far away if the round trip takes at least this long. */
const farMsMin = 5;
/**
 * If the average commit takes more round trips than this, it waits for busy nodes, not for the
 * network.
 */
const farRoundTripsMax = 2.5;

/** Times the append that has just been made, unless an earlier one of this term is still timed. */
export function timeAppend(replicas: Replicas, { raft }: Partition, pace: Pace): void {
  if (pace.timedTerm === raft.currentTerm && pace.timedCommitIndex !== undefined) return;
  pace.timedTerm = raft.currentTerm;
  pace.timedAtMs = nowMs(replicas);
  pace.timedCommitIndex = pace.timedSyncIndex = raft.log.lastIndex;
}

/** Notes that the log is durable up to `index`. */
export function noteSynced(replicas: Replicas, { pace }: Partition, index: number): void {
  if (pace?.timedSyncIndex === undefined || index < pace.timedSyncIndex) return;
  pace.timedSyncIndex = undefined;
  pace.syncMsMin = updatedMinimum(pace.syncMsMin, nowMs(replicas) - pace.timedAtMs);
}

/** Notes that the commit index may have advanced. */
export function noteCommitted(replicas: Replicas, { pace, raft }: Partition): void {
  if (pace?.timedCommitIndex === undefined || raft.log.commitIndex < pace.timedCommitIndex) return;
  pace.timedCommitIndex = undefined;
  const tookMs = nowMs(replicas) - pace.timedAtMs;
  pace.commitMsMin = updatedMinimum(pace.commitMsMin, tookMs);
  pace.commitMs += (tookMs - pace.commitMs) * lastSampleWeight;
}

/** The estimate; 0 while there is none. */
export function roundTripMsOf({ pace }: Partition): number {
  if (pace?.commitMsMin === undefined || pace.syncMsMin === undefined) return 0;
  return pace.commitMsMin - pace.syncMsMin;
}

/** Whether distance makes up much of the time of a write. */
export function isFar(partition: Partition): boolean {
  if ((partition.pace?.commitMsMin ?? 0) < farMsMin) return false;
  const roundTripMs = roundTripMsOf(partition);
  return (
    roundTripMs >= farMsMin && (partition.pace?.commitMs ?? 0) <= farRoundTripsMax * roundTripMs
  );
}

function updatedMinimum(minimumMs: number | undefined, sampleMs: number): number {
  return Math.min(sampleMs, (minimumMs ?? Infinity) * agingFactor + agingMs);
}

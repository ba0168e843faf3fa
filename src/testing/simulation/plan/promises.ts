// Lists of the rare situations that the fault profiles promise to cause (`profiles.ts`).

import type { CoverageState } from './coverage.ts';

export const alwaysPromised: readonly CoverageState[] = [
  'leaderElected',
  'writeForwarded',
  'readByFollower',
];

export const crashStates: readonly CoverageState[] = [
  'crashBeforeWrite',
  'crashBeforeSync',
  'crashBeforeAnswer',
  'unsyncedLost',
  'unsyncedKept',
  'tornTail',
  'writeFailed',
];

export const restartStates: readonly CoverageState[] = [
  'restoredEntries',
  'machineBehind',
  'machineAhead',
  'crashInRestore',
  'crashInSnapshot',
  'machineFailed',
];

export const swarmPromises: readonly CoverageState[] = [
  'electedAgainstDivergence',
  'oldTermOnQuorum',
  'truncation',
  'committedBeforeOwnSync',
  'staleLeader',
  'snapshotInstalled',
  'transferDone',
  'transferAborted',
  'jointConfiguration',
  'learnerPromoted',
  'changeForwarded',
  'leaderRemoved',
  ...crashStates,
  'timerLate',
  'messageDuplicated',
  'messageReordered',
  'messageFromThePast',
  'unknownOutcome',
  'unknownTookEffect',
  'leaderForgotten',
  'clockJumped',
  ...restartStates,
  'automaticCheckpoint',
  'compactionHeld',
  'crashInApply',
  'logOnlyCompacted',
  'logOnlyHeld',
];

/** A transfer ends all batching, and in a joint configuration every voter confirms reads. */
export const impossibleShortcuts: readonly CoverageState[] = [
  'appendHeldInTransfer',
  'appendsJoinedInTransfer',
  'roundHeldInJoint',
];

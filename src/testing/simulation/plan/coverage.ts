// Counts how often a run reached the states in which Raft systems go wrong. A simulation that never
// reaches them proves nothing, so each fault profile lists ("promises") some of these states, and a
// long run that misses one fails.

import type { Shortcut } from '../../../node/replica/state/shortcuts.ts';

const shortcuts: Readonly<Record<Shortcut, string>> = {
  appendHeld: 'an append was held back',
  appendsJoined: 'two appends were joined',
  appendShortened: 'a repeated probe was sent without its entries',
  noticeHeld: 'a commit notice was held back',
  roundHeld: 'only a quorum was asked to confirm a read',
  heartbeatOmitted: 'a heartbeat was omitted',
  ackOmitted: 'a repeated acknowledgement was omitted',
  commitStoredLazily: 'a commit index was not stored at once',
  applyDeferred: 'a follower put off applying',
  turnHurried: 'a turn began without waiting for input',
  readHurried: 'a message of a read was handled without a turn',
  preVoteHurried: 'a pre-vote did not wait for the disk',
};

type ShortcutState = `${Shortcut}In${'Joint' | 'Snapshot' | 'Transfer'}`;

/** Each shortcut of the node, in each situation that could break its premise. */
export const shortcutStates = Object.fromEntries(
  Object.entries(shortcuts).flatMap(([name, says]) => [
    [`${name}InJoint`, `${says} in a joint configuration`],
    [`${name}InSnapshot`, `${says} while a snapshot was sent`],
    [`${name}InTransfer`, `${says} during a transfer of leadership`],
  ]),
) as Readonly<Record<ShortcutState, string>>;

/** States of partitions that change. */
export const rangeStates = {
  partitionCreated: 'a partition without keys was created',
  partitionRemoved: 'a partition without keys was removed',
  splitDone: 'a split was finished',
  mergeDone: 'a merge was finished',
  mergeCancelled: 'a merge was cancelled',
  changesOverlapped: 'several splits and merges were under way at once',
  splitInMemory: 'a replica copied the range of a split in memory',
  mergeInMemory: 'a replica copied the source of a merge in memory',
  splitSeeded: 'a replica made the new partition of a split out of its own state',
  splitAtRestart: 'a node did so while it started',
  splitBySnapshot: 'a replica passed a split by a snapshot',
  mergeBySnapshot: 'a replica passed a merge by a snapshot',
  crashInStep: 'a node crashed while it applied a split, a seal or a merge',
  ambushed: 'a fault struck at a chosen moment of a split, merge or the dropping of a replica',
  replicaReleased: 'a node gave up the data of a removed replica',
  releasedCameBack: 'a replica that had dropped its data got a state again',
  replicaBalanced: 'the balancer moved a replica',
  leaderBalanced: 'the balancer moved a leadership',
  partitionMoved: 'a client was told PARTITION_MOVED',
  writeRerouted: 'a route took a write to the new owner of its key',
  writeWithoutReplica: 'a node without a replica had a write done',
  queryWithoutReplica: 'a node without a replica had a query answered',
} as const;

/** States of runs with a fault that never heals. Each is counted when writes have continued. */
export const degradedStates = {
  allDisksSlow: 'all disks stayed slow',
  pausedInTurn: 'all processes were paused in turn',
  pausedTogether: 'all processes stood still together, again and again',
  starved: 'all processes ran only in short slices',
  laneDead: 'one lane from a leader stayed dead',
  largePacketsLost: 'the entries of a leader blocked its connections',
  linksNarrow: 'entries took several election timeouts to arrive',
  linksLong: 'a round trip took longer than an election timeout',
} as const;

/** States of runs with trials: long faults under which progress is checked. */
export const trialStates = {
  diskStayedFull: 'a disk was full for long, beside a healthy quorum',
  diskHung: 'a disk hung for long, beside a healthy quorum',
  diskStayedSlow: 'a disk was slow for long, beside a healthy quorum',
  machinesStalled: 'the state machines of a node stalled for long, beside a healthy quorum',
  caughtUp: 'a slow follower caught up among steady writes, after a snapshot',
  clockAhead: 'a wall clock was hours ahead',
  clockBehind: 'a wall clock was hours behind',
  startedWithWrongClock: 'a node started with such a clock',
  ledAfterWrongClock: 'a node led a partition after its clock had been corrected',
  changedInReadmission: 'a change was asked for while a member was a learner in its readmission',
  votersLowered: 'a partition got fewer voters, as was asked for',
  manyPartitions: 'a cluster had more than 256 partitions',
} as const;

/** States of a cluster whose nodes join, leave and move. */
export const fleetStates = {
  founded: 'nodes without a list of members formed a cluster',
  founderJoined: 'a node that was ready to form the cluster joined it instead',
  joinedAsVoter: 'a node was admitted to become a voter',
  joinedAsLearner: 'a node was admitted to become a learner',
  joinedAsNone: 'a node was admitted without replicas',
  joinRepeated: 'a node gave up joining, and was started again',
  nameJoinedAgain: 'a node was admitted under the name of a removed one',
  roleSet: 'a member was promoted or demoted',
  nodeRemoved: 'a node was removed',
  nodeLeft: 'a node left by its own call',
  nodeReplaced: 'one call replaced a voter by another node',
  listSet: 'a list of all wanted members was carried out',
  removedWhileDown: 'the membership dropped a node that was down',
  removedStopped: 'a running node learned of its removal and stopped',
  removedNotOpened: 'the directory of a removed node did not open',
  readmittedByJoin: 'a node with an emptied disk and the option join was readmitted',
  moveCommitted: 'the new endpoint of a node was committed',
  movedTogether: 'several nodes moved at once',
  callRepeated: 'the operator repeated a change of the members',
  callsOverlapped: 'several changes of the members were under way at once',
  callsContested: 'two callers wanted different roles for one node',
  questionLost: 'a direct request or its answer was lost',
} as const;

/** States of a cluster with the option `voters`. */
export const standbyStates = {
  machineReplaced: 'the platform ended a machine for good',
  voteHandedOver: 'a voter that was closing gave its vote to a standby',
  voteTakenOver: 'a standby took the vote of an absent voter',
  voteTakenFromUnable: 'a standby took the vote of a voter that could not store or apply entries',
  voteRearranged: 'a voter became a standby, for the sake of the zones or the number of voters',
} as const;

const clusterStates = {
  leaderElected: 'a leader was elected',
  electedAgainstDivergence: 'a leader was elected while another replica had entries that it lacks',
  oldTermOnQuorum: 'a quorum had an entry of an older term that was not committed yet (Figure 8)',
  truncation: 'a replica replaced entries that were not committed',
  committedBeforeOwnSync: 'a leader committed an entry before its own disk had it',
  committedByFollowersAlone:
    'followers had committed further than a leader that had lost its quorum',
  staleLeader: 'two replicas led one partition in different terms at once',
  snapshotInstalled: 'a snapshot was installed',
  snapshotDuringTransfer: 'a snapshot was installed while leadership was being handed over',
  snapshotFromMember: 'a member sent a snapshot for a leader that spared itself',
  transferDone: 'leadership was handed over on request',
  transferAborted: 'a transfer of leadership was given up',
  jointConfiguration: 'a joint configuration was entered',
  jointAtCrash: 'a replica crashed in a joint configuration',
  lostInChange: 'a node stayed down from a moment of a membership change, a split or a merge',
  leaderRemoved: 'a leader was removed from its own partition',
  learnerPromoted: 'a learner became a voter',
  changeForwarded: 'a node that did not lead passed a change of the members on',
  crashBeforeWrite: 'a node crashed before a batch was written',
  crashBeforeSync: 'a node crashed between write and sync',
  crashBeforeAnswer: 'a node crashed after the sync, before it knew',
  unsyncedLost: 'a power loss took writes that were not synced',
  unsyncedKept: 'a power loss left writes that were not synced',
  tornTail: 'a restart found the torn end of a log',
  damageFound: 'a damaged record was found',
  writeFailed: 'a write or a sync failed, and the node stopped',
  diskFull: 'a disk was full, and its node went on when there was room',
  storeReopened: 'a store met the end of its disk in a write, and was opened again',
  openRefused: 'a node did not open because its disk was full',
  diskStall: 'a leader gave its leadership away because of its disk',
  timeCorrected: 'a node moved its time to that of most clocks',
  timerLate: 'a node stood still for longer than its timer',
  wipedRefused: 'a node with an emptied disk was recognised and refused',
  outdatedFailed: 'a node with an older image of its disk was recognised and stopped',
  readmitted: 'a node with an emptied disk was readmitted and votes again',
  messageDuplicated: 'a message arrived twice',
  messageReordered: 'a message overtook an earlier one',
  messageFromThePast: 'a message of a process that was gone arrived',
  unknownOutcome: 'a caller was told that the outcome of its write is unknown',
  unknownTookEffect: 'a write of unknown outcome took effect',
  writeForwarded: 'a follower passed a write on to the leader',
  writeHeld: 'a write waited for room in an overloaded partition',
  writeShed: 'an overloaded partition refused writes',
  lastReleaseStarted: 'a node started with the generation of the last release',
  tooOldStarted: 'a node started with a generation that is too old to take part',
  twinReached: 'an address led to another cluster with the same id',
  readByFollower: 'a follower served a linearizable read',
  leaderForgotten: 'a follower was told to forget its leader',
  clockJumped: 'a wall clock jumped',
  restoredEntries: 'a restart delivered entries again',
  automaticCheckpoint: 'an automatic checkpoint was made',
  compactionHeld: 'a hold kept a part of a log that a checkpoint allowed to compact',
  machineBehind: 'the store of a machine lacked entries that its log knew to be committed',
  machineAhead: 'the store of a machine had entries that its log did not know to be committed',
  storeLost: 'a node lost the store of a machine, and kept its log',
  snapshotAhead: 'a machine gave a state that had more than its log knew to be committed',
  restoreInterrupted: 'a machine began with the store that an interrupted restore had emptied',
  crashInApply: 'a node crashed while a machine applied entries to its store',
  crashInRestore: 'a node crashed while a machine restored a state',
  crashInSnapshot: 'a node crashed while a machine gave its state',
  machineFailed: "a machine's store failed, and the replica stopped",
  logOnlyCompacted: 'a log without a machine was compacted',
  logOnlyHeld: 'a log without a machine was kept for a member that had not stored all of it',
  logOnlySkipped: 'a member of a log without a machine went on behind a checkpoint',
  rotSent: 'a sender found its snapshot to be damaged',
  rotServed: 'a member that was asked for its snapshot found it to be damaged',
  rotRestored: 'a snapshot that was to be restored was damaged, and the node stopped',
  digestGiven: 'a replica gave a digest for a comparison',
  verifiedEqual: 'verify found all replicas equal among faults',
  replicaWoken: 'a sleeping replica woke up',
  crashAsleep: 'a node crashed while replicas of it slept',
} as const;

/** A situation in which Raft systems tend to go wrong. A run counts how often it reaches each. */
export type CoverageState =
  | keyof typeof clusterStates
  | ShortcutState
  | keyof typeof fleetStates
  | keyof typeof standbyStates
  | keyof typeof rangeStates
  | keyof typeof trialStates
  | keyof typeof degradedStates;

/** Interesting states, and what each one is. */
export const coverageStates: Readonly<Record<CoverageState, string>> = {
  ...clusterStates,
  ...shortcutStates,
  ...fleetStates,
  ...standbyStates,
  ...rangeStates,
  ...trialStates,
  ...degradedStates,
};

export type Coverage = Record<CoverageState, number>;

export function newCoverage(): Coverage {
  return Object.fromEntries(Object.keys(coverageStates).map((state) => [state, 0])) as Coverage;
}

/** Adds the counts of one run to those of others. */
export function addCoverage(sum: Coverage, run: Coverage): void {
  for (const state of Object.keys(coverageStates) as CoverageState[]) sum[state] += run[state];
}

/** A table for people. */
export function coverageText(coverage: Coverage, promised: readonly CoverageState[]): string {
  return (Object.entries(coverageStates) as [CoverageState, string][])
    .map(([state, says]) => {
      const mark = promised.includes(state) ? (coverage[state] === 0 ? '!' : '*') : ' ';
      return `${String(coverage[state]).padStart(9)} ${mark} ${state.padEnd(28)} ${says}`;
    })
    .join('\n');
}

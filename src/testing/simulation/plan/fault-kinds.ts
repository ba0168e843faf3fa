// The kinds of faults and changes that a simulated run can have, and which of them cannot be in one
// run.

/**
 * Changes of the cluster's nodes. A run with any of them is called a fleet, and begins with only
 * some of its nodes.
 */
export const fleetFaultKinds = {
  join: 'a node with an empty disk joins, perhaps under the name of a removed one',
  remove: 'a node leaves or is removed, sometimes after its host is gone',
  replace: 'one call removes a voter and gives another node a vote',
  setRole: 'a node becomes a voter, a learner, or a member without replicas',
  setList: 'one call names all nodes that stay, with their roles',
  startRemoved: 'a removed node is started again with its directory',
  loseDisk: 'the disk of a member is emptied, and the member readmitted',
  move: 'one or several nodes restart at other addresses',
  replaceMachine: 'a platform replaces a machine, and the option voters changes the members',
  stayAway: 'a machine is down for about as long as the option voters waits for it',
  disableMachine: 'a machine answers, but its disk is full, or its state machine fails or hangs',
} as const;

export type FleetFaultKind = keyof typeof fleetFaultKinds;

/** Changes of the partitions. In a run with any of them, operations are routed by key. */
export const rangeFaultKinds = {
  splitRange: 'a partition is split',
  mergeRanges: 'two neighbours are merged',
  createOrRemove: 'a partition without keys is created or removed',
  moveReplicas: 'a partition gets other members',
  place: 'a partition or the cluster gets another placement, or the balancer is paused',
  ambush: 'a fault strikes at a chosen moment of a split, a merge or the dropping of a replica',
} as const;

/**
 * Trials: long faults, during which other faults are suppressed, so that progress can be judged.
 */
export const trialKinds = {
  sickNode: 'the disk of a node is full, hangs or is slow, or its state machines stall',
  catchUp: 'a follower with a slow disk comes back among steady writes, and needs a snapshot',
  wrongClock: 'the wall clock of a node is hours ahead or behind for a while, also across restarts',
  slowReadmission: 'partitions change while a member with an emptied disk is readmitted slowly',
  degrade: 'all disks, processes or links become slow, or one lane dies, for the rest of the run',
} as const;

export type TrialKind = keyof typeof trialKinds;

/** All other faults. Each begins at a planned moment, and a lasting one ends by itself. */
export const faultKinds = {
  crash: 'a process is killed, or its host loses power',
  crashInWrite: 'a process dies before a write, between write and sync, or after the sync',
  restart: 'a node is closed in good order and opened again',
  isolate: 'a node is cut off, in one direction or both',
  split: 'the nodes fall into two groups that do not hear each other',
  alternate: 'leaders are cut off in turn: each comes back when the next one has just been elected',
  slowLink: 'links are slow and narrow for a while',
  noise: 'links lose, copy and reorder frames for a while',
  pause: 'a process stands still (SIGSTOP, a blocked event loop)',
  wallJump: 'a wall clock jumps',
  slowDisk: 'syncs take long for a while',
  fullDisk: 'a disk is full for a while, and has room again',
  failedSync: 'a disk fails to sync',
  damage: 'a record on a disk rots while its node is down',
  wipe: 'a disk is emptied while its node is down',
  rollBack: 'the host of a node is restored from an older image',
  transfer: 'leadership is handed over on request',
  forgetLeader: 'a follower is told to forget its leader',
  membership:
    'members of a partition change: learners, promotions, removals, replacements, several at once',
  checkpoint:
    'a partition is checkpointed and its log compacted, sometimes while there is a hold on it',
  crashInMachine: 'a process dies while a state machine applies, restores or gives its state',
  machineFault: "a state machine's own store fails once",
  rot: 'a bit of a stored snapshot flips',
  blackout:
    'all hosts lose power at once when one has been away, and some of the others come back late',
  duel: 'two leaders are cut off in turn, each with entries that nobody else has (Figure 8)',
  comeback:
    'a leader is replaced while it takes writes, finds a snapshot when it is back, and leads again',
  divide: 'most voters are removed, and cut off from the others before they know it',
  lostWord: 'the one message that a leader waits for is lost, and the connection stays',
  stall: 'one state machine does not answer for a while',
  lull: 'all clients pause, so that partitions fall asleep',
  desert:
    'a leader is cut off while it pauses, is suspended or hands over, or while the others restart',
  loseStores: 'a node restarts with its log, but without the stores of its state machines',
} as const;

/** A failure, or a change by an operator, that the simulator can bring about during a run. */
export type FaultKind =
  keyof typeof faultKinds | FleetFaultKind | keyof typeof rangeFaultKinds | TrialKind;

/**
 * Faults that count quorums among the initial nodes, so a run whose nodes change cannot have them.
 */
export const fixedNodeFaults: readonly FaultKind[] = [
  'damage',
  'wipe',
  'rollBack',
  'rot',
  'membership',
  'divide',
];

/** Changes of the nodes that an operator makes. A run with the option `voters` has no operator. */
export const orderedFleetFaults: readonly FaultKind[] = [
  'join',
  'remove',
  'replace',
  'setRole',
  'setList',
  'loseDisk',
  'moveReplicas',
];

/**
 * Faults that lose a node permanently, or assume that nothing else changes the members. A run whose
 * partitions change cannot have them.
 */
export const fixedPartitionFaults: readonly FaultKind[] = ['damage', 'rot', 'membership', 'divide'];

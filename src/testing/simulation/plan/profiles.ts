// The simulator's fault profiles. A profile says which faults a run has, and how often (`weights`);
// `fault-kinds.ts` describes each fault. Every seed switches some of them off, so that one fault
// cannot always hide the effect of another (swarm testing), and draws the strength of the rest.
//
// A profile also lists `promises`: rare situations that its faults are meant to cause, such as a
// torn write (`coverage.ts`). With `--coverage`, a long series of seeds fails if it never reaches
// one of them.

import {
  type CoverageState,
  degradedStates,
  fleetStates,
  rangeStates,
  shortcutStates,
  standbyStates,
  trialStates,
} from './coverage.ts';
import {
  type FaultKind,
  fixedNodeFaults,
  fixedPartitionFaults,
  orderedFleetFaults,
} from './fault-kinds.ts';
import {
  alwaysPromised,
  crashStates,
  impossibleShortcuts,
  restartStates,
  swarmPromises,
} from './promises.ts';

/** Which faults a simulated run has, and how often. */
export interface FaultProfile {
  /** The relative frequency of each kind. A kind that is absent never happens. */
  readonly weights: Readonly<Partial<Record<FaultKind, number>>>;
  /** The percentage of seeds in which a kind is switched off. */
  readonly offPercent: number;
  /** Milliseconds between two faults, on average: drawn from this list for each seed. */
  readonly gapMs: readonly number[];
  /** The most frames per 10,000 that are lost, copied, reordered or delayed between faults. */
  readonly noiseMax: number;
  /** Values of the node options of these names. */
  readonly trailingEntries: readonly number[];
  readonly checkpointEntries: readonly number[];
  /** Bytes by which snapshots are padded. Each seed draws one value. */
  readonly snapshotPadding: readonly number[];
  /** Clocks are 5 % off, the most that leases allow, and each process draws its `tickMs`. */
  readonly hasUnevenClocks?: boolean;
  /** Nodes have different election priorities, and links different delays that last. */
  readonly hasRegions?: boolean;
  /** Callers that do not wait for their answers overload a partition from time to time. */
  readonly hasSpikes?: boolean;
  /** Addresses sometimes lead to a second cluster with the same list of members. */
  readonly hasTwin?: boolean;
  /** Each start of a node has the generation of this release, the last one, or an older one. */
  readonly hasReleases?: boolean;
  /** The keys are divided between two named machines. Needs faults that change partitions. */
  readonly hasNames?: boolean;
  /**
   * Three quarters of the nodes form the cluster, and it has a replication factor from the start.
   * Needs faults that change the nodes and the placements.
   */
  readonly startsLarge?: boolean;
  /** States that a long run of this profile must reach. */
  readonly promises: readonly CoverageState[];
}

const commonWeights: Readonly<Partial<Record<FaultKind, number>>> = {
  crash: 10,
  crashInWrite: 10,
  restart: 3,
  isolate: 10,
  split: 6,
  alternate: 8,
  slowLink: 4,
  noise: 6,
  pause: 6,
  wallJump: 3,
  slowDisk: 4,
  fullDisk: 2,
  failedSync: 2,
  damage: 1,
  wipe: 1,
  transfer: 8,
  forgetLeader: 4,
  membership: 10,
  checkpoint: 10,
  crashInMachine: 6,
  machineFault: 3,
  rot: 2,
  blackout: 3,
};

const fleetWeights = {
  join: 24,
  remove: 8,
  replace: 6,
  setRole: 8,
  setList: 4,
  startRemoved: 4,
  loseDisk: 8,
  move: 5,
  crash: 6,
  crashInWrite: 6,
  restart: 2,
  blackout: 2,
  isolate: 6,
  split: 5,
  noise: 2,
  slowLink: 2,
  pause: 3,
  wallJump: 1,
  slowDisk: 2,
  fullDisk: 1,
  failedSync: 1,
  transfer: 3,
  checkpoint: 5,
} as const;

/** Faults that wait for their moment, which does not come among too many other faults. */
const timedFaultWeights = { duel: 10, comeback: 10, divide: 5, lostWord: 10 } as const;

function profile(parts: Partial<FaultProfile> & Pick<FaultProfile, 'weights'>): FaultProfile {
  return {
    offPercent: 30,
    gapMs: [200, 500, 1_500],
    noiseMax: 200,
    trailingEntries: [0, 20, 4_096],
    checkpointEntries: [0, 20, 200, 250_000],
    snapshotPadding: [0],
    ...parts,
    promises: [...alwaysPromised, ...(parts.promises ?? [])],
  };
}

/** The name of a `FaultProfile` that comes with the simulator. */
export type ProfileName =
  | 'quick'
  | 'swarm'
  | 'disk'
  | 'membership'
  | 'snapshots'
  | 'shortcuts'
  | 'pauses'
  | 'moments'
  | 'images'
  | 'fleet'
  | 'ranges'
  | 'stores'
  | 'elastic'
  | 'named'
  | 'dozens'
  | 'standbys'
  | 'everything'
  | 'degraded'
  | 'idle'
  | 'leases'
  | 'regions'
  | 'spikes'
  | 'twins'
  | 'releases'
  | 'long'
  | 'calm';

export const profiles: Readonly<Record<ProfileName, FaultProfile>> = {
  /** To run after every code change: all common faults, at a high rate. */
  quick: profile({ weights: commonWeights, gapMs: [100, 300], promises: swarmPromises }),
  /** Faults of the network, and those of the next four profiles; each seed omits some. */
  swarm: profile({ weights: commonWeights, promises: swarmPromises }),
  /** Crashes around writes and syncs, torn ends, bit rot, and slow, full or failing disks. */
  disk: profile({
    weights: {
      crash: 10,
      crashInWrite: 20,
      slowDisk: 10,
      fullDisk: 5,
      failedSync: 5,
      damage: 3,
      wipe: 2,
      isolate: 3,
      checkpoint: 5,
      crashInMachine: 10,
      machineFault: 5,
      rot: 3,
      blackout: 4,
    },
    noiseMax: 20,
    promises: [
      ...crashStates,
      'damageFound',
      'diskFull',
      'storeReopened',
      'openRefused',
      'diskStall',
      'wipedRefused',
      ...restartStates,
      'crashInApply',
      'rotRestored',
    ],
  }),
  /** Learners, promotions, removals and replacements, several at once. */
  membership: profile({
    weights: {
      membership: 30,
      alternate: 4,
      crash: 6,
      isolate: 8,
      split: 4,
      transfer: 6,
      checkpoint: 5,
      noise: 3,
      crashInWrite: 4,
      forgetLeader: 3,
      wipe: 3,
    },
    promises: [
      'jointConfiguration',
      'jointAtCrash',
      'leaderRemoved',
      'learnerPromoted',
      'changeForwarded',
      'wipedRefused',
      'readmitted',
    ],
  }),
  /** Constant checkpoints and compaction, and damaged snapshots. */
  snapshots: profile({
    weights: {
      checkpoint: 25,
      alternate: 4,
      isolate: 10,
      crash: 8,
      crashInWrite: 6,
      transfer: 6,
      membership: 5,
      noise: 5,
      slowLink: 4,
      pause: 4,
      crashInMachine: 8,
      machineFault: 4,
      rot: 8,
      blackout: 6,
    },
    trailingEntries: [0, 0, 3],
    checkpointEntries: [0, 5, 30],
    snapshotPadding: [0, 400_000],
    promises: [
      'snapshotInstalled',
      'snapshotFromMember',
      'snapshotDuringTransfer',
      ...restartStates,
      'automaticCheckpoint',
      'compactionHeld',
      'snapshotAhead',
      'restoreInterrupted',
      'logOnlyCompacted',
      'logOnlyHeld',
      'logOnlySkipped',
      'rotSent',
      'rotServed',
      'rotRestored',
    ],
  }),
  /** Busy leaders during membership changes, snapshots and transfers. */
  shortcuts: profile({
    weights: { membership: 30, transfer: 12, isolate: 6, crash: 2, slowDisk: 12, slowLink: 3 },
    offPercent: 15,
    gapMs: [80, 200],
    noiseMax: 20,
    trailingEntries: [0],
    checkpointEntries: [20, 60],
    promises: (Object.keys(shortcutStates) as CoverageState[]).filter(
      (state) => !impossibleShortcuts.includes(state),
    ),
  }),
  /** Paused processes, clocks that jump, and slow connections. */
  pauses: profile({
    weights: {
      pause: 20,
      alternate: 4,
      wallJump: 8,
      slowDisk: 6,
      slowLink: 6,
      isolate: 5,
      transfer: 6,
      forgetLeader: 4,
      crash: 3,
    },
    promises: ['timerLate', 'staleLeader', 'clockJumped', 'diskStall'],
  }),
  /** Few faults, each at the moment at which it does most harm. */
  moments: profile({
    weights: { ...timedFaultWeights, crash: 2, membership: 2, checkpoint: 2 },
    offPercent: 20,
    gapMs: [1_000, 2_000, 4_000],
    noiseMax: 0,
    trailingEntries: [0, 0, 3],
    checkpointEntries: [0, 0, 30],
    promises: [
      'oldTermOnQuorum',
      'truncation',
      'electedAgainstDivergence',
      'snapshotInstalled',
      'transferDone',
      'transferAborted',
    ],
  }),
  /**
   * The disks of nodes are restored from older images. A restored node cannot tell that by itself,
   * but its peers know of a later start of it. That must be the first thing that it hears from
   * them, so connections lose no frames here, as with TCP.
   */
  images: profile({
    weights: {
      rollBack: 20,
      crash: 6,
      crashInWrite: 6,
      restart: 3,
      pause: 3,
      slowDisk: 3,
      transfer: 6,
      checkpoint: 6,
    },
    noiseMax: 0,
    promises: ['outdatedFailed', 'wipedRefused', 'readmitted'],
  }),
  /** Nodes join, leave and move, among crashes and failures of the network. */
  fleet: profile({
    weights: fleetWeights,
    offPercent: 15,
    gapMs: [100, 300, 800],
    promises: [
      'snapshotInstalled',
      'jointAtCrash',
      'learnerPromoted',
      'readmitted',
      ...(Object.keys(fleetStates) as CoverageState[]),
    ],
  }),
  /** Partitions are created, split, merged, moved and removed, among faults of all kinds. */
  ranges: profile({
    weights: {
      ...commonWeights,
      ...Object.fromEntries(fixedPartitionFaults.map((kind) => [kind, 0])),
      wipe: 8,
      lull: 4,
      stall: 40,
      splitRange: 70,
      mergeRanges: 70,
      createOrRemove: 15,
      moveReplicas: 50,
      place: 20,
      ambush: 90,
    },
    gapMs: [50, 120, 300],
    trailingEntries: [0, 3, 4_096],
    checkpointEntries: [0, 5, 30, 250_000],
    promises: [
      ...(Object.keys(rangeStates) as CoverageState[]),
      'readmitted',
      'machineAhead',
      'machineBehind',
    ],
  }),
  /** Machines lose their own stores while members change and partitions split and merge. */
  stores: profile({
    weights: {
      loseStores: 30,
      splitRange: 20,
      mergeRanges: 25,
      moveReplicas: 20,
      checkpoint: 20,
      stall: 5,
      crash: 3,
      transfer: 3,
    },
    offPercent: 10,
    gapMs: [120, 300],
    trailingEntries: [0],
    checkpointEntries: [5, 30],
    promises: ['storeLost', 'splitDone', 'mergeDone'],
  }),
  /** The nodes and the partitions change at the same time. */
  elastic: profile({
    weights: {
      ...fleetWeights,
      splitRange: 30,
      mergeRanges: 25,
      createOrRemove: 10,
      place: 10,
      ambush: 20,
      stall: 10,
    },
    offPercent: 15,
    gapMs: [80, 200, 400],
    promises: [
      'joinedAsVoter',
      'nodeRemoved',
      'splitDone',
      'mergeDone',
      'partitionCreated',
      'replicaBalanced',
      'replicaReleased',
    ],
  }),
  /**
   * As `elastic`, with two named state machines, whose partitions are created while faults occur.
   */
  named: profile({
    weights: {
      ...fleetWeights,
      splitRange: 40,
      mergeRanges: 40,
      createOrRemove: 5,
      place: 10,
      ambush: 40,
      stall: 15,
    },
    offPercent: 15,
    gapMs: [80, 200, 400],
    hasNames: true,
    promises: ['joinedAsVoter', 'splitDone', 'mergeDone', 'replicaBalanced', 'splitAtRestart'],
  }),
  /**
   * For two dozen nodes, most of which lack a replica of any given partition: faults of all kinds,
   * while nodes and partitions change and the balancer makes many moves at once.
   */
  dozens: profile({
    weights: {
      ...commonWeights,
      ...fleetWeights,
      ...Object.fromEntries(fixedNodeFaults.map((kind) => [kind, 0])),
      setList: 1,
      splitRange: 15,
      mergeRanges: 10,
      createOrRemove: 5,
      place: 10,
      ambush: 10,
      stall: 5,
      lull: 2,
      duel: 3,
      comeback: 3,
      lostWord: 3,
      desert: 3,
    },
    offPercent: 15,
    gapMs: [200, 400, 800],
    noiseMax: 50,
    startsLarge: true,
    promises: [
      'joinedAsVoter',
      'nodeRemoved',
      'readmitted',
      'splitDone',
      'mergeDone',
      'replicaBalanced',
      'replicaReleased',
      'snapshotInstalled',
    ],
  }),
  /** A platform replaces machines, and only the option `voters` changes the members. */
  standbys: profile({
    weights: {
      ...fleetWeights,
      ...Object.fromEntries(orderedFleetFaults.map((kind) => [kind, 0])),
      move: 0,
      restart: 8,
      replaceMachine: 30,
      stayAway: 4,
      disableMachine: 12,
      splitRange: 3,
      mergeRanges: 2,
      place: 3,
    },
    offPercent: 10,
    gapMs: [200, 500, 1_000],
    noiseMax: 50,
    promises: [
      ...(Object.keys(standbyStates) as CoverageState[]),
      'removedWhileDown',
      'nameJoinedAgain',
    ],
  }),
  /** As `elastic`, and with trials: long faults under which progress is checked. */
  everything: profile({
    weights: {
      ...fleetWeights,
      // Several wrong clocks at a time could outvote the right ones.
      wallJump: 0,
      splitRange: 20,
      mergeRanges: 20,
      createOrRemove: 5,
      place: 8,
      ambush: 12,
      stall: 6,
      crashInMachine: 2,
      sickNode: 6,
      catchUp: 3,
      wrongClock: 4,
      slowReadmission: 5,
    },
    offPercent: 15,
    gapMs: [150, 300, 600],
    noiseMax: 50,
    trailingEntries: [0, 3, 20, 4_096],
    checkpointEntries: [10, 30, 60, 250_000],
    promises: [
      ...(Object.keys(trialStates) as CoverageState[]),
      'joinedAsVoter',
      'nodeRemoved',
      'readmitted',
      'splitDone',
      'mergeDone',
      'replicaBalanced',
    ],
  }),
  /** After a few transient faults comes one that never heals. Writes must still succeed. */
  degraded: profile({
    weights: { crash: 2, isolate: 2, pause: 1, transfer: 2, checkpoint: 2, lull: 1, degrade: 4 },
    offPercent: 0,
    promises: Object.keys(degradedStates) as CoverageState[],
  }),
  /** Clients often pause, so that faults hit partitions that sleep, fall asleep or wake up. */
  idle: profile({
    weights: { ...commonWeights, lull: 40 },
    gapMs: [150, 400, 1_000],
    promises: ['replicaWoken', 'crashAsleep'],
  }),
  /**
   * For leader leases: replaced leaders, suspended hosts, and clocks that are 5 % off. Wall clocks
   * do not jump here, because a clock that is set back could hide a suspension.
   */
  leases: profile({
    weights: {
      desert: 30,
      pause: 4,
      isolate: 4,
      slowLink: 6,
      noise: 3,
      crash: 2,
      restart: 2,
      transfer: 3,
      forgetLeader: 4,
      membership: 4,
      stall: 3,
    },
    offPercent: 10,
    gapMs: [500, 1_000],
    hasUnevenClocks: true,
  }),
  /** Unequal links and election priorities. The voters stay, so that some of them campaign. */
  regions: profile({
    weights: { ...commonWeights, membership: 0, damage: 0, wipe: 0, rot: 0, restart: 10, lull: 5 },
    hasRegions: true,
    promises: ['transferDone', 'truncation', 'snapshotInstalled'],
  }),
  /** More writes than a partition can take, among slow disks, failovers, splits and merges. */
  spikes: profile({
    weights: {
      ...commonWeights,
      ...Object.fromEntries(fixedPartitionFaults.map((kind) => [kind, 0])),
      slowDisk: 20,
      slowLink: 10,
      stall: 10,
      splitRange: 10,
      mergeRanges: 10,
      moveReplicas: 5,
    },
    hasSpikes: true,
    promises: ['writeHeld', 'writeShed', 'splitDone'],
  }),
  /** The common faults, beside a second cluster with the same id. */
  twins: profile({ weights: commonWeights, hasTwin: true, promises: ['twinReached'] }),
  /** The common faults in a cluster whose nodes are upgraded and downgraded at their restarts. */
  releases: profile({
    weights: commonWeights,
    hasReleases: true,
    promises: ['lastReleaseStarted', 'tooOldStarted'],
  }),
  /** All faults except older images and changes of the nodes or partitions. */
  long: profile({
    weights: { ...commonWeights, ...timedFaultWeights },
    trailingEntries: [0, 3, 20, 4_096],
    snapshotPadding: [0, 0, 300_000],
    promises: [
      ...swarmPromises,
      'committedByFollowersAlone',
      'snapshotDuringTransfer',
      'jointAtCrash',
      'damageFound',
      'diskStall',
      'wipedRefused',
      'readmitted',
    ],
  }),
  /** No faults at all. */
  calm: profile({ weights: {}, noiseMax: 0 }),
};

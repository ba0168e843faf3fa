// The replicas of a node: its partitions, and what each part of this layer keeps for all of them.

import type { BuildCommand } from '../../../cluster/builds.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId, StoredPartition, Wal } from '../../../ports/wal.ts';
import type { TraceEvent } from '../../../raft/trace.ts';
import type { Entry } from '../../../raft/types.ts';
import type { Peers } from '../../peers/index.ts';
import type { Shared, WaitLimits } from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import type { AppendPause } from './appending.ts';
import { type Comparisons, newComparisons } from './divergence.ts';
import { type Edits, newEdits } from './edits.ts';
import { newOwnStalls, type OwnStalls } from './elections.ts';
import { type IdleSnapshots, newIdleSnapshots } from './idle-snapshots.ts';
import { type NodeLag, newNodeLag } from './lag.ts';
import type { LastResort, LeaderLog, LeaderSurveys, RefusedVotes, Stall } from './leadership.ts';
import type { VoterCheck } from './membership.ts';
import { type MemoryWatch, newMemoryWatch } from './memory.ts';
import type { NamedLogWork } from './named-logs.ts';
import { type NodeOutcomes, newNodeOutcomes } from './outcomes.ts';
import type { Partition } from './partition.ts';
import { type Answers, newAnswers } from './proposals.ts';
import { type NodeRanges, newNodeRanges } from './ranges.ts';
import type { LeasePromises } from './reads.ts';
import { newReplayCheck, type ReplayCheck } from './replay-check.ts';
import type { Batches } from './sending/batching.ts';
import { newPacing, type Pacing } from './sending/pacing.ts';
import { newServiceSteps, type ServiceSteps } from './services/steps.ts';
import { newSessionWork, type SessionWork } from './sessions.ts';
import { type Shortcut, type Thresholds, usualThresholds } from './shortcuts.ts';
import { newSkips, type Skips } from './skips.ts';
import type { NodeQuiet } from './sleep.ts';
import {
  type CheckpointSchedule,
  type NodeSnapshots,
  newCheckpointSchedule,
  newNodeSnapshots,
} from './transfers.ts';
import { newTurns, type Turns } from './turns.ts';
import { newStorageWriter, type StorageRequest, type StorageWriter } from './writer.ts';

/** All that the replicas ask of the layers above them. */
export interface ReplicaOwner {
  /** Creates the state machine of a partition, if it has one. @throws INVALID_OPTION */
  readonly machineFor: (partitionId: PartitionId) => StateMachine | undefined;
  /** A peer lacks entries that it has acknowledged. */
  readonly onLostLog: (peer: NodeId) => void;
  readonly trace: CoreTrace | undefined;
  /**
   * Applies an entry that changes the cluster's membership or partition map. @returns its result
   * for the proposer
   */
  readonly applySystemEntry: (partition: Partition, entry: Entry, type: string) => unknown;
  /**
   * The main loop begins the turn that `scheduleOwnersTurn` asked for, and takes the proposals that
   * are submitted now.
   */
  readonly onTurn: () => void;
  /** The first entry of a leader was applied. */
  readonly onTermBegun: (partition: Partition) => void;
  /** A leader has applied entries of a service that has a name, and so may send messages. */
  readonly onServiceApplied: (partition: Partition) => void;
  /** The replica of partition 0 lags, so that this node's map may be old. */
  readonly onSystemLagging: () => void;
  /** Commits a change of the map's builds, and resolves when this node's map shows it. */
  readonly changeBuilds: (command: BuildCommand, limits: WaitLimits) => Promise<void>;
  /** Resolves when this node's map has every change that was committed before. */
  readonly refreshMap: (limits: WaitLimits) => Promise<void>;
  /** The last moment to take a hold on entries that may be compacted. */
  readonly beforeCompaction: (partition: Partition) => void;
  /** The version of a service's state has become known, or has changed. */
  readonly onVersion: (partition: Partition) => void;
  /** The timer has stopped visiting the partition. */
  readonly onUnwatched: (partition: Partition) => void;
}

/**
 * The calls that go upwards within this layer. `build-layers.ts` connects them to their functions.
 */
export interface Loop {
  /** Opens a partition with its state machine while the node runs. */
  readonly openPartition: (stored: StoredPartition) => Partition;
  /** Runs a turn now. */
  readonly runTurn: (replicas: Replicas) => void;
  /** Continues what has waited for a storage request. */
  readonly handleDurable: (replicas: Replicas, request: StorageRequest) => void;
  /** `stopPartition` of `failure.ts`, for the parts below that file. */
  readonly stopPartition: (partition: Partition, cause: unknown) => void;
}

/** @owner replica/crash-reports */
interface CrashReports {
  /** The files written since the start. */
  count: number;
}

/** @owner replica/machine-store */
interface Stores {
  /** The partitions that have a `trouble`. */
  readonly troubledPartitions: Set<Partition>;
  /** How often each of them has offered its present leadership. */
  readonly transferCounts: Map<Partition, number>;
  /** Set while the node starts. */
  failStart: ((error: Error) => void) | undefined;
  /** While the node starts: those that have their bases, and may replay in the background. */
  readonly replayingPartitions: Set<Partition>;
}

export interface Replicas extends Shared {
  readonly peers: Peers;
  readonly owner: ReplicaOwner;
  readonly loop: Loop;
  readonly wal: Wal;
  /**
   * The partitions of the map, with or without a replica here, and those that a local log has
   * already created or still needs.
   * @owner replica/replicas
   */
  readonly partitions: Map<PartitionId, Partition>;
  /** Only the simulator replaces these two. */
  readonly thresholds: Thresholds;
  readonly onShortcut: ((shortcut: Shortcut, partitionId: PartitionId) => void) | undefined;
  /** The work that the main loop and the tick timer have to do. */
  readonly turns: Turns;
  /** Partitions that wait for their turn to campaign, each once. @owner replica/elections */
  readonly campaigners: Partition[];
  /** The node-to-node heartbeats that let idle partitions sleep. */
  readonly quiescence: NodeQuiet;
  /** The commit indexes that busy leaders have not yet sent to their followers. */
  readonly pacing: Pacing<Partition>;
  /** The busy leaders that hold appends back from followers outside their quorum. */
  readonly batches: Batches<Partition>;
  /** A short stop of all appends, which helps a backup to find a consistent cut. */
  readonly appendPause: AppendPause<Partition>;
  /** Answers to applied writes, which are held back and released in batches. */
  readonly heldAnswers: Answers;
  readonly writer: StorageWriter;
  readonly snapshots: NodeSnapshots;
  readonly checkpoints: CheckpointSchedule;
  readonly namedLogs: NamedLogWork<Partition>;
  readonly ranges: NodeRanges<Partition>;
  readonly sessionWork: SessionWork;
  readonly serviceSteps: ServiceSteps<Partition>;
  /** This node's promises to help elect nobody while a leader's lease runs. */
  readonly promises: LeasePromises;
  readonly comparisons: Comparisons;
  /** The hashed outcomes of commands, which peers compare to detect divergence. */
  readonly outcomes: NodeOutcomes<Partition>;
  readonly replayCheck: ReplayCheck;
  readonly idleSnapshots: IdleSnapshots<Partition>;
  readonly memoryWatch: MemoryWatch;
  readonly lag: NodeLag;
  /** When the node next looks for partitions with two voters. */
  readonly voterCheck: VoterCheck;
  /** How often each event was logged in this election timeout. @owner replica/mass-events */
  readonly massEvents: Map<string, number>;
  /** @owner replica/mass-events */
  readonly leaderLog: LeaderLog;
  /** What the node knows while a partition that it leads waits too long for a sync or a commit. */
  readonly stall: Stall<Partition>;
  /** @owner replica/leadership */
  readonly refusedVotes: Map<Partition, RefusedVotes>;
  /** @owner replica/lag */
  readonly lastResorts: Map<Partition, LastResort>;
  readonly leaderSurveys: LeaderSurveys;
  /** The recent stalls of this node's disk and event loop, which lengthen its election timeouts. */
  readonly ownStalls: OwnStalls;
  readonly crashReports: CrashReports;
  readonly stores: Stores;
  /** The entries at which replicas have failed, and those that an operator skips. */
  readonly skips: Skips;
  readonly images: Images;
  readonly edits: Edits;
}

export function newReplicas(
  shared: Shared,
  dependencies: Pick<Replicas, 'peers' | 'owner' | 'loop' | 'wal' | 'promises'>,
  spaces: Map<PartitionId, number> = new Map(),
): Replicas {
  return {
    ...shared,
    ...dependencies,
    partitions: new Map(),
    thresholds: usualThresholds,
    onShortcut: undefined,
    turns: newTurns(shared.settings.clock),
    campaigners: [],
    quiescence: { pulseExchanges: new Map() },
    pacing: newPacing(),
    batches: { holdingPartitions: new Set(), timer: undefined },
    appendPause: { timer: undefined, waitingPartitions: new Set() },
    heldAnswers: newAnswers(),
    writer: newStorageWriter(),
    snapshots: newNodeSnapshots(nowMs(shared)),
    checkpoints: newCheckpointSchedule(),
    namedLogs: { wantingBase: new Set(), storingCount: 0, isConfirming: false },
    ranges: newNodeRanges(spaces),
    sessionWork: newSessionWork(),
    serviceSteps: newServiceSteps(),
    comparisons: newComparisons(),
    outcomes: newNodeOutcomes(),
    replayCheck: newReplayCheck(),
    idleSnapshots: newIdleSnapshots(),
    memoryWatch: newMemoryWatch(),
    lag: newNodeLag(),
    voterCheck: { dueTick: 0, hasWarned: false },
    massEvents: new Map(),
    leaderLog: { hasLine: false, omittedCount: 0, untold: new Map() },
    stall: { conditions: new Map(), unreachedPeers: undefined, transferCounts: new Map() },
    refusedVotes: new Map(),
    lastResorts: new Map(),
    leaderSurveys: { newest: undefined, pending: new Map() },
    ownStalls: newOwnStalls(),
    crashReports: { count: 0 },
    skips: newSkips(shared.settings.clock.wallMs()),
    edits: newEdits(),
    images: {
      own: '',
      known: [],
      absentNames: [],
      namesWithoutData: undefined,
      ofPeers: new Map(),
      askTick: 0,
    },
    stores: {
      troubledPartitions: new Set(),
      transferCounts: new Map(),
      failStart: undefined,
      replayingPartitions: new Set(),
    },
  };
}

/** Receives the trace events of the cores. */
export type CoreTrace = (partitionId: PartitionId, event: TraceEvent) => void;

/** Tells a rollback from a release that has lost a machine. @owner replica/images.ts */
interface Images {
  /** A hash of the names and the code of this node's machines. */
  own: string;
  /** Those that the cluster has run, the latest last. */
  known: readonly string[];
  /**
   * The machines that this disk has lacked ever since its first map with machines. Until the start
   * after that map it is undefined, which stands for all that the node lacks.
   */
  namesWithoutData: readonly string[] | undefined;
  /** The machines that this node is meant to lack, whatever its image. */
  absentNames: readonly string[];
  /** The machines that each peer was meant to lack when it was last asked. */
  ofPeers: ReadonlyMap<string, readonly string[]>;
  /** When the peers may be asked again. */
  askTick: number;
}

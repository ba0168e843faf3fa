// The state of a node: its adapters, its partitions, and what each component keeps for the whole node. The other files of
// this folder hold functions over it; `opening.ts` builds it, and `node.ts` is its public interface.

import { must } from '../base/assert.ts';
import type { KommanderError } from '../base/errors.ts';
import type { Random } from '../base/random.ts';
import { unknownPartition } from '../cluster/map-commands.ts';
import { isRetired, type PartitionMap } from '../cluster/partition-map.ts';
import { isFormerOf, isJoining, isRemoved, memberNamed, type Roster } from '../cluster/roster.ts';
import type { SystemState } from '../cluster/system-state.ts';
import type { HybridClock, Timer, Timestamp } from '../ports/clock.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import type { Observer } from '../ports/observer.ts';
import type {
  Endpoint,
  MemberAddress,
  MemberStart,
  NodeId,
  Transport,
} from '../ports/transport.ts';
import type { PartitionId, StoredPartition, Wal } from '../ports/wal.ts';
import { type ReplicaId, Role } from '../raft/types.ts';
import type { BalanceWork } from './control/state/balance.ts';
import type { MapWork } from './control/state/map.ts';
import type { RosterWork } from './control/state/roster.ts';
import type { Outbox } from './peers/outbox.ts';
import type { PeerCalls } from './peers/pending-calls.ts';
import type { Releases } from './peers/releases.ts';
import type { Comparisons } from './replica/state/comparison.ts';
import type { NodeLag } from './replica/state/lag.ts';
import type { VoterCheck } from './replica/state/leadership.ts';
import type { LedgerWork } from './replica/state/ledger.ts';
import type { MemoryWatch } from './replica/state/memory.ts';
import type { Pacing } from './replica/state/pacing.ts';
import type { Partition } from './replica/state/partition.ts';
import type { Link } from './replica/state/quiet.ts';
import type { LeasePromises } from './replica/state/reads.ts';
import type { CheckpointSchedule, NodeSnapshots } from './replica/state/transfers.ts';
import type { Worklist } from './replica/state/worklist.ts';
import type { StorageWriter } from './replica/state/writer.ts';
import type { Backups } from './services/state/backup.ts';
import type { History } from './services/state/diagnosis.ts';
import type { EventHub } from './shared/events.ts';
import type { Genesis } from './shared/formats/genesis-record.ts';
import type { NodeSettings } from './shared/options.ts';
import type { Meters, Telemetry } from './shared/telemetry/state.ts';
import type { Timekeeping } from './shared/time/state.ts';

export type NodeState = 'forming' | 'refused' | 'running' | 'closing' | 'closed' | 'failed';

/**
 * Functions of the main loop that the components call. They get them through the host, so that none of them imports
 * the loop.
 */
export interface Loop {
  /** Runs a turn now. */
  readonly runTurn: () => void;
  /** Opens a partition while the node runs. */
  readonly addPartition: (stored: StoredPartition) => Partition;
  /** Stops a replica, because an invariant is broken or its state machine failed. */
  readonly stopPartition: (partition: Partition, cause: unknown) => void;
  /** Stops the node: all callers are answered, and other nodes take over. */
  readonly failNode: (error: KommanderError) => void;
  /** The cluster knows this node by another data directory: all callers are answered, and it waits to be readmitted. */
  readonly refuseNode: (error: KommanderError) => void;
}

export interface Host {
  readonly settings: NodeSettings;
  /** That of `time`. */
  readonly hybridClock: HybridClock;
  readonly time: Timekeeping;
  readonly random: Random;
  readonly wal: Wal;
  readonly transport: Transport;
  readonly discovery: Discovery;
  readonly observe: Observer;
  /** How often each was logged in this election timeout (`mass-events.ts`). */
  readonly massEvents: Map<string, number>;
  /** The unknown options of writes that were logged (`unknown-options.ts`). */
  readonly warnedOptions: Set<string>;
  readonly events: EventHub;
  readonly meters: Meters;
  readonly telemetry: Telemetry;
  readonly genesis: Genesis;
  readonly incarnation: number;
  /** Drawn anew at every start. It distinguishes two processes that use copies of one directory. */
  readonly startId: string;
  /** The current replica id of each node, the same in every partition. A readmission changes it (`admissions.ts`). */
  readonly replicaIds: Map<NodeId, ReplicaId>;
  readonly nodeIds: Map<ReplicaId, NodeId>;
  /** Those of `map`, with or without a replica; also those that a log here is ahead with, or still needs. */
  readonly partitions: Map<PartitionId, Partition>;
  /** Roster and partition map: the genesis record until partition 0 has applied its replicated copy. */
  system: SystemState;
  isSystemKnown: boolean;
  /** The newest committed roster that this node knows. Invariant: its version is at least that of `system`. */
  roster: Roster;
  readonly rosterWork: RosterWork;
  readonly voterCheck: VoterCheck;
  /** The newest committed partition map that this node knows. Invariant: its version is at least that in `system`. */
  map: PartitionMap;
  readonly mapWork: MapWork;
  readonly balance: BalanceWork;
  readonly history: History;
  readonly peerCalls: PeerCalls;
  readonly ledgerWork: LedgerWork;
  readonly releases: Releases;
  readonly promises: LeasePromises;
  state: NodeState;
  /** Set near the end of closing: state machines get no more entries. */
  isDrained: boolean;
  /** The node is starting, and applies what its store has. It has no timer and no peers yet. */
  isReplaying: boolean;
  /** The reason for the states `refused` and `failed`. */
  failure: KommanderError | undefined;
  endpoint: Endpoint;
  readonly reachable: Set<NodeId>;
  /** The last known addresses of peers (`endpoints.ts`). */
  readonly endpoints: Map<NodeId, Endpoint>;
  /** The last report of discovery. */
  discovered: readonly DiscoveredNode[];
  /** The addresses that peers announced about themselves. */
  readonly addresses: Map<NodeId, MemberAddress>;
  /** This start, and those before it with this directory. */
  ownStart: MemberStart;
  /** The last known starts of peers (`starts.ts`). */
  readonly starts: Map<NodeId, MemberStart>;

  readonly loop: Loop;
  /** Partitions whose core may have work to hand out in the next turn. */
  readonly dirty: Worklist;
  /** Partitions that have committed entries to apply. */
  readonly toApply: Worklist;
  /** The entries of those partitions, and the turns for which they have waited. */
  readonly backlog: { entryCount: number; turnCount: number };
  /** Partitions that the timer visits. The others have no callers, and sleep, wait to campaign, have stopped or have no replica. */
  readonly watched: Set<Partition>;
  /** Partitions that wait for their turn to campaign (`loop/campaigns.ts`), each at most once. */
  readonly campaigners: Partition[];
  /** By the peer's current replica id. */
  readonly links: Map<ReplicaId, Link>;
  isTurnScheduled: boolean;
  turnCount: number;
  readonly pacing: Pacing<Partition>;
  readonly outbox: Outbox;
  readonly writer: StorageWriter;
  readonly snapshots: NodeSnapshots;
  readonly backups: Backups;
  readonly checkpoints: CheckpointSchedule;
  readonly comparisons: Comparisons;
  readonly memory: MemoryWatch;
  readonly lag: NodeLag;

  /** A mark above all of earlier starts (`timekeeping/marks.ts`). */
  readonly startedAt: Timestamp;
  /** Starts at `startedAt`, so that the numbers of earlier starts are not used again. */
  nextRequestId: number;
  tickCount: number;
  /** Crash reports written since the start. */
  crashReportCount: number;
  /** When the running timer is due, on the monotonic clock. */
  timerDueMs: number;
  timerLatenessMsMax: number;
  stopTimer: () => void;
  /** Keeps the process alive until it is cancelled. */
  readonly processHold: Timer | undefined;
  /** The running or finished `close`. */
  closing: Promise<void> | undefined;
}

export function ownReplicaId(host: Host): ReplicaId {
  return must(host.replicaIds.get(host.settings.nodeId), 'a node is a member of its own cluster');
}

/** Whether this node has joined the cluster and does not have all its replicas yet. */
export function isGettingReplicas({ roster, settings }: Host): boolean {
  return isJoining(memberNamed(roster, settings.nodeId));
}

/** The nodes that have these replica ids, sorted. Ids from before a readmission belong to the same node. */
export function nodesOf(host: Host, replicas: readonly ReplicaId[]): NodeId[] {
  const isOf = (present: ReplicaId, replica: ReplicaId): boolean =>
    replica === present || (isFormerOf(present, replica) && !isRemoved(host.roster, replica));
  return [...host.replicaIds]
    .filter(([, present]) => replicas.some((replica) => isOf(present, replica)))
    .map(([nodeId]) => nodeId)
    .sort();
}

/** Whether this node leads the partition, as far as it knows. A stopped replica leads nothing. */
export function isLeading(host: Host, partition: Partition): boolean {
  return partition.raft.role === Role.leader && isTakingPart(host, partition);
}

/** The partition's leader, as far as this node knows. A stopped replica knows none. */
export function leaderNode(host: Host, partition: Partition): NodeId | undefined {
  const { leader } = partition.raft;
  if (!isTakingPart(host, partition)) return undefined;
  return leader === undefined ? undefined : host.nodeIds.get(leader);
}

/** Whether the replica leads, or has heard from its leader within an election timeout. */
export function hearsLeader(host: Host, { raft }: Pick<Partition, 'raft'>): boolean {
  return raft.leader !== undefined && raft.electionElapsed < host.settings.electionTicks;
}

function isTakingPart(host: Host, partition: Partition): boolean {
  if (partition.stopped !== undefined) return false;
  return host.state === 'running' || host.state === 'closing';
}

/** @throws UNKNOWN_PARTITION */
export function partitionOf(host: Host, partitionId: PartitionId): Partition {
  const partition = host.partitions.get(partitionId);
  if (partition !== undefined && !isRetired(host.map, partitionId)) return partition;
  throw unknownPartition(host.map, partitionId);
}

export const uncrowdedPartitionsMax = 256;

/** Whether the node has so many partitions that each must save memory, heartbeats and lines of the log. */
export function isCrowded(host: Host): boolean {
  return host.partitions.size > uncrowdedPartitionsMax;
}

export function nowMs(host: Host): number {
  return host.settings.clock.monotonicMs();
}

/** Election timeouts before a failed snapshot or checkpoint is tried again. */
const retryElectionTimeouts = 10;

/** When a snapshot or checkpoint that failed now may be tried again, on the monotonic clock. */
export function retryAtMs(host: Host): number {
  const { tickMs, electionTicks } = host.settings;
  return nowMs(host) + retryElectionTimeouts * tickMs * electionTicks;
}

// `kommander explain` collects reports from the nodes (the `Facts`), and runs rules on them
// (`*-rules.ts`). A rule is a pure function that returns findings: problems, each with its evidence
// and the next step. This file declares the facts, and has helpers that several rules share.

import { thresholds } from '../../../base/thresholds.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { CertificateProblem, CertificateState } from '../../../ports/certificates.ts';
import type { StrandedRows } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Incident, SlowStatement } from '../../../services/incidents.ts';
import type { Troubles } from '../../../services/service/answer-query.ts';
import type { AddressProblem, FrameLimit } from '../../peers/index.ts';
import type { LogExtent, Overload, Unreached, UnsendableEntry } from '../../replica/index.ts';
import type {
  MachineVersions,
  NodeOverview,
  NodeReport,
  ReplicaReport,
} from '../../shared/index.ts';
import type { BackupFacts } from '../state/continuous-backup.ts';

/** Why a member has given no report. */
export type Absence = NonNullable<NodeOverview['absence']>;

/** What a node reports about the database or the state of one replica. */
export type StoreReport = { readonly partitionId: PartitionId } & (
  | StoreTroubleReport
  /** It may have diverged, because a command had another outcome on it than on a peer. */
  | ({ readonly kind: 'doubted'; readonly message: string } & RebuildReport)
  /** A log without a state machine has skipped entries that its program listens for. */
  | { readonly kind: 'missed'; readonly message: string }
  /** The program's saved state may lack a delivered entry; of partition 0 for `systemEntry`. */
  | {
      readonly kind: 'untaken' | 'systemEntry';
      readonly message: string;
      /** Whether the log no longer has that entry. */
      readonly isCompacted: boolean;
    }
  /** Not a problem: the node has a saved state, and would report a gap in it. */
  | { readonly kind: 'savedState' }
  /** The session table has little room left for idempotency keys. */
  | { readonly kind: 'sessions'; readonly message: string }
  /** Not a problem by itself: the named logs that take the most of the node's disk. */
  | { readonly kind: 'largestLogs'; readonly logs: string }
  /** A new disk lacks the data of an absent service. */
  | { readonly kind: 'noData'; readonly service: string }
);

/** A machine's store is damaged, full, or disturbed by another program. */
export interface StoreTroubleReport extends RebuildReport {
  readonly kind: 'damaged' | 'full' | 'locked' | 'held' | 'reopened';
  readonly message: string;
  /** Whether the partition has another voter. */
  readonly hasPeers: boolean;
}

/** A node rebuilds a damaged or doubted replica from a peer by itself. */
interface RebuildReport {
  /** Whether the node has stopped trying. */
  readonly isGivenUp: boolean;
  /** Why the last rebuild has failed. */
  readonly failure: string | undefined;
}

/** What one replica of a service reports about its consumers and timers, as of an entry. */
export interface ServiceReport extends Troubles {
  readonly partitionId: PartitionId;
  readonly index: LogIndex;
  readonly machine: string;
  readonly version: number;
}

/** What one node remembers of one slow query, command or migration, or of a query's bug. */
export interface IncidentReport extends SlowStatement {
  readonly nodeId: NodeId;
  readonly kind: Incident['kind'];
  readonly machine: string;
  readonly name: string;
  readonly count: number;
  /** This field and the following ones describe the last occurrence. */
  readonly partitionId: PartitionId;
  readonly agoMs: number;
  readonly elapsedMs: number;
  /** For how long it blocked the node's event loop. */
  readonly heldMs: number;
  readonly isRunning: boolean;
  /** The bug, or why a slow query cannot move to a reader (a child process). */
  readonly error: string | undefined;
}

/** What one node knows of certificates. A port without TLS is undefined. */
export interface CertificateReport {
  readonly nodes: CertificateState | undefined;
  readonly http: CertificateState | undefined;
  /** The connected peers with which the node would make no new connection. */
  readonly refusals: readonly { readonly peer: NodeId; readonly problem: CertificateProblem }[];
}

/** The options of one member. */
export interface VoterOptions {
  readonly nodeId: NodeId;
  readonly voters: number;
  readonly removeAfterMs: number | undefined;
}

/** What one node knows of frames that are too small. */
export interface FrameReport {
  /** The `frameBytesMax` that the node's `entryBytesMax` and `appendBytesMax` need. */
  readonly neededFrameBytes: number;
  /** The peers that have told a smaller limit. */
  readonly smallFrames: readonly FrameLimit[];
  /** The entries that the node, as their leader, cannot send. */
  readonly unsendable: readonly UnsendableEntry[];
}

/** The rows of a replica whose keys belong to other partitions. */
export interface StrandedReport {
  readonly partitionId: PartitionId;
  readonly machine: string;
  /** The last entry of the state that was counted. */
  readonly index: number;
  readonly tables: readonly StrandedRows[];
}

export interface Facts {
  /** The report of the node that was asked. */
  readonly ownReport: NodeReport;
  /** All reports, beginning with `ownReport`. */
  readonly reports: readonly NodeReport[];
  /** The members that should have reported and have not. Empty if no peer was to be asked. */
  readonly missingReports: ReadonlyMap<NodeId, Absence>;
  /** The connected members whose releases are too old, with their generations. */
  readonly tooOldPeers?: ReadonlyMap<NodeId, number>;
  readonly edits?: ReadonlyMap<NodeId, EditReport>;
  /**
   * The partitions that were asked about, each with the reports of its replicas. Followers that are
   * healthy may be missing.
   */
  readonly partitions: ReadonlyMap<PartitionId, readonly ReplicaReport[]>;
  readonly stores?: ReadonlyMap<NodeId, readonly StoreReport[]>;
  /** The nodes whose entries have recently failed to reach peers that answered them. */
  readonly unreachedPeers?: ReadonlyMap<NodeId, Unreached | undefined>;
  /** Of the asked node. */
  readonly addressProblem?: AddressProblem | undefined;
  readonly certificates?: ReadonlyMap<NodeId, CertificateReport>;
  readonly overloads?: ReadonlyMap<NodeId, readonly Overload[]>;
  readonly frames?: ReadonlyMap<NodeId, FrameReport>;
  readonly stranded?: readonly StrandedReport[];
  /** Of all replicas of named logs. */
  readonly logExtents?: readonly LogExtent[];
  readonly registryFailures?: ReadonlyMap<NodeId, string | undefined>;
  /** The bytes of each partition's state, if the peers were asked. */
  readonly stateSizes?: ReadonlyMap<PartitionId, number>;
  /** The typed machines of these partitions, if the peers were asked. */
  readonly versions?: readonly MachineVersions[];
  /**
   * The peers that have announced that a migration blocks their event loop, each with a text that
   * says so.
   */
  readonly migratingPeers?: ReadonlyMap<NodeId, string>;
  readonly backup?: BackupFacts | undefined;
  readonly services?: readonly ServiceReport[];
  readonly incidents?: readonly IncidentReport[];
  /** The members that would form a cluster by themselves on an empty directory. */
  readonly loneFounders?: readonly NodeId[];
  /** The names of the nodes' runtimes. */
  readonly runtimes?: ReadonlyMap<NodeId, string>;
  readonly members?:
    | undefined
    | {
        /** The asked node has the option `voters`. */
        readonly keepsVoters: boolean;
        /** Its option of this name. */
        readonly removeAfterMs: number;
        /** The options of the reachable members that have `voters`, as far as they were asked. */
        readonly options: readonly VoterOptions[];
        /** The address of the asked node, as the cluster knows it. */
        readonly ownEndpoint: string | undefined;
        /** The members with which the cluster was formed. */
        readonly firstIds: readonly NodeId[];
        /** The voters of partition 0, as the asked node knows them. */
        readonly voters: readonly NodeId[];
        /** The nodes that vote in any partition of which it has a replica; only with the option. */
        readonly votingIds: readonly NodeId[];
      };
  readonly machines?: {
    readonly map: PartitionMap;
    /** The machines of the asked node that have no partitions yet. */
    readonly unplaced: readonly string[];
    /** Why the last attempt to give them partitions has failed. */
    readonly obstacle: string | undefined;
    /** The machines that the asked node lacks on purpose, as after a rollback. */
    readonly absent: readonly string[];
    /** The machines of which most voters' disks were replaced or removed. */
    readonly withoutQuorum: readonly string[];
    /** For each service, the indexes of its running build that the tables lack. */
    readonly missingIndexes: ReadonlyMap<string, readonly string[]>;
  };
}

/** The report of the newest leader, or else of the replica that knows most. */
export function bestReplica(replicas: readonly ReplicaReport[]): ReplicaReport | undefined {
  if (replicas.length === 1) return replicas[0];
  const rank = ({ leader, nodeId }: ReplicaReport): number => Number(leader === nodeId);
  return replicas.toSorted(
    (a, b) => rank(b) - rank(a) || b.term - a.term || b.commitIndex - a.commitIndex,
  )[0];
}

/**
 * The node that says that it leads, or else a node that others name as the leader and that has not
 * reported.
 */
export function leaderAmong(replicas: readonly ReplicaReport[]): NodeId | undefined {
  const best = bestReplica(replicas);
  if (best?.leader === best?.nodeId) return best?.leader;
  const namesUnreportedLeader = ({ leader }: ReplicaReport): boolean =>
    leader !== undefined && !replicas.some(({ nodeId }) => nodeId === leader);
  return replicas.find(namesUnreportedLeader)?.leader;
}

/**
 * The committed entries that a replica lacks. A new leader does not know their number before the
 * replica has answered.
 */
export function lagOf(commitIndex: LogIndex, matchIndex: LogIndex): number | undefined {
  return matchIndex === 0 && commitIndex > 0 ? undefined : Math.max(0, commitIndex - matchIndex);
}

export function votersOf({ voters, votersOutgoing }: ReplicaReport): NodeId[] {
  return [...new Set([...voters, ...votersOutgoing])];
}

/** Whether a delay is too long to be explained by an election or a burst of load. */
export function isLasting({ ownReport }: Facts, delayMs: number): boolean {
  return delayMs >= thresholds.delayElections * ownReport.electionMs;
}

/** What a node knows of commands that were edited without a new version. */
export interface EditReport {
  /** The peers that run other commands, with the names of those. */
  readonly otherCode: readonly { readonly peer: NodeId; readonly commands: string }[];
  /** The peers for which its replicas wait, and the value of the option that ends that. */
  readonly awaited: readonly NodeId[];
  readonly acceptOutcomesUntil: string;
}

// What a node remembers for diagnosis, to distinguish a lasting problem from a brief one. Nothing
// is kept for a partition that is idle. All times are on the monotonic clock.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import type { Incident } from '../../../services/incidents.ts';
import type { Troubles } from '../../../services/service/answer-query.ts';

/**
 * Measures how long one index takes to reach `targetIndex`, an earlier value of the index that it
 * follows.
 */
export interface Delay {
  readonly targetIndex: LogIndex;
  /** The time waited for this target so far, and the time that the target before it took. */
  readonly waitedMs: number;
  readonly previousWaitMs: number;
}

/** What a replica waits for: a leader, a quorum, its state machine, or one of its followers. */
export type Awaited = 'leader' | 'commit' | 'apply' | ReplicaId;

export interface ChangeHistory {
  readonly phase: string;
  readonly sinceMs: number;
}

/** The bugs of a typed machine in one partition: how many, and the last one. */
export interface BugHistory {
  readonly count: number;
  readonly index: LogIndex;
  readonly message: string;
  readonly atMs: number;
  readonly logged: { readonly sinceMs: number; readonly messages: Set<string> };
}

/** The incidents of one kind that one command, query or migration has had. */
export interface IncidentHistory {
  readonly machine: string;
  readonly last: Incident;
  readonly count: number;
  readonly atMs: number;
  readonly loggedAtMs: number;
}

/** What a replica of a service has last reported about its consumers and timers. */
export interface ServiceHistory {
  /** The last entry that was applied then. */
  index: LogIndex;
  isQuerying: boolean;
  troubles?: Troubles | undefined;
  /** What was logged of each consumer that is in trouble. */
  loggedStages: Map<string, string>;
}

export interface History {
  /** Why the requests of discovery to its registry keep failing. */
  registryFailure: string | undefined;
  readonly startedAtMs: number;
  /** The peers at the last tick. */
  peerIds: readonly NodeId[];
  readonly removedAtMs: Map<NodeId, number>;
  /** The totals of writer and store at the last tick. */
  syncCount: number;
  syncMs: number;
  storeBlockedMs: number;
  /** The mean time of a sync in each of the last ticks that had one. */
  readonly syncTimes: { readonly atMs: number; readonly meanMs: number }[];
  lastLoopBlock:
    | { readonly atMs: number; readonly forMs: number; readonly isByDisk: boolean }
    | undefined;
  delays: Map<PartitionId, ReadonlyMap<Awaited, Delay>>;
  /** The splits and merges under way, by their versions. */
  readonly changes: Map<number, ChangeHistory>;
  readonly bugs: Map<PartitionId, BugHistory>;
  /** In the order of their last reports. */
  readonly incidents: Map<string, IncidentHistory>;
  readonly services: Map<PartitionId, ServiceHistory>;
}

export function newHistory(startedAtMs: number): History {
  return {
    startedAtMs,
    registryFailure: undefined,
    peerIds: [],
    removedAtMs: new Map(),
    syncCount: 0,
    syncMs: 0,
    storeBlockedMs: 0,
    syncTimes: [],
    lastLoopBlock: undefined,
    delays: new Map(),
    changes: new Map(),
    bugs: new Map(),
    incidents: new Map(),
    services: new Map(),
  };
}

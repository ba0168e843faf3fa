// The replicated state of all recipes of a partition, and its limits. Field names are part of
// snapshots, and the limits decide whether a command succeeds, so replicas of different releases
// must agree on both. "Version" means that of the recipes' state machine (`node/machine.ts`). An
// item is a job of a queue.

import { KommanderError } from './library.ts';
import type { StoredSchedule } from './schedule-state.ts';

export const limits = {
  /** The size of map entries, sequences and, in version 1, jobs together; see `sizeOf`. */
  sizeMax: 33_554_432,
  /** The size of all jobs, from version 2 on. */
  queuedSizeMax: 536_870_912,
  /** The size of the changes that are kept for watchers. */
  historySizeMax: 8_388_608,
  /** Held locks, waiters for locks, jobs from `take`, and workers that have jobs. */
  leasesMax: 10_000,
  schedulesMax: 1_000,
  pausedQueuesMax: 10_000,
} as const;

export interface State {
  /** Invariant: size <= limits.sizeMax. */
  size: number;
  /** By token. A renewal replaces the object. */
  readonly leases: Map<number, StoredLease>;
  lastToken: number;
  /**
   * The holder and waiters of each lock: lease tokens in ascending order, at least one. The first
   * holds the lock.
   */
  readonly locks: Map<string, number[]>;
  /** The last number that each sequence has given. */
  readonly sequences: Map<string, number>;
  /** The queues that have items. */
  readonly queues: Map<string, StoredQueue>;
  lastItemId: number;
  /** Absent in version 1. The errors of failed jobs may take it beyond `queuedSizeMax`. */
  queuedSize?: number;
  /** The queues that hand out no jobs, also those without any. Absent before version 3. */
  pausedQueues?: Set<string>;
  /** Suspects may share a lease (`queues/suspects.ts`). Absent before version 4. */
  sharesSuspects?: true;
  /** The maps that have entries. Entries are in the order of their revisions. */
  readonly maps: Map<string, Map<string, StoredChange>>;
  /** Counts the changes of all maps. */
  revision: number;
  /**
   * The latest map changes, for watchers. The keys are consecutive. They equal the revisions for
   * the changes after the last of `skips`.
   */
  readonly history: Map<number, StoredChange>;
  historySize: number;
  /** For each of `maps`: the history has all its changes after this revision. */
  readonly horizons: Map<string, number>;
  /** Absent until the first schedule. */
  schedules?: Map<string, StoredSchedule>;
  /**
   * A restore or recovery skips log indexes. The counters then jump, so that no lost token, id or
   * revision is issued again (`node/lost-values.ts`). To notice that, `era` is the last epoch
   * (block of 2^40 log indexes) that was seen; snapshots store it under that name. `era` and
   * `skips` are absent until the first jump, so that stored states keep their bytes.
   */
  era?: number;
  /** Ascending, one per jump: no change has a revision in `after + 1 … through`. */
  skips?: readonly { readonly after: number; readonly through: number }[];
}

export interface StoredLease {
  /** The name of the queue if the lease has an item or a batch, and otherwise of the lock. */
  readonly name: string;
  readonly item?: StoredItem;
  readonly batch?: StoredBatch;
  readonly nodeId: string;
  readonly leaseMs: number;
  readonly renewalCount: number;
}

export interface StoredQueue {
  /** By position, from `head` on without gaps. */
  readonly ready: Map<number, StoredItem>;
  head: number;
  takenCount: number;
  /** Absent in version 1, and until it is needed. */
  extension?: QueueExtension;
}

export interface QueueExtension {
  /** The ready jobs that come after those in `ready`. */
  readonly backlog: ItemList;
  /** By the time at which they become ready. Each list has a timer. */
  readonly delayed: Map<number, ItemList>;
  delayedCount: number;
  /** By id, in the order in which they have failed. */
  readonly failed: Map<number, StoredFailure>;
  /** The id of each job that has a `uniqueId`. */
  readonly ids: Map<string, number>;
}

/** The jobs of `pages`, and then those of `tail`; see `jobs/list.ts`. */
export interface ItemList {
  readonly pages: string[];
  readonly tail: StoredItem[];
  /** The characters of the values in `tail`. */
  tailLength: number;
  count: number;
}

/** The jobs that one worker holds. */
export interface StoredBatch extends Pick<Retries, 'attempts'> {
  /** By id, at least one. */
  readonly items: Map<number, StoredItem>;
  /**
   * The sequence number of the worker's last write (`queues/exchange.ts`), the jobs that this write
   * has taken, and their fencing token.
   */
  turn: number;
  lastIds: number[];
  jobToken: number;
  /** From version 4 on: since when the lease has had suspects without a break, if it has any. */
  suspectsSinceMs?: number;
}

export interface Retries {
  readonly attempts: number;
  readonly backoffMs: number;
}

export interface StoredFailure {
  readonly item: StoredItem;
  readonly error: string;
  readonly failedAtMs: number;
}

export interface StoredItem extends Partial<Retries> {
  readonly uniqueId?: string;
  readonly id: number;
  readonly json: string;
  /** How often the item was taken. */
  readonly attempt: number;
  /** How many of its attempts have ended with the lease of a worker. Absent if none has. */
  readonly lostCount?: number;
}

export interface StoredChange {
  readonly name: string;
  readonly key: string;
  /** Undefined for a deletion. */
  readonly json: string | undefined;
  readonly revision: number;
  /** Present if the entry has a timer that deletes it. */
  readonly isExpiring?: true;
}

export function emptyState(): State {
  return {
    size: 0,
    leases: new Map(),
    lastToken: 0,
    locks: new Map(),
    sequences: new Map(),
    queues: new Map(),
    lastItemId: 0,
    maps: new Map(),
    revision: 0,
    history: new Map(),
    historySize: 0,
    horizons: new Map(),
  };
}

/** What a record counts towards the limits: the length of its strings, and 256 for itself. */
export function sizeOf(...texts: readonly string[]): number {
  return texts.reduce((sum, text) => sum + text.length, 256);
}

/** Must come before any other change of a command. @throws STATE_FULL */
export function reserveSize(state: State, size: number): void {
  if (state.size + size > limits.sizeMax) throw stateFull('sizeMax');
  state.size += size;
}

export function stateFull(limit: keyof typeof limits): KommanderError {
  return new KommanderError(
    `the recipes of this partition have reached ${limit} (${limits[limit]}); nothing was changed, free some or use another partition`,
    { code: 'STATE_FULL', details: { reason: limit } },
  );
}

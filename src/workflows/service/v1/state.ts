// The state of version 1, and its limits. Later versions import what they have not changed.

import { type CommandContext, type Schema, unchecked } from '../../../index.ts';
import type { Problem } from './values.ts';

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
export const limits = {
  /** Bytes of one run's history and unread signals. Undos may go beyond it. */
  runSizeMax: 16 * 1_048_576,
  /** What an entry counts besides its name and value. */
  entrySize: 128,
  signalsMax: 1_000,
  /** The failed runs that a shard keeps, and separately the other finished ones. */
  keptCountMax: 2_048,
  keptSizeMax: 4 * 1_048_576,
  /** Workers in a row that may die with a run before it has made progress. */
  lossesMax: 10,
  /** How often a stuck run tries again by itself. */
  stuckCountMax: 10,
  /** Milliseconds between two checks of a shard's leases. */
  checkMs: 1_000,
  /** The runs that one command takes, or takes away. */
  batchCountMax: 1_000,
  /** Bytes after which a write or an answer takes no further value. */
  batchSize: 262_144,
} as const;

/** In the order in which they are shown. */
export const runStatuses = [
  'ready',
  'running',
  'waiting',
  'stuck',
  'completed',
  'failed',
  'cancelled',
] as const;

/** A `ready` run waits for a worker, and a `stuck` one for other code or for an administrator. */
export type RunStatus = (typeof runStatuses)[number];
/** The statuses of a run that has ended. */
export type EndStatus = 'completed' | 'failed' | 'cancelled';

export const kinds = ['step', 'sleep', 'signal', 'call', 'child', 'place'] as const;
/** After an entry of these kinds, a run only undoes its steps. */
export const stopKinds = ['failure', 'cancel'] as const;
export type Kind = (typeof kinds)[number];

/**
 * What has happened to one name of a run. A wait has one entry as it begins, and one as it ends.
 */
export interface Change {
  readonly name: string;
  readonly kind: Kind | (typeof stopKinds)[number];
  /** A step is `waiting` after a failed attempt, and `due` for the next. */
  readonly state: 'waiting' | 'due' | 'done' | 'failed';
  /** The result; the input of a call or child; the details of a refusal; the limit of a place. */
  readonly value?: unknown;
  readonly error?: Problem | undefined;
  /** The signal, service, workflow or place that is waited for, or the step that failed the run. */
  readonly target?: string | undefined;
  readonly command?: string | undefined;
  /** The key of a call, or the id of a child. */
  readonly key?: string | undefined;
  /** When a wait ends. A worker may give `afterMs` instead. */
  readonly dueMs?: number | undefined;
  readonly afterMs?: number | undefined;
  readonly hasUndo?: boolean | undefined;
  readonly size: number;
}

export interface Entry extends Change {
  readonly atMs: number;
  /** It follows what a retry has removed, so the function may take another way now. */
  readonly isOptional?: boolean;
}

/** Where the answer to a wait goes. */
export interface Address {
  readonly run: string;
  readonly stamp: string;
  readonly name: string;
}

export interface Run {
  /** `WORKFLOW/ID`. */
  readonly key: string;
  /** Sorts by the time of the start, and is never used again, unlike an id. */
  readonly uid: string;
  /** The `uid` at first. A retry rewrites the history, and draws another. */
  stamp: string;
  readonly input: unknown;
  readonly inputSize: number;
  readonly startedAtMs: number;
  status: RunStatus;
  /** When the status last changed. */
  sinceMs: number;
  history: Entry[];
  /** Bytes of the input, the history, the signals and the result. */
  size: number;
  /** The entries of the waits that have not ended. */
  waits: Entry[] | undefined;
  /** What has happened while a worker holds the run. It follows that worker's next changes. */
  arrived?: Entry[] | undefined;
  signals?: { readonly name: string; readonly value: unknown; readonly size: number }[] | undefined;
  /** The workers that have fallen silent since the run's last progress. */
  lossCount: number;
  /** How often it has been stuck since then, or since the last review or retry. */
  stuckCount?: number;
  /** How often a retry has begun a step anew, which gives it another idempotency key. */
  repeats?: Map<string, number>;
  readonly parent?: Address;
  /** The limit of concurrency at which the run holds or awaits a place. */
  place?: string | undefined;
  isStopping?: boolean;
  result?: unknown;
  /** Why it has failed, or is stuck. */
  error?: string | undefined;
}

export interface Lease {
  readonly token: number;
  /** The checks that a lease lasts. */
  readonly checkCount: number;
  missedCount: number;
}

/** The indexes of one workflow in one shard. They have the keys of runs, oldest first. */
export interface Line {
  readonly counts: Record<RunStatus, number>;
  readonly ready: Set<string>;
  readonly stuck: Set<string>;
}

export interface Kept {
  readonly keys: Set<string>;
  size: number;
}

/**
 * One limit of concurrency, as a semaphore whose permits are called places. It lies in the shard of
 * its name, while its runs may lie in any shard.
 */
export interface Places {
  limit: number;
  readonly holders: Set<string>;
  readonly queue: Map<string, Address>;
}

export interface Shard {
  readonly runs: Map<string, Run>;
  readonly lines: Map<string, Line>;
  /** Invariant: has exactly the runs that are `running`. */
  readonly leases: Map<string, Lease>;
  lastToken: number;
  readonly failed: Kept;
  readonly finished: Kept;
  readonly places: Map<string, Places>;
}

export type State = Map<string, Shard>;

/** How a run has ended. An event leaves out a large result. */
export interface Ending {
  readonly run: string;
  readonly stamp: string;
  readonly status: EndStatus;
  readonly result?: unknown;
  readonly isPartial?: boolean;
  readonly error?: string | undefined;
}

export const events: {
  /** The shard had no ready run of this workflow, and now has. */
  readonly ready: Schema<string>;
  /** Something has arrived for this run, which a worker holds. */
  readonly arrived: Schema<string>;
  readonly ended: Schema<Ending>;
} = { ready: unchecked(), arrived: unchecked(), ended: unchecked() };

export type Context = CommandContext<typeof events>;

/** One command at work in its shard. */
export interface Turn {
  readonly shard: Shard;
  readonly context: Context;
}

export function shardIn(state: State, key: string): Shard {
  const known = state.get(key);
  if (known !== undefined) return known;
  const shard: Shard = {
    runs: new Map(),
    lines: new Map(),
    leases: new Map(),
    lastToken: 0,
    failed: { keys: new Set(), size: 0 },
    finished: { keys: new Set(), size: 0 },
    places: new Map(),
  };
  state.set(key, shard);
  return shard;
}

export {
  keyOf,
  nameOf,
  type RunName,
  serviceName,
  shardKeys,
  shardOf,
  undoPrefix,
} from './keys.ts';

/** Whether a run with this status has ended. */
export function isEnd(status: string): status is EndStatus {
  return status === 'completed' || status === 'failed' || status === 'cancelled';
}

export function isStop({ kind }: Change): boolean {
  return kind === 'failure' || kind === 'cancel';
}

export function isFinal({ state }: Change): boolean {
  return state === 'done' || state === 'failed';
}

export function sizeOf(name: string, valueSize = 0, error?: Problem): number {
  return limits.entrySize + name.length + valueSize + (error?.message.length ?? 0);
}

// The replicated state of the workflow service. A run is one execution of a workflow, and an undo
// is the compensation of one of its steps. Runs are spread by hash over a fixed number of shards,
// which are the service's keys. A shard has the indexes of its own runs, so that one command takes
// or renews many of them.
//
// The service runs no workflow code. It stores each run's history: a list of entries, mostly the
// outcomes of steps and waits. A worker leases a run, replays the workflow's function against that
// history, and appends what happens next. A wait is whatever the service itself ends, such as a
// sleep, a signal, a call of a command or a child run.

import { must } from '../../base/assert.ts';
import { type CommandContext, type Schema, unchecked } from '../../index.ts';
import { type Problem, problemSizeOf } from '../problems.ts';
import type { Ids } from './ids.ts';
import { keyOf, nameOf, type RunName, serviceName, undoPrefix } from './v1/keys.ts';

export {
  keyOf,
  nameOf,
  type RunName,
  serviceName,
  shardKeys,
  shardOf,
  undoPrefix,
} from './v1/keys.ts';

/**
 * The present version of the service. It shares its code with version 2, which must keep computing
 * what release 0.5.0 does. So whatever is new depends on `Turn.version`, or on a field that the
 * inputs of version 2 drop.
 */
export const serviceVersion = 3;

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
export const limits = {
  /** Bytes of one run's history and unread signals. Undos may go beyond it. */
  runSizeMax: 16 * 1_048_576,
  /** The bytes that are counted for an entry besides its name and value. */
  entrySize: 128,
  /** The unread signals of one run. */
  signalsMax: 1_000,
  /** The signals that one wait can be for. */
  waitSignalsMax: 100,
  /** The idempotency keys of signals that one run remembers. */
  signalKeysMax: 10_000,
  /**
   * How many running steps of one run a worker reports, and how many steps of expired leases a run
   * remembers.
   */
  shownStepsMax: 100,
  /** The remaining effects that a run carries over when it continues as new. */
  carriedMax: 100,
  /** How many timers one command cancels. Any others fire later, and find no wait. */
  cancelledTimersMax: 2_000,
  /**
   * How many failed runs a shard keeps, and how many bytes of them. The same limits apply
   * separately to its other finished runs.
   */
  keptCountMax: 2_048,
  keptSizeMax: 4 * 1_048_576,
  /**
   * A run is stuck once this many workers in a row have fallen silent with it, without any progress
   * between them.
   */
  lossesMax: 10,
  /** How often a stuck run tries again by itself. */
  stuckCountMax: 10,
  /** Milliseconds between two checks of a shard's leases. */
  checkMs: 1_000,
  /** How many runs one command gives to a worker, or takes away from workers. */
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

/** What a function can ask for. A `place` is the wait for a permit under a concurrency limit. */
export const kinds = ['step', 'sleep', 'signal', 'call', 'child', 'place'] as const;
/** One of `kinds`. */
export type Kind = (typeof kinds)[number];
/** An entry of these kinds is called a stop. After it, a run only undoes its steps. */
export const stopKinds = ['failure', 'cancel'] as const;
/**
 * Notes are entries that the function never gets. Each tells something about the name in its
 * `target`:
 *
 * - `lost`: an attempt may have taken effect, and its outcome is not in the history.
 * - `late`: an attempt has succeeded after it was given up. The note has its result.
 * - `unused`: the function has ended without its outcome.
 * - `reached`: the function has come to this name, even if the history has no entry of it.
 * - `unread`: the signal that this wait had taken is back in the queue, and the wait is open again.
 */
export const noteKinds = ['lost', 'late', 'unused', 'reached', 'unread'] as const;
/** One of `noteKinds`. */
export type NoteKind = (typeof noteKinds)[number];

/**
 * What has happened to one step or wait, which `name` identifies. A wait has one entry as it
 * begins, and one as it ends.
 */
export interface Change {
  /** Empty for a stop or a note. */
  readonly name: string;
  readonly kind: Kind | (typeof stopKinds)[number] | NoteKind;
  /** A step is `waiting` after a failed attempt, and `due` for the next. */
  readonly state: 'waiting' | 'due' | 'done' | 'failed';
  /**
   * Depends on the entry: a result, the input of a call or child, the details of a refusal, the
   * limit of a place, or the problem with which a child has failed. In a `failure`, it lists the
   * effects that a retry might forget.
   */
  readonly value?: unknown;
  readonly error?: Problem | undefined;
  /**
   * The signal, service, workflow or place that is waited for, or the step that failed the run. In
   * the outcome of a wait with `signals`, it is the one that has come, and absent after a timeout.
   */
  readonly target?: string | undefined;
  /** In place of `target`: the wait is for the first of these signals. */
  readonly signals?: readonly string[] | undefined;
  /**
   * In the outcome of a wait: the `number` of its signal, which keeps the order if the signal is
   * requeued.
   */
  readonly signalNumber?: number | undefined;
  /**
   * The length of the history that the function had seen when it asked for this step. Absent if no
   * outcome lies between there and this entry.
   */
  readonly since?: number | undefined;
  readonly command?: string | undefined;
  /**
   * The version of the service from which the code has taken the command. Default: 1. In a stop,
   * the version of this service, from 3 on.
   */
  readonly version?: number | undefined;
  /** The key of a call, or the id of a child. */
  readonly key?: string | undefined;
  /** When a wait ends. A worker may give `afterMs` instead. */
  readonly dueMs?: number | undefined;
  readonly afterMs?: number | undefined;
  readonly hasUndo?: boolean | undefined;
  /**
   * The most serious kind of effect that remains of a child that has failed, was cancelled or was
   * undone.
   */
  readonly left?: RemainingEffect['reason'] | 'nothing' | undefined;
  /** Why a child that has failed cannot be retried. */
  readonly obstacle?: string | undefined;
  /** Names the first thing that a retry of the failed child would keep. */
  readonly kept?: string | undefined;
  /** The failed child, or a run below it, has undone something. */
  readonly hasUndone?: boolean | undefined;
  /** In the note `reached` of a child: it had begun after something that was then undone. */
  readonly followsUndone?: boolean | undefined;
  readonly size: number;
}

/** A change as the history has it. */
export interface Entry extends Change {
  readonly atMs: number;
  /**
   * The function need not ask for this entry. It comes after something that a retry has removed, so
   * the function may take another way now. Notes have this flag too, so that workers of release
   * 0.4.0 skip them.
   */
  readonly isOptional?: boolean;
}

/** Something that a run has done, or may have done, and that an administrator should know of. */
export interface RemainingEffect {
  /**
   * The name of the step, call or child. Absent if a worker may have begun a step without recording
   * which.
   */
  readonly name?: string | undefined;
  /**
   * - `no-undo`: it has taken effect, and has no undo.
   * - `not-undone`: it has taken effect, and its undo has failed or has not run.
   * - `unknown`: it may have taken effect. It timed out, was aborted, or was lost with its worker.
   *
   * A child that has not completed, or was undone, has the worst reason of what it has left.
   */
  readonly reason: 'no-undo' | 'not-undone' | 'unknown';
  /** The run of a child, as `WORKFLOW/ID`; the command of a call, as `SERVICE.NAME`. */
  readonly target?: string | undefined;
}

/** Where the answer to a wait goes. */
export interface Address {
  readonly run: string;
  readonly stamp: string;
  readonly name: string;
}

/** A signal that no wait has taken. Version 1 has not stored its time. */
export interface UnreadSignal {
  readonly name: string;
  readonly value: unknown;
  readonly size: number;
  readonly atMs?: number;
  /** Counts the signals of the run, from version 3 on. */
  readonly number?: number | undefined;
}

/** The waits that may take a signal, as the run's worker has last reported them. */
export interface Listening {
  /** At most one for each signal. */
  readonly waits: readonly string[];
  /** Those of them that must not overtake an unread signal of another name. */
  readonly yielding?: readonly string[] | undefined;
  /** The waits for several signals to which a deployment has given other signals. */
  readonly changed?: readonly (readonly [wait: string, signals: readonly string[]])[] | undefined;
}

/** There may be millions, so an optional field is set only in the runs that need it. */
export interface Run {
  /** `WORKFLOW/ID`. */
  readonly key: string;
  /** Sorts by the time of the start, and is never used again, unlike an id. */
  readonly uid: string;
  /**
   * Identifies the present history, so that an answer to an earlier one can be ignored. It is the
   * `uid` at first, and a retry or `continueAsNew` draws a new one.
   */
  stamp: string;
  /** Replaces every `uid` in the idempotency keys of the present history. See `key-base.ts`. */
  keyBase?: string;
  /** The input of the start, even after the run has continued as new. */
  readonly input: unknown;
  readonly inputSize: number;
  readonly startedAtMs: number;
  status: RunStatus;
  /** When the status last changed. */
  sinceMs: number;
  history: Entry[];
  /** Bytes of the input, the history, the signals, the progress and the result. */
  size: number;
  /**
   * The entries of the waits that have not ended. Invariant: not empty, and a run that has ended
   * has only calls and children here.
   */
  waits: Entry[] | undefined;
  /**
   * What has happened while a worker holds the run. These entries join the history after that
   * worker's next changes. Invariant: only a `running` run has it.
   */
  arrived?: Entry[] | undefined;
  /** Oldest first. */
  signals?: UnreadSignal[] | undefined;
  /** The `number` of the newest signal. */
  signalCount?: number;
  /** Oldest first. */
  signalKeys?: Set<string>;
  /**
   * Absent if the run has never waited for a signal, or if release 0.4.0 has written it last. Every
   * signal then stays in the queue until a worker's next write.
   */
  listening?: Listening | undefined;
  /** A sleep or timeout is due, but a signal that came before it may have to be read first. */
  hasOverdue?: boolean;
  /**
   * The calls that have come back because their service does not have the needed version yet, each
   * with the reason.
   */
  earlyCalls?: Map<string, { readonly reason: string; isSent: boolean }> | undefined;
  /** How many workers have fallen silent since the run's last progress. */
  lossCount: number;
  /** The steps that the silent workers may have begun. */
  losses?: Losses | undefined;
  /** How often the run has been stuck since its last progress, review or retry. */
  stuckCount?: number;
  /** How often a retry has begun a step again, which gives it another idempotency key. */
  repeats?: Map<string, number> | undefined;
  /** The last retry was forced, and so are those of the children that it resumes. */
  isRetryForced?: boolean;
  /**
   * Its parent has asked for its result again while it still had undos to finish. After those, it
   * goes forward again.
   */
  isToGoOn?: boolean;
  /** With `isToGoOn`: its parent had begun it after something that was then undone. */
  followsUndone?: boolean | undefined;
  /** For how long after its end its id prevents a start. Absent for the usual time. */
  readonly idLifetimeMs?: number;
  /** Present once the run has continued as new. */
  continuation?: Continuation;
  /** What the function has last published. */
  progress?: { readonly value: unknown; readonly size: number };
  /** The wait that gets the run's outcome. */
  parent?: Address | undefined;
  /**
   * Its parent may still undo it, so once it has completed, it is not among the `RetainedRuns`, and
   * their limits cannot drop it.
   */
  isPinned?: boolean;
  /** The limit of concurrency at which the run holds or awaits a place. */
  place?: string | undefined;
  /** Its history has a failure or a cancellation. */
  isStopping?: boolean;
  /** Its open children have been told to stop. */
  hasStoppedChildren?: boolean;
  /** It was cancelled with `force`, so nothing may run its undos. */
  isForced?: boolean;
  result?: unknown;
  /** Why it has failed, or is stuck. */
  error?: string | undefined;
}

/**
 * A run that waits, in three lines of JSON: its `uid`, the name of its first wait, and the rest.
 */
export type PackedRun = string;

/** What takes the place of the start in a run that has continued as new. */
export interface Continuation {
  /** The first `stamp` of the present history. */
  readonly uid: string;
  readonly input: unknown;
  readonly inputSize: number;
  /** The effects that remain of the earlier histories, newest last. */
  readonly remaining: readonly RemainingEffect[];
  /**
   * Only in a child with an undo: the other effects of the earlier histories. They can no longer be
   * undone, and so remain if the run does not complete.
   */
  readonly beyondUndo?: readonly RemainingEffect[];
}

/** A step that a worker has begun. */
export interface RunningStep {
  readonly name: string;
  readonly sinceMs: number;
  readonly hasTimeout: boolean;
}

/** What lapsed leases tell the next worker, whose code may have other steps. */
export interface Losses {
  /** The steps that those leases have listed. */
  readonly steps: readonly string[];
  /** The `Lease.codeMark` of each lease whose worker may have begun further steps. */
  readonly codeMarks: readonly number[];
}

/** A worker's exclusive right to work on a run. Its writes must carry `token`. */
export interface Lease {
  readonly token: number;
  /**
   * Tells deployments apart: a hash of the option `removed` (the steps that the worker's code has
   * dropped); 0 or absent without that option.
   */
  readonly codeMark?: number;
  /**
   * The answer to the worker's last write had no new entries, so the worker can have begun only the
   * steps that the lease lists.
   */
  hasListedAll?: boolean;
  /** For how many of the shard's periodic checks (`limits.checkMs`) the lease lasts. */
  readonly checkCount: number;
  /** The checks since the worker was last heard. */
  missedCount: number;
  /** The running steps as the worker has last reported them, oldest first. */
  steps?: readonly RunningStep[] | undefined;
  /** After a renewal: the steps of the last write, whose outcomes may still be on their way. */
  writtenSteps?: readonly RunningStep[] | undefined;
  /** A signal or an overdue timer waits for the worker's next write. */
  hasBacklog?: boolean;
}

/**
 * The counts and indexes of one workflow in one shard. They have the keys of runs, oldest first.
 */
export interface Line {
  readonly counts: Record<RunStatus, number>;
  readonly ready: Set<string>;
  readonly stuck: Set<string>;
  /** The ended runs with an effect that has an undo, and that remains or may remain. */
  unsettled?: Set<string>;
  /** The runs whose `earlyCalls` have waited long enough to cause a finding. */
  early?: Set<string>;
  /**
   * The runs with open waits whose answers a recovery may have lost, and the names of those waits.
   */
  doubted?: Map<string, Set<string>>;
}

/**
 * The keys of the ended runs that a shard still keeps, oldest first, and the bytes of those runs.
 */
export interface RetainedRuns {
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

/** The runs of one key of the service. `invariants.ts` checks how its indexes relate to them. */
export interface Shard {
  /** Reach them through `shard-runs.ts`. */
  readonly runs: Map<string, Run | PackedRun>;
  /** Only while a command runs: the keys of the runs that it has asked for. */
  opened?: Set<string> | undefined;
  /** Absent until the packing of the runs of version 1 has begun. */
  isSwept?: true;
  /** The ids of the finished runs that are no longer kept. */
  ids?: Ids;
  readonly lines: Map<string, Line>;
  /** Invariant: has exactly the runs that are `running`. */
  readonly leases: Map<string, Lease>;
  lastToken: number;
  readonly failed: RetainedRuns;
  readonly finished: RetainedRuns;
  readonly places: Map<string, Places>;
}

/** The shards by their keys. */
export type State = Map<string, Shard>;

/** What queries and findings read of a shard. Version 1 has it too. */
export type AnyShard = Pick<
  Shard,
  'runs' | 'opened' | 'ids' | 'lines' | 'leases' | 'failed' | 'finished'
>;
/** The state of any version. */
export type Shards = ReadonlyMap<string, AnyShard>;

/** How a run has ended. An event, and a remembered id, leave out a large result. */
export interface RunOutcome {
  readonly run: string;
  readonly stamp: string;
  readonly status: EndStatus;
  readonly result?: unknown;
  readonly isPartial?: boolean;
  readonly error?: string | undefined;
  /** What the function or its step has thrown. */
  readonly problem?: Problem | undefined;
}

/** What workers and callers listen to. */
export const events: {
  /** The shard had no ready run of this workflow, and now has one. */
  readonly ready: Schema<string>;
  /** Something has arrived for this run, which a worker holds. */
  readonly arrived: Schema<string>;
  readonly ended: Schema<RunOutcome>;
} = { ready: unchecked(), arrived: unchecked(), ended: unchecked() };

/** The context of the service's commands. */
export type Context = CommandContext<typeof events>;

/** The scope of one running command. It has nothing to do with a turn of the node's loop. */
export interface Turn {
  readonly shard: Shard;
  readonly context: Context;
  /** The version of the service that runs the command: 2 or 3. */
  readonly version: number;
}

/** The indexes of a run's workflow. */
export function lineOf({ lines }: AnyShard, { key }: Run): Line {
  return must(lines.get(nameOf(key).workflow), 'the workflow of a kept run has a line');
}

/** The shard with this key, which is added if it is new. */
export function shardIn(state: State, key: string): Shard {
  const known = state.get(key);
  if (known !== undefined) return known;
  const shard: Shard = {
    runs: new Map(),
    isSwept: true,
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

/** The key that an access token needs to read what one run publishes. No shard has such a key. */
export function tokenKeyOf(name: RunName): string {
  return `${serviceName}:${keyOf(name)}`;
}

/** Whether a name is that of an undo. */
export function isUndo(name: string): boolean {
  return name.startsWith(undoPrefix);
}

/** The name of the step that an undo belongs to. Any other name stays as it is. */
export function stepOf(name: string): string {
  return isUndo(name) ? name.slice(undoPrefix.length) : name;
}

/** Whether a run with this status has ended. */
export function isEnd(status: string): status is EndStatus {
  return status === 'completed' || status === 'failed' || status === 'cancelled';
}

/** See `stopKinds`. */
export function isStop({ kind }: Change): boolean {
  return kind === 'failure' || kind === 'cancel';
}

/** See `noteKinds`. */
export function isNote(change: Change): boolean {
  return isEffectNote(change) || change.kind === 'reached' || change.kind === 'unread';
}

/** Whether an entry is a note that tells what a step, call or child has done. */
export function isEffectNote({ kind }: Change): boolean {
  return kind === 'lost' || kind === 'late' || kind === 'unused';
}

/** Whether an entry is the outcome of a step or wait. */
export function isOutcome(change: Change): boolean {
  return change.name !== '' && isFinal(change);
}

/** The signals that a wait is for; none for an entry of another kind. */
export function signalsOf({ kind, target, signals }: Change): readonly string[] {
  if (kind !== 'signal') return [];
  return signals ?? (target === undefined ? [] : [target]);
}

/** Whether something of this kind can change the world outside of its run. */
export function hasEffect({ kind }: Pick<Change, 'kind'>): boolean {
  return kind === 'step' || kind === 'call' || kind === 'child';
}

/** Whether an entry is the outcome that the function gets. */
export function isFinal({ state }: Change): boolean {
  return state === 'done' || state === 'failed';
}

/**
 * Whether a step has succeeded with a result that could not be stored. The size shows this in the
 * histories of all releases, because every stored value counts some bytes, even `undefined`.
 */
export function lacksResult({ name, kind, state, size }: Change): boolean {
  return kind === 'step' && state === 'done' && size === sizeOf(name);
}

/** A note without a value. */
export function noteOf(kind: NoteKind, target: string | undefined, hasUndo?: boolean): Change {
  const size = sizeOf(target ?? '');
  return { name: '', kind, state: 'done', target, ...(hasUndo && { hasUndo }), size };
}

/** The bytes that an entry counts. */
export function sizeOf(name: string, valueSize = 0, error?: Problem): number {
  const errorSize = error === undefined ? 0 : problemSizeOf(error);
  return limits.entrySize + name.length + valueSize + errorSize;
}

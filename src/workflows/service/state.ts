// The replicated state of the workflow service. A run is one execution of a workflow, and an undo
// is the compensation of one of its steps. Runs are spread by hash over a fixed number of shards,
// which are the service's keys. A shard has the indexes of its own runs, so that one command takes
// or renews many of them.

import { must } from '../../base/assert.ts';
import { type CommandContext, type Schema, unchecked } from '../../index.ts';
import type { Problem } from '../problems.ts';
import type { Entry, RemainingEffect } from './entries.ts';
import type { Ids } from './ids.ts';
import { keyOf, nameOf, type RunName, serviceName } from './v1/keys.ts';
import type { Address, EndStatus, Places, RunStatus } from './v1/state.ts';

export { keyOf, nameOf, type RunName, serviceName, shardKeys, shardOf } from './v1/keys.ts';
export { type Address, type EndStatus, isEnd, type RunStatus, runStatuses } from './v1/state.ts';

/**
 * The present version of the service. It shares its code with versions 2 to 6, which must keep
 * computing the same results. So whatever is new depends on a rule of `earlier/rules.ts`, or on a
 * field that the earlier versions never store.
 */
export const serviceVersion = 7;

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
export const limits = {
  /** Bytes of one run's history and unread signals. Undos may go beyond it. */
  runSizeMax: 16 * 1_048_576,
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
   * separately to its other finished runs. `retention.ts` says which run does not count.
   */
  keptCountMax: 2_048,
  keptSizeMax: 4 * 1_048_576,
  /** In version 6, likewise for the runs beyond those limits that need an administrator. */
  unsettledCountMax: 2_048,
  unsettledSizeMax: 16 * 1_048_576,
  /** Children with more ancestors than this share their room with these. */
  depthMax: 16,
  /** How many unsettled runs of a shard shrink at one step of the leader. */
  shrunkCountMax: 256,
  /** A full memory drops no run this soon after its end, so that its caller gets the result. */
  keptMsMin: 10_000,
  /**
   * A run is stuck once this many workers in a row have fallen silent with it, without any progress
   * between them.
   */
  lossesMax: 10,
  /** How often a stuck run tries again by itself, before version 5 or if that repeats steps. */
  stuckCountMax: 10,
  /** The longest pause between two such tries, unless many runs are stuck. */
  stuckPauseMs: 60_000,
  /** Then it is this long for each stuck run of the workflow in the shard, to bound the load. */
  stuckPauseMsPerRun: 5_000,
  /** How many of its nearest ancestors with a place a child knows. */
  holdingAncestorsMax: 4,
  /** Milliseconds between two checks of a shard's leases. */
  checkMs: 1_000,
  /** How many runs one command gives to a worker, or takes away from workers. */
  batchCountMax: 1_000,
  /** Bytes after which a write or an answer takes no further value. */
  batchSize: 262_144,
} as const;

/** A signal that no wait has taken. Version 1 has not stored its time. */
export interface UnreadSignal {
  readonly name: string;
  readonly value: unknown;
  readonly size: number;
  readonly atMs?: number;
  /** Counts the signals of the run, from version 3 on. */
  readonly number?: number | undefined;
  /** The wait that lists it in the code of some worker, whatever the history says. */
  listedBy?: string;
  /** It came after this was begun, which a retry has since undone and repeated. */
  outdatedBy?: string | undefined;
}

/** The waits that may take a signal, as the run's worker has last reported them. */
export interface Listening {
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
  input: unknown;
  inputSize: number;
  /** Stands for an input that was dropped when the run shrank. */
  inputHash?: string;
  readonly startedAtMs: number;
  status: RunStatus;
  /** When the status last changed. */
  sinceMs: number;
  history: Entry[];
  /** Bytes of the input, the history, the signals, the progress and the result. */
  size: number;
  /** From version 7 on, for a child: how many ancestors it has, up to `limits.depthMax`. */
  depth?: number;
  /** Its part of `Usage.openSize`. */
  counted?: number | undefined;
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
   * Absent if the run has never waited for a signal, or if its last `save` had no such list. Every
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
  /** The length of the history after the last retry, if no step or wait had failed the run. */
  keptLength?: number | undefined;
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
  /** The keys of the runs above it that had a place when it began, nearest last. */
  holdingAncestors?: readonly string[];
  /** Its history has a failure or a cancellation. */
  isStopping?: boolean;
  /** Its open children have been told to stop. */
  hasStoppedChildren?: boolean;
  /** It was cancelled with `force`, so nothing may run its undos. */
  isForced?: boolean;
  /** It has lost its large values (`shrinking.ts`), and so is never reopened. */
  isShrunk?: true;
  result?: unknown;
  /** Why it has failed, or is stuck. */
  error?: string | undefined;
}

/** A run that waits, as text. See `packed-runs.ts`. */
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
  /** From version 4 on: the targets or names of those of `remaining` that have an undo. */
  readonly unsettled?: readonly string[];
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

/** The counts and indexes of one workflow in one shard, with the keys of runs, oldest first. */
export interface Line {
  readonly counts: Record<RunStatus, number>;
  readonly ready: Set<string>;
  readonly stuck: Set<string>;
  /** The runs with an effect that has an undo, and that remains or may remain. */
  unsettled?: Set<string>;
  /** The runs whose `earlyCalls` have waited long enough to cause a finding. */
  early?: Set<string>;
  /** By their runs: the open waits whose answers a recovery may have lost. */
  doubted?: Map<string, Set<string>>;
  /** The runs that were under way at a restore, until an administrator has settled them. */
  restored?: Set<string>;
  /** From version 7 on, by depth. Absent until a run has grown enough to count. */
  usages?: Map<number, Usage>;
  /** The running runs that have a `depth`. */
  runningChildCount?: number;
}

/** The runs of a workflow that have equally many ancestors, so that none is another's parent. */
export interface Level {
  readonly workflow: string;
  readonly depth: number;
}

/**
 * The bytes by which the runs of one level in a shard have grown since their starts. See `room.ts`.
 */
export interface Usage {
  /** Invariant: the sum of `counted` of its runs, which only those have that have not ended. */
  openSize: number;
  /** Of the run that a worker has last given back. */
  lastSize: number;
  /** Of the runs that have ended within `period`, the last in which a counted one has. */
  endedSize: number;
  period: number;
}

/** The bytes that the runs of a partition may take, as the leader's step `room` tells them. */
export interface Room {
  /** For what runs add to the state once they have begun. */
  readonly runBytes: number;
  /** For the ended runs that need an administrator. */
  readonly unsettledBytes: number;
}

/** The ready runs of one level in a shard that wait for room. */
export interface HeldRuns {
  /** Oldest first. Invariant: not empty. */
  readonly keys: Set<string>;
  /** The workers were told that there is room, and none has found it taken since. */
  isAnnounced: boolean;
}

/** A held run that has begun although there was no room. */
export interface Overtaking {
  readonly key: string;
  /** When it began, or ended. */
  readonly atMs: number;
  /** For how long no further run may do so; 0 once it has ended. */
  readonly pauseMs: number;
}

/** The keys of the ended runs that a shard still keeps, oldest first, and their bytes. */
export interface RetainedRuns {
  readonly keys: Set<string>;
  size: number;
  /** From version 6 on: the largest of these runs. Absent until it is needed. */
  largest?: { readonly key: string; readonly size: number } | undefined;
}

/** The runs of one key of the service, and their indexes. */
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
  /**
   * The runs for which those two had no room, and that are unsettled or were restored. From version
   * 7 on, such a run comes here at once.
   */
  setAside?: RetainedRuns;
  /** From version 7 on: the runs of `setAside` that have shrunk, or had nothing to lose. */
  shrunk?: RetainedRuns;
  /** What the leader has last told. It is the room of the whole partition. */
  room?: Room;
  /** By workflow and depth. Invariant: no workflow is without a queue. */
  held?: Map<string, Map<number, HeldRuns>>;
  overtaking?: Overtaking;
  /** In version 6: how many runs `setAside` has had no room for, and the last of them. */
  lostUnsettled?: { readonly count: number; readonly workflow: string; readonly atMs: number };
  /** When a full memory has last displaced a run. */
  shedAtMs?: number;
  readonly places: Map<string, Places>;
  /** By place: the children in its queue that have `holdingAncestors`, with these. */
  queuedChildren?: Map<string, Map<string, readonly string[]>>;
}

/** The shards by their keys. */
export type State = Map<string, Shard>;

/** What queries and findings read of a shard. Version 1 has it too. */
export type AnyShard = Pick<
  Shard,
  | 'runs'
  | 'opened'
  | 'ids'
  | 'lines'
  | 'leases'
  | 'failed'
  | 'finished'
  | 'setAside'
  | 'shrunk'
  | 'room'
  | 'held'
  | 'overtaking'
  | 'lostUnsettled'
  | 'shedAtMs'
  | 'places'
  | 'queuedChildren'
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
  /** This run has an unread signal, which other code may list in its open `waitForAny`. */
  readonly unlisted: Schema<string>;
  readonly ended: Schema<RunOutcome>;
} = { ready: unchecked(), arrived: unchecked(), unlisted: unchecked(), ended: unchecked() };

/** The context of the service's commands. */
export type Context = CommandContext<typeof events> & { readonly _isMessage?: boolean };

/** The scope of one running command. It has nothing to do with a turn of the node's loop. */
export interface Turn {
  readonly shard: Shard;
  /** All shards of the partition. A command may only read the others. */
  readonly state: Shards;
  readonly context: Context;
  /** The version of the service that runs the command, from 2 on. */
  readonly version: number;
}

/** The indexes of a run's workflow. */
export function lineOf({ lines }: AnyShard, { key }: Pick<Run, 'key'>): Line {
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

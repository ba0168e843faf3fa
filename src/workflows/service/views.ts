// Builds the read-only views of workflow runs that queries and workers get.

import { must } from '../../base/assert.ts';
import {
  type Entry,
  isEffectNote,
  isFinal,
  isNote,
  isStop,
  type Kind,
  type RemainingEffect,
} from './entries.ts';
import type { RememberedOutcome } from './ids.ts';
import type { Listing } from './inputs.ts';
import { keyBaseOf } from './key-base.ts';
import { statusOf, uidOf } from './packed-runs.ts';
import { remainingEffectsOf, targetOf } from './remaining-effects.ts';
import { indexedRun } from './shard-runs.ts';
import {
  type AnyShard,
  isEnd,
  type Line,
  type Losses,
  limits,
  lineOf,
  nameOf,
  type Run,
  type RunningStep,
  type RunOutcome,
  type RunStatus,
  runStatuses,
  type Shards,
} from './state.ts';

/** A run in a list. */
export interface RunSummary {
  readonly workflow: string;
  readonly id: string;
  readonly status: RunStatus;
  readonly startedAtMs: number;
  /** When it got this status. */
  readonly sinceMs: number;
  /** The first of the steps and waits that it waits for. */
  readonly waitsFor?: string | undefined;
  /** Why it has failed, or is stuck. */
  readonly error?: string | undefined;
  /** It has failed or was cancelled, and has yet to finish its undos. */
  readonly isStopping?: true;
  /**
   * It has ended or continued as new, and something that has an undo remains or may remain, which
   * `inspect` names. Or it waits for something that a recovery may have lost, or was under way at
   * the recovery point of a restore.
   */
  readonly isUnsettled?: true;
  /** Pass it as the option `before` to get the runs that follow in the list. */
  readonly cursor: string;
}

/** A step or wait of a run. */
export interface StepSummary {
  /** An undo has `undo:` before the name of its step. */
  readonly name: string;
  /** `place`: the run waits because its workflow has reached the limit `concurrency`. */
  readonly kind: Kind;
  /** A run that has ended shows what it was waiting for at that time. */
  readonly status: 'running' | 'waiting' | 'due' | 'done' | 'failed';
  /** When it got this status. */
  readonly sinceMs: number;
  /** When a sleep, a timeout or the wait for the next attempt ends. */
  readonly dueMs?: number | undefined;
  /**
   * The run of a child, as `WORKFLOW/ID`; the command of a call, as `SERVICE.NAME`; the signal that
   * has ended a `waitForAny`.
   */
  readonly target?: string | undefined;
  /** The attempts of a step that have failed. */
  readonly failureCount: number;
  /** The attempts that may have run without leaving an outcome, mostly because a worker died. */
  readonly lostCount?: number;
  /** An attempt has succeeded after it was given up. `result` is that attempt's. */
  readonly isLate?: true;
  readonly result?: unknown;
  /** The error of the last failed attempt, or why a call waits for its service. */
  readonly error?: string | undefined;
}

/** A run as `inspect` gives it. */
export interface RunDetails extends RunSummary {
  readonly input: unknown;
  readonly result?: unknown;
  /** What the function has last published. */
  readonly progress?: unknown;
  /** A step that runs is listed within about a second. */
  readonly steps: readonly StepSummary[];
  /** The names of the signals that no wait has taken, oldest first. */
  readonly unreadSignals: readonly string[];
  /**
   * For a run that has failed or was cancelled: all that has taken effect, or may have, and is not
   * undone. For a completed run: only the effects whose results its function has not used. For a
   * run that has not ended: only such effects from before a `continueAsNew`.
   */
  readonly remaining: readonly RemainingEffect[];
}

/** How a run has ended, if it has. The stamp tells it from other runs with the same id. */
export interface Progress {
  readonly stamp: string;
  readonly ending: RunOutcome | undefined;
  /** Of a child: its parent, as `WORKFLOW/ID`. */
  readonly parent?: string | undefined;
}

/** What an access token for one run can read of it. */
export interface Published {
  readonly status: RunStatus;
  readonly progress?: unknown;
}

/** How many runs a workflow has in each status. */
export type RunCounts = { readonly workflow: string } & Readonly<Record<RunStatus, number>>;

/** The end of a history, and its whole length. */
export interface HistoryTail {
  readonly length: number;
  readonly entries: readonly Entry[];
  /** A signal or an overdue timer is pending, which the worker's next write may fetch. */
  readonly hasBacklog?: boolean;
}

/** What a worker needs to replay a run. `uid` and `repeats` seed its steps' idempotency keys. */
export interface Script extends HistoryTail {
  readonly run: string;
  readonly uid: string;
  readonly stamp: string;
  readonly input?: unknown;
  readonly repeats?: ReadonlyMap<string, number> | undefined;
  /** When the present history began. Only the query has it, as sessions store a claim. */
  readonly beganAtMs?: number | undefined;
}

/** Tells a worker which version of the service it talks to. Version 1 leaves both fields out. */
export interface Versions {
  /** Always 2, because sessions store it with the results of commands, also in a replay. */
  readonly version?: number | undefined;
  /** From version 3 on. */
  readonly laterVersion?: number | undefined;
}

/** The version fields of a `ClaimedRun`. */
export function versionsOf(version: number): Versions {
  return version === 2 ? { version } : { version: 2, laterVersion: version };
}

/** The reverse of `versionsOf`. */
export function versionIn({ version = 1, laterVersion }: Versions): number {
  return laterVersion ?? version;
}

/** A run that a worker has taken. */
export interface ClaimedRun extends Script, Versions {
  readonly token: number;
  /** An earlier worker's lease has expired, so a step may have run without a recorded outcome. */
  readonly wasLost: boolean;
  readonly losses?: Losses | undefined;
  /** See `Run`. */
  readonly keptLength?: number | undefined;
}

/**
 * The bytes of history that come with a `ClaimedRun`. That is usually enough, because the history
 * is short or the worker has seen the run before. Otherwise the worker asks for the rest.
 */
const tailSize = 4_096;

/** The last entries from `from` on that have at most `sizeMax` bytes together. */
export function tailOf({ history }: Run, from = 0, sizeMax: number = tailSize): HistoryTail {
  let at = history.length;
  for (let size = 0; at > from; at--) {
    size += must(history[at - 1], 'a history has no gaps').size;
    if (size > sizeMax) break;
  }
  return { length: history.length, entries: history.slice(at) };
}

/** A run with the end of its history. */
export function scriptOf(run: Run): Script {
  const { key, stamp, repeats } = run;
  const { input } = run.continuation ?? run;
  return { run: key, uid: keyBaseOf(run), stamp, input, repeats, ...tailOf(run) };
}

/** The entries from `from` on that fit into one answer. */
export function pageOf({ history }: Run, from: number): Entry[] {
  let end = from;
  for (let size = 0; end < history.length && size < limits.batchSize; end++)
    size += must(history[end], 'a history has no gaps').size;
  return history.slice(from, end);
}

/** Undefined if the run has not ended. */
export function endingOf({
  key,
  stamp,
  status,
  result,
  error,
  history,
}: Run): RunOutcome | undefined {
  if (!isEnd(status)) return undefined;
  const problem = status === 'failed' ? history.find(isStop)?.error : undefined;
  return { run: key, stamp, status, result, error, ...(problem && { problem }) };
}

/** The answer of a start, or of the query `progress`, for an evicted run whose id is remembered. */
export function progressOfId(run: string, outcome: RememberedOutcome): Progress {
  const error = outcome.status === 'failed' ? 'the reason is no longer kept' : undefined;
  return { stamp: '', ending: { run, stamp: '', ...outcome, error } };
}

/** The answer of the query `published`. */
export function publishedOf({ status, progress }: Run): Published {
  return { status, progress: progress?.value };
}

function summaryOf(run: Run, shard: AnyShard): RunSummary {
  const { key, status, startedAtMs, sinceMs, error, uid } = run;
  return {
    ...nameOf(key),
    status,
    startedAtMs,
    sinceMs,
    waitsFor: isEnd(status) ? undefined : awaitedIn(run, shard),
    error,
    ...(run.isStopping && !isEnd(status) && { isStopping: true }),
    ...(isUnsettledIn(lineOf(shard, run), key) && { isUnsettled: true }),
    cursor: uid,
  };
}

function isUnsettledIn(line: Line | undefined, key: string): boolean {
  return (
    (line?.unsettled?.has(key) || line?.doubted?.has(key) || line?.restored?.has(key)) === true
  );
}

function awaitedIn({ key, waits, listening }: Run, { leases }: AnyShard): string | undefined {
  const isAwaited = ({ name, kind }: Entry): boolean =>
    kind !== 'signal' || listening === undefined || listening.waits.includes(name);
  return leases.get(key)?.steps?.[0]?.name ?? waits?.find(isAwaited)?.name;
}

/** The answer of the query `inspect`. */
export function detailsOf(run: Run, shard: AnyShard): RunDetails {
  const { continuation, progress } = run;
  return {
    ...summaryOf(run, shard),
    input: (continuation ?? run).input,
    result: run.result,
    ...(progress && { progress: progress.value }),
    steps: stepsOf(run, shard.leases.get(run.key)?.steps ?? []),
    unreadSignals: run.signals?.map(({ name }) => name) ?? [],
    remaining: isEnd(run.status) ? remainingEffectsOf(run) : (continuation?.remaining ?? []),
  };
}

function stepsOf(run: Run, running: readonly RunningStep[]): StepSummary[] {
  const steps = new Map<string, StepSummary>();
  const summaryOrNew = (name: string, sinceMs: number): StepSummary =>
    steps.get(name) ?? { name, kind: 'step', status: 'due', sinceMs, failureCount: 0 };
  const endedNames = new Set<string>();
  for (const entry of [...run.history, ...(run.arrived ?? [])]) {
    const name = isEffectNote(entry) ? entry.target : entry.name;
    if (!name) continue;
    steps.set(name, withEntry(summaryOrNew(name, entry.atMs), entry));
    if (!isNote(entry) && isFinal(entry)) endedNames.add(name);
  }
  // A renewal may arrive after the write with a step's outcome, so the lease may list a step that
  // has ended.
  for (const { name, sinceMs } of running)
    if (!endedNames.has(name))
      steps.set(name, { ...summaryOrNew(name, sinceMs), status: 'running', sinceMs });
  for (const [name, { reason }] of run.earlyCalls ?? [])
    steps.set(name, { ...summaryOrNew(name, run.sinceMs), error: reason });
  return [...steps.values()];
}

function withEntry(before: StepSummary, entry: Entry): StepSummary {
  const { kind, state, error } = entry;
  if (kind === 'lost') return { ...before, lostCount: (before.lostCount ?? 0) + 1 };
  if (kind === 'late') return { ...before, isLate: true, result: entry.value };
  if (kind === 'unused' || kind === 'reached' || kind === 'unread') return before;
  if (kind === 'failure' || kind === 'cancel') return before;
  return {
    ...before,
    kind,
    status: state,
    sinceMs: entry.atMs,
    dueMs: isFinal(entry) ? undefined : entry.dueMs,
    target:
      kind === 'signal' && state === 'done' ? entry.target : (before.target ?? targetOf(entry)),
    failureCount: before.failureCount + Number(error !== undefined),
    result: state === 'done' ? entry.value : before.result,
    error: error?.message ?? before.error,
  };
}

const defaultLimit = 100;

/** The newest runs of one partition that fit a listing. */
export function listOf(state: Shards, listing: Listing): RunSummary[] {
  const { workflow, status, unsettled, before, limit = defaultLimit } = listing;
  const prefix = workflow === undefined ? '' : `${workflow}/`;
  const found = [...state.values()].flatMap((shard) => {
    const fitting: string[] = [];
    for (const [key, run] of shard.runs) {
      const fits =
        (status === undefined || statusOf(run) === status) &&
        key.startsWith(prefix) &&
        (before === undefined || uidOf(run) < before) &&
        (!unsettled || isUnsettledIn(shard.lines.get(nameOf(key).workflow), key));
      if (fits) fitting.push(key);
    }
    // The keys are in the order of the runs' starts, but the cursors within one millisecond are not
    // in that order. So the last millisecond is taken whole, even beyond the limit.
    const runs: Run[] = [];
    for (const key of fitting.reverse()) {
      const run = indexedRun(shard, key);
      if (run.startedAtMs < (runs[limit - 1]?.startedAtMs ?? 0)) break;
      runs.push(run);
    }
    return runs.map((run) => summaryOf(run, shard));
  });
  return mergedNewestFirst([found], listing);
}

/** Joins the lists of all partitions. */
export function mergedNewestFirst(
  parts: RunSummary[][],
  { limit = defaultLimit }: Listing,
): RunSummary[] {
  return parts
    .flat()
    .sort((one, other) => (one.cursor < other.cursor ? 1 : -1))
    .slice(0, limit);
}

/** The counts of one partition. */
export function countsOf(state: Shards): RunCounts[] {
  return summedCounts(
    Array.from(state.values(), ({ lines }) =>
      Array.from(lines, ([workflow, { counts }]) => ({ workflow, ...counts })),
    ),
  );
}

/** Joins the counts of several shards or partitions. */
export function summedCounts(parts: RunCounts[][]): RunCounts[] {
  const sums = Array.from(
    Map.groupBy(parts.flat(), ({ workflow }) => workflow),
    ([workflow, all]) => {
      const sum = (status: RunStatus): number => all.reduce((all, each) => all + each[status], 0);
      return { workflow, ...Object.fromEntries(runStatuses.map((each) => [each, sum(each)])) };
    },
  );
  return sums.sort((one, other) => (one.workflow < other.workflow ? -1 : 1)) as RunCounts[];
}

/** For a worker that begins to listen: a shard with unfinished runs, and its ready workflows. */
export type Backlog = readonly [shard: string, ready: readonly string[]];

/** The backlogs of one partition. */
export function backlogsOf(state: Shards): Backlog[] {
  const keptCountOf = ({ failed, finished, setAside, shrunk }: AnyShard): number =>
    failed.keys.size + finished.keys.size + (setAside?.keys.size ?? 0) + (shrunk?.keys.size ?? 0);
  return [...state]
    .filter(([, shard]) => shard.runs.size > keptCountOf(shard))
    .map(([key, { lines, held }]) => [
      key,
      [...lines.keys()].filter((name) => lines.get(name)?.ready.size || held?.has(name)),
    ]);
}

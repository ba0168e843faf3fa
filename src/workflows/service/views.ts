// What the queries of the service, and the answers to workers, show of runs.

import type { Listing } from './inputs.ts';
import {
  type Ending,
  type Entry,
  isEnd,
  isStop,
  type Kind,
  limits,
  nameOf,
  type Run,
  type RunStatus,
  runStatuses,
  type Shards,
} from './state.ts';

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
  /** For the option `before`. */
  readonly cursor: string;
}

export interface StepSummary {
  /** An undo has `undo:` before the name of its step. */
  readonly name: string;
  /** A `place` is the wait for a limit of concurrency. */
  readonly kind: Kind;
  readonly status: 'waiting' | 'due' | 'done' | 'failed';
  /** When it got this status. */
  readonly sinceMs: number;
  /** When a sleep, a timeout or the wait for the next attempt ends. */
  readonly dueMs?: number | undefined;
  /** The run of a child, as `WORKFLOW/ID`; the command of a call, as `SERVICE.NAME`. */
  readonly target?: string | undefined;
  /** The attempts of a step that have failed. */
  readonly failureCount: number;
  readonly result?: unknown;
  /** Of the last failed attempt. */
  readonly error?: string | undefined;
}

export interface RunDetails extends RunSummary {
  readonly input: unknown;
  readonly result?: unknown;
  /** A step is listed once its first attempt has ended. */
  readonly steps: readonly StepSummary[];
  /** The names of the signals that no `waitFor` has taken, oldest first. */
  readonly unreadSignals: readonly string[];
}

export type RunCounts = { readonly workflow: string } & Readonly<Record<RunStatus, number>>;

/** The end of a history, and its whole length. */
export interface Tail {
  readonly length: number;
  readonly entries: readonly Entry[];
}

/** A run as a worker needs it. */
export interface Script extends Tail {
  readonly run: string;
  readonly uid: string;
  readonly stamp: string;
  readonly input?: unknown;
  readonly repeats?: ReadonlyMap<string, number> | undefined;
}

export interface Claim extends Script {
  readonly token: number;
  /** A step may have been running on a worker that has fallen silent. */
  readonly wasLost: boolean;
}

/** Most workers have seen a run before, or it is short. The others ask for the rest. */
const tailSize = 4_096;

/** The last entries from `from` on that have `sizeMax` bytes together. */
export function tailOf({ history }: Run, from = 0, sizeMax: number = tailSize): Tail {
  let at = history.length;
  for (let size = 0; at > from; at--) {
    size += (history[at - 1] as Entry).size;
    if (size > sizeMax) break;
  }
  return { length: history.length, entries: history.slice(at) };
}

export function scriptOf(run: Run): Script {
  const { key, uid, stamp, input, repeats } = run;
  return { run: key, uid, stamp, input, repeats, ...tailOf(run) };
}

export function pageOf({ history }: Run, from: number): Entry[] {
  let end = from;
  for (let size = 0; end < history.length && size < limits.batchSize; end++)
    size += (history[end] as Entry).size;
  return history.slice(from, end);
}

export function endingOf({ key, stamp, status, result, error }: Run): Ending | undefined {
  return isEnd(status) ? { run: key, stamp, status, result, error } : undefined;
}

function summaryOf({ key, status, startedAtMs, sinceMs, waits, error, uid }: Run): RunSummary {
  const waitsFor = waits?.[0]?.name;
  return { ...nameOf(key), status, startedAtMs, sinceMs, waitsFor, error, cursor: uid };
}

export function detailsOf(run: Run): RunDetails {
  const steps = new Map<string, StepSummary>();
  for (const entry of [...run.history, ...(run.arrived ?? [])]) {
    if (isStop(entry)) continue;
    const { name, state, error } = entry;
    const before = steps.get(name);
    steps.set(name, {
      name,
      kind: entry.kind as Kind,
      status: state,
      sinceMs: entry.atMs,
      dueMs: entry.dueMs,
      target: before?.target ?? targetOf(entry),
      failureCount: (before?.failureCount ?? 0) + Number(error !== undefined),
      result: state === 'done' ? entry.value : undefined,
      error: error?.message ?? before?.error,
    });
  }
  return {
    ...summaryOf(run),
    input: run.input,
    result: run.result,
    steps: [...steps.values()],
    unreadSignals: run.signals?.map(({ name }) => name) ?? [],
  };
}

function targetOf({ kind, target, command, key }: Entry): string | undefined {
  if (kind === 'child') return `${target}/${key}`;
  return kind === 'call' ? `${target}.${command}` : undefined;
}

const usualLimit = 100;

export function listOf(state: Shards, listing: Listing): RunSummary[] {
  const { workflow, status, before = '~', limit = usualLimit } = listing;
  const prefix = workflow === undefined ? '' : `${workflow}/`;
  const found = [...state.values()].flatMap(({ runs }) => {
    const fitting: Run[] = [];
    for (const run of runs.values())
      if ((status ?? run.status) === run.status && run.key.startsWith(prefix) && run.uid < before)
        fitting.push(run);
    // They are in the order of their starts, but the cursors of one millisecond are not.
    const oldestMs = fitting.at(-limit)?.startedAtMs ?? 0;
    return fitting.slice(fitting.findLastIndex((run) => run.startedAtMs < oldestMs) + 1);
  });
  return newest([found.map(summaryOf)], listing);
}

export function newest(parts: RunSummary[][], { limit = usualLimit }: Listing): RunSummary[] {
  return parts
    .flat()
    .sort((one, other) => (one.cursor < other.cursor ? 1 : -1))
    .slice(0, limit);
}

export function countsOf(state: Shards): RunCounts[] {
  return added(
    Array.from(state.values(), ({ lines }) =>
      Array.from(lines, ([workflow, { counts }]) => ({ workflow, ...counts })),
    ),
  );
}

export function added(parts: RunCounts[][]): RunCounts[] {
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

export function backlogsOf(state: Shards): Backlog[] {
  return [...state]
    .filter(([, { runs, failed, finished }]) => runs.size > failed.keys.size + finished.keys.size)
    .map(([key, { lines }]) => [
      key,
      [...lines.keys()].filter((name) => lines.get(name)?.ready.size),
    ]);
}

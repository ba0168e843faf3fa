// The query `timeline`, which the dashboard draws: a page of the steps of a run, each with its
// attempts. It is not public, and unlike `inspect` its answer does not grow with the history.

import type { Problem } from '../problems.ts';
import { type Entry, isEffectNote, isNote, isStop, isUndo } from './entries.ts';
import { timeInId } from './key-base.ts';
import { refusalOfRetry } from './run-commands.ts';
import { type AnyShard, nameOf, type Run, type RunName } from './state.ts';
import { detailsOf, type RunDetails, type StepSummary } from './views.ts';

/** The limits of one answer. Of the phases of a step, the last ones are kept. */
export const timelineLimits = { stepsMax: 50, phasesMax: 20, namesMax: 100 } as const;

/** Which steps of which run. */
export interface TimelineRequest extends RunName {
  /**
   * The position of the page's first step. With `isNarrowed`, it counts only the selected steps.
   */
  readonly from?: number | undefined;
  /** Only undos (compensations), and the steps that are not done or have not succeeded at once. */
  readonly isNarrowed?: boolean | undefined;
  /** The one step whose input and result are wanted. */
  readonly opened?: string | undefined;
}

/** An attempt, a wait, or the pause between two attempts. */
export interface Phase {
  readonly outcome: 'done' | 'failed' | 'lost' | 'pause' | 'open';
  readonly fromMs: number;
  /** Absent while it lasts. */
  readonly untilMs?: number | undefined;
  /**
   * The history records only the end of a first attempt, so `fromMs` is the time of the write
   * before that, or of the retry of the run.
   */
  readonly isStartUnknown?: boolean;
  /** It has followed a retry whose time is not kept, so `fromMs` is only its end. */
  readonly isLengthUnknown?: boolean;
  /** Except in the opened step, it has only a name and a message. */
  readonly error?: Problem | undefined;
}

/** Only the opened step has `input` and `result`. */
export interface TimelineStep extends StepSummary {
  readonly phases: readonly Phase[];
  readonly input?: unknown;
}

/** The answer of the query. */
export interface Timeline extends RunDetails {
  readonly steps: readonly TimelineStep[];
  readonly from: number;
  readonly stepsMax: number;
  readonly stepCount: number;
  readonly narrowedCount: number;
  readonly remainingCount: number;
  readonly parent?: RunName | undefined;
  /** What has made the run stop. */
  readonly problem?: Problem | undefined;
  /** Why a retry would be refused with RETRY_UNSAFE. */
  readonly obstacle?: string | undefined;
  readonly hasContinued: boolean;
  /**
   * From the last thing that the history keeps to the last retry of the run. The attempts that
   * retries have dropped lie in it.
   */
  readonly retryWait?: { readonly fromMs: number; readonly untilMs: number } | undefined;
}

/** When the present history began, and when the run was last retried since. */
interface Beginnings {
  readonly firstMs: number;
  readonly retriedMs: number | undefined;
}

/** A position beyond the last step gives the last page. */
export function timelineOf(
  run: Run,
  { shard, version }: { readonly shard: AnyShard; readonly version: number },
  request: TimelineRequest,
): Timeline {
  const { stepsMax, phasesMax, namesMax } = timelineLimits;
  const details = detailsOf(run, shard);
  const narrowed = details.steps.filter(isNoteworthy);
  const all = request.isNarrowed ? narrowed : details.steps;
  const lastFrom = Math.max(0, Math.ceil(all.length / stepsMax) - 1) * stepsMax;
  const from = Math.min(request.from ?? 0, lastFrom);
  const page = all.slice(from, from + stepsMax);
  const entries = [...run.history, ...(run.arrived ?? [])];
  const beginnings = beginningsOf(run);
  const phases = phasesOf(entries, page, beginnings);
  const steps = page.map((step): TimelineStep => {
    const stepPhases = withRunning(phases.get(step.name) ?? [], step).slice(-phasesMax);
    if (step.name !== request.opened)
      return { ...step, result: undefined, phases: stepPhases.map(withShortError) };
    const hasInput = step.kind === 'call' || step.kind === 'child';
    const input = hasInput ? entries.find(({ name }) => name === step.name)?.value : undefined;
    return { ...step, input, phases: stepPhases };
  });
  return {
    ...details,
    steps,
    from,
    stepsMax,
    stepCount: details.steps.length,
    narrowedCount: narrowed.length,
    remaining: details.remaining.slice(0, namesMax),
    remainingCount: details.remaining.length,
    parent: run.parent && nameOf(run.parent.run),
    problem: run.history.find(isStop)?.error,
    obstacle: run.status === 'failed' ? refusalOfRetry(run, { version }) : undefined,
    hasContinued: run.continuation !== undefined,
    retryWait: retryWaitOf(entries, beginnings),
  };
}

/**
 * The history has no entry for every retry. But a retry, as `continueAsNew`, gives the run a new
 * stamp, and that is a UUID of version 7, whose first 48 bits are its time.
 */
function beginningsOf({ uid, stamp, continuation, startedAtMs }: Run): Beginnings {
  return {
    firstMs: continuation === undefined ? startedAtMs : timeInId(continuation.uid),
    retriedMs: stamp === (continuation?.uid ?? uid) ? undefined : timeInId(stamp),
  };
}

function retryWaitOf(
  entries: readonly Entry[],
  { firstMs, retriedMs }: Beginnings,
): Timeline['retryWait'] {
  if (retriedMs === undefined) return undefined;
  const lastKept = entries.findLast((entry) => !isNote(entry) && entry.atMs < retriedMs);
  return { fromMs: lastKept?.atMs ?? firstMs, untilMs: retriedMs };
}

function isNoteworthy({ name, status, failureCount, lostCount = 0 }: StepSummary): boolean {
  return status !== 'done' || failureCount + lostCount > 0 || isUndo(name);
}

function phasesOf(
  entries: readonly Entry[],
  steps: readonly StepSummary[],
  { firstMs, retriedMs = -Infinity }: Beginnings,
): Map<string, Phase[]> {
  const phases = new Map(steps.map(({ name }): [string, Phase[]] => [name, []]));
  // Entries of one write have one time, which tells nothing about the start of any of them. So the
  // time of the write before is used.
  let [earlierMs, lastMs] = [firstMs, firstMs];
  /** The steps that a retry has dropped. Only the first such retry leaves a note, with its time. */
  const dropped = new Set<string | undefined>();
  for (const entry of entries) {
    const { kind, target, atMs } = entry;
    if (atMs > lastMs) [earlierMs, lastMs] = [lastMs, atMs];
    if (kind === 'reached') dropped.add(target);
    const name = isEffectNote(entry) ? (target ?? '') : entry.name;
    const stepPhases = phases.get(name);
    if (stepPhases === undefined) continue;
    if (atMs > retriedMs) addEntry(stepPhases, entry, Math.max(earlierMs, retriedMs));
    else addEntry(stepPhases, entry, dropped.has(name) ? undefined : earlierMs);
  }
  return phases;
}

/** @param earlierMs the earliest start of a first attempt; undefined if nothing is known of it */
function addEntry(phases: Phase[], entry: Entry, earlierMs: number | undefined): void {
  const { kind, state, atMs, error } = entry;
  if (kind === 'unused') return;
  const open = phases.at(-1)?.untilMs === undefined ? phases.pop() : undefined;
  if (open?.outcome === 'pause') phases.push({ ...open, untilMs: atMs });
  if (state === 'due' || (state === 'waiting' && kind !== 'step')) {
    phases.push(open?.outcome === 'open' ? open : { outcome: 'open', fromMs: atMs });
    return;
  }
  const start =
    open?.outcome === 'open'
      ? { fromMs: open.fromMs }
      : estimatedStart(atMs, open === undefined ? earlierMs : atMs);
  const outcome = kind === 'lost' ? 'lost' : state === 'done' ? 'done' : 'failed';
  phases.push({ ...start, outcome, untilMs: atMs, error });
  if (state === 'waiting') phases.push({ outcome: 'pause', fromMs: atMs });
}

function estimatedStart(untilMs: number, earlierMs: number | undefined): Omit<Phase, 'outcome'> {
  return earlierMs === undefined
    ? { fromMs: untilMs, isStartUnknown: true, isLengthUnknown: true }
    : { fromMs: Math.min(earlierMs, untilMs), isStartUnknown: true };
}

/** A first attempt that is under way has no entry yet. */
function withRunning(phases: Phase[], { status, sinceMs }: StepSummary): Phase[] {
  if (status !== 'running' || phases.at(-1)?.outcome === 'open') return phases;
  const ended = phases.map((phase) => ({ ...phase, untilMs: phase.untilMs ?? sinceMs }));
  return [...ended, { outcome: 'open', fromMs: sinceMs }];
}

function withShortError({ error, ...phase }: Phase): Phase {
  return { ...phase, error: error && { name: error.name, message: error.message.slice(0, 200) } };
}

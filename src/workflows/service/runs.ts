// The life cycle of a run. It is `ready` until a worker leases it, and then `running`. It is
// `waiting` while it needs no worker, until one of its waits has an outcome. After its end, it is
// retained for a while (`retention.ts`). Every command changes runs through these functions, which
// keep the indexes of their shard up to date.

import { assert, must } from '../../base/assert.ts';
import { hasBuffers } from '../buffers.ts';
import { kommanderProblem } from '../problems.ts';
import { hasRule } from './earlier/rules.ts';
import { type Change, type Entry, hasEffect, isNote, isStop, noteOf, sizeOf } from './entries.ts';
import { endOvertaking, unhold } from './held-runs.ts';
import {
  answerParent,
  keepingParentInformed,
  leavePlace,
  releaseChildren,
  stopChildren,
} from './messages.ts';
import { indexUnsettled, keep, unretainRun } from './retention.ts';
import { countGrowth } from './room.ts';
import {
  type EndStatus,
  isEnd,
  type Line,
  limits,
  lineOf,
  nameOf,
  type Run,
  type RunStatus,
  runStatuses,
  type Shard,
  type Turn,
} from './state.ts';
import { storableCopy } from './values.ts';
import { endingOf } from './views.ts';

/**
 * The event `ended` leaves out a larger result, because every listener reads every event. A caller
 * that needs the result asks for it.
 */
const eventResultSizeMax = 4_096;
const checkTimer = 'check';

/** Adds a new run to its shard and to the counts of its workflow. */
export function addRun({ runs, lines }: Shard, run: Run): void {
  assert(!runs.has(run.key), 'a key has one run');
  const { workflow } = nameOf(run.key);
  const line = lines.get(workflow) ?? {
    counts: Object.fromEntries(runStatuses.map((status) => [status, 0])) as Line['counts'],
    ready: new Set(),
    stuck: new Set(),
  };
  lines.set(workflow, line);
  line.counts[run.status] += 1;
  runs.set(run.key, run);
}

/** Moves a run between the indexes. A run that leaves `running` loses its lease. */
export function setStatus(turn: Turn, run: Run, status: RunStatus): void {
  const { shard, context } = turn;
  const { key, status: before } = run;
  if (status === before) return;
  const line = lineOf(shard, run);
  assert(line.counts[before] > 0, 'a line counts each of its runs');
  line.counts[before] -= 1;
  line.counts[status] += 1;
  if (run.depth !== undefined && (status === 'running' || before === 'running'))
    line.runningChildCount = (line.runningChildCount ?? 0) + (status === 'running' ? 1 : -1);
  run.status = status;
  run.sinceMs = context.timeMs;
  if (before === 'ready' || before === 'stuck') line[before].delete(key);
  if (before === 'ready') unhold(shard, key);
  if (status === 'ready' || status === 'stuck') line[status].add(key);
  if (status === 'ready' && line.ready.size === 1) context.emit('ready', nameOf(key).workflow);
  if (before === 'stuck') run.error = undefined;
  // `endRun` counts a run once it has its result.
  if (!isEnd(status)) countGrowth(turn, run, before === 'running');
  if (before !== 'running') return;
  takeArrived(run);
  assert(shard.leases.delete(key), 'a running run has a lease');
  if (shard.leases.size === 0) context.cancelTimer(checkTimer);
}

/**
 * Gives the run to a worker. The lease is measured in the shard's periodic checks (`planCheck`).
 * @param codeMark a hash of the option `removed` in the worker's code; 0 without that option
 * @returns the token that the worker's writes need
 */
export function leaseRun(turn: Turn, run: Run, leaseMs: number, codeMark = 0): number {
  const { shard } = turn;
  assert(!shard.leases.has(run.key), 'a run has one worker at a time');
  if (shard.leases.size === 0) planCheck(turn);
  const checkCount = Math.ceil(leaseMs / limits.checkMs);
  shard.lastToken += 1;
  const newLease = { token: shard.lastToken, checkCount, missedCount: 0 };
  shard.leases.set(run.key, codeMark === 0 ? newLease : { ...newLease, codeMark });
  setStatus(turn, run, 'running');
  return shard.lastToken;
}

/**
 * Sets the timer at which the shard looks for expired leases. All shards choose the same times, so
 * that one entry of the log fires all their timers.
 */
export function planCheck({ context }: Turn): void {
  const afterMs = limits.checkMs - (context.timeMs % limits.checkMs);
  context.setTimer(checkTimer, { afterMs }, 'check', context.key);
}

/** Sets the timer of the wait `name`. If `name` is empty, the timer only wakes the run. */
export function setTimer({ context }: Turn, run: Run, name: string, atMs: number): void {
  context.setTimer(run.uid + name, { atMs }, 'due', { run: run.key, name });
}

/** Makes the entry for a change, and adds its size to the run's. The caller stores the entry. */
export function entryOf({ context, version }: Turn, run: Run, change: Change): Entry {
  const { afterMs, ...rest } = change;
  const entry = { ...rest, atMs: context.timeMs };
  if (afterMs !== undefined) entry.dueMs = context.timeMs + afterMs;
  if (isStop(change)) run.isStopping = true;
  // A stop (failure or cancellation) records the service's version, which sets the retry rules.
  if (isStop(change) && hasRule(version, 'checksFollowers')) entry.version = version;
  run.size += change.size;
  return isNote(change) ? { ...entry, isOptional: true } : entry;
}

/**
 * Records what has happened outside of the run's function, such as the outcome of a wait. If a
 * worker holds the run, the entry waits in `run.arrived` until that worker's next write, so that
 * the history has the order in which the function saw things. It does not reopen an ended run.
 */
export function recordArrival(turn: Turn, run: Run, change: Change): void {
  if (isEnd(run.status)) return amend(turn, run, change);
  const entry = entryOf(turn, run, change);
  if (run.status !== 'running') {
    run.history.push(entry);
    setStatus(turn, run, 'ready');
  } else if (run.arrived === undefined) {
    run.arrived = [entry];
    turn.context.emit('arrived', run.key);
  } else run.arrived.push(entry);
}

/** Appends to the history of an ended run, whose calls, children and steps may finish later. */
function amend(turn: Turn, run: Run, change: Change): void {
  unretainRun(turn.shard, run);
  const entry = entryOf(turn, run, change);
  keepingParentInformed(turn, run, () => run.history.push(entry));
  if (run.status === 'completed') noteUnused(turn, run, [entry]);
  keep(turn, run);
}

/**
 * Adds a note (bookkeeping entry) `unused` for each step, call or child that has succeeded, so that
 * its side effect is reported as left over.
 * @param entries have arrived too late for the function to see them
 */
export function noteUnused(turn: Turn, run: Run, entries: readonly Entry[]): void {
  for (const entry of entries)
    if (hasEffect(entry) && entry.state === 'done')
      run.history.push(entryOf(turn, run, noteOf('unused', entry.name)));
}

/** Moves the entries that have arrived while a worker held the run into the history. */
export function takeArrived(run: Run): void {
  if (run.arrived === undefined) return;
  for (const entry of run.arrived) run.history.push(entry);
  run.arrived = undefined;
}

/** Ends an open wait with its outcome. */
export function endWait(
  turn: Turn,
  run: Run,
  wait: Entry,
  outcome: Omit<Change, 'name' | 'kind'>,
): void {
  const { name, kind, dueMs, hasUndo } = wait;
  const at = run.waits?.indexOf(wait) ?? -1;
  assert(at >= 0, 'a wait ends once');
  run.waits?.splice(at, 1);
  if (run.waits?.length === 0) run.waits = undefined;
  if (dueMs !== undefined) turn.context.cancelTimer(run.uid + name);
  // The wait has its outcome, so it is no longer one whose answer a recovery may have lost.
  const { doubted } = lineOf(turn.shard, run);
  const names = doubted?.get(run.key);
  if (names?.delete(name) && names.size === 0) doubted?.delete(run.key);
  recordArrival(turn, run, { name, kind, ...outcome, ...(hasUndo && { hasUndo }) });
}

/**
 * Forgets an early call: a call of a command that was refused because its service did not have the
 * needed version yet. Such a call is sent again by a timer (`waits.ts`).
 */
export function forgetEarlyCall({ shard, context }: Turn, run: Run, name: string): void {
  if (!run.earlyCalls?.delete(name)) return;
  context.cancelTimer(run.uid + name);
  if (run.earlyCalls.size > 0) return;
  run.earlyCalls = undefined;
  lineOf(shard, run).early?.delete(run.key);
}

/**
 * Gives up the early calls that `isDropped` selects, unless they have been sent again. They have
 * not run, so they need no undo.
 */
export function dropEarlyCalls(turn: Turn, run: Run, isDropped: (name: string) => boolean): void {
  for (const wait of run.waits?.slice() ?? []) {
    if (run.earlyCalls?.get(wait.name)?.isSent !== false || !isDropped(wait.name)) continue;
    forgetEarlyCall(turn, run, wait.name);
    endWait(turn, run, wait, notBegun(wait));
  }
}

/** The outcome of a call or child that is not sent, because its run no longer wants it. */
export function notBegun({ name }: Entry): Omit<Change, 'name' | 'kind'> {
  const error = kommanderProblem('ABORTED', 'it has not begun, because the run had stopped');
  return { state: 'failed', error, size: sizeOf(name, 0, error) };
}

/**
 * Ends all that a function has left open. Calls and children cannot be taken back, so their waits
 * stay, and their answers are still recorded.
 */
export function closeWaits(turn: Turn, run: Run): void {
  if (run.waits === undefined) return;
  lineOf(turn.shard, run).doubted?.delete(run.key);
  dropEarlyCalls(turn, run, () => true);
  stopChildren(turn, run);
  for (const name of [...(run.earlyCalls?.keys() ?? [])]) forgetEarlyCall(turn, run, name);
  const waits = run.waits ?? [];
  const timed = waits.filter(({ dueMs }) => dueMs !== undefined);
  for (const { name } of timed.slice(-limits.cancelledTimersMax))
    turn.context.cancelTimer(run.uid + name);
  const sent = waits.filter(({ kind }) => kind === 'call' || kind === 'child');
  run.waits = sent.length === 0 ? undefined : sent;
  if (run.hasOverdue) run.hasOverdue = false;
}

/** How a run is to end. */
export interface End {
  readonly status: EndStatus;
  readonly result?: unknown;
  readonly error?: string | undefined;
  /** The parent is not told of this end, because the caller of `endRun` resumes the run at once. */
  readonly isKeptFromParent?: boolean;
}

/** Ends a run, and tells its parent, its children, its limit of concurrency and its callers. */
export function endRun(turn: Turn, run: Run, end: End, resultSize = 0): void {
  const { status, result, error, isKeptFromParent } = end;
  assert(!isEnd(run.status), 'a run ends once, unless it is reopened');
  assert(status !== 'completed' || !run.isStopping, 'a run that has stopped does not complete');
  // `closeWaits` makes open calls and children fail. If the parent resumes this run later, the note
  // `unused` makes them run again, instead of giving those failures to the function.
  if (run.parent !== undefined && !run.isStopping)
    for (const { name } of run.waits?.filter(hasEffect) ?? [])
      run.history.push(entryOf(turn, run, noteOf('unused', name)));
  closeWaits(turn, run);
  const { arrived = [], status: before } = run;
  setStatus(turn, run, status);
  if (status === 'completed') noteUnused(turn, run, arrived);
  run.result = result;
  run.error = error;
  run.size += resultSize;
  countGrowth(turn, run, before === 'running');
  endOvertaking(turn, run);
  // A child is pinned (exempt from eviction) so that its parent can undo it, which applies only if
  // it has completed. Once a run cannot be undone any more, its own children are unpinned too.
  if (run.isPinned && status !== 'completed') run.isPinned = false;
  if (!run.isPinned) releaseChildren(turn, run);
  // Another run may now take this one's place under the limit of concurrency.
  leavePlace(turn, run);
  if (!isKeptFromParent) answerParent(turn, run);
  const ending = must(endingOf(run), 'the run has ended');
  const isPartial = resultSize > eventResultSizeMax || hasBuffers(result);
  turn.context.emit('ended', isPartial ? { ...ending, result: undefined, isPartial } : ending);
  keep(turn, run);
}

/** Makes a run that has ended ready again, for a retry or for an undo. */
export function reopen(turn: Turn, run: Run): void {
  assert(isEnd(run.status), 'only a run that has ended is reopened');
  assert(!run.isShrunk, 'no worker gets a run that has shrunk');
  unretainRun(turn.shard, run);
  if (run.status === 'completed') run.size -= storableCopy('the result', run.result).size;
  run.result = undefined;
  run.error = undefined;
  setStatus(turn, run, 'ready');
  indexUnsettled(turn.shard, run);
}

// Delivers signals (named messages from outside) to the waits of a workflow run, in order. A run
// has one queue of unread signals for all names.
//
// Not every open wait may take a signal: one may have lost a `Promise.race`, which only the worker
// that runs the function can know. So each write of the worker lists the waits that are listening.
// That list is current only while the function has seen its whole history, so a signal leaves the
// queue only then: at once if the run is idle, or else at the worker's next write. What has to wait
// for that write, signals as well as timers that are due after them, is the run's backlog. So no
// signal overtakes another, and none goes to a wait that has lost a race.

import type { Refusal } from '../../index.ts';
import { kommanderProblem } from '../problems.ts';
import { hasRule } from './earlier/rules.ts';
import { type Entry, listedSignalsOf, sizeOf } from './entries.ts';
import type { KeyedSignal, Relist, Signal } from './inputs.ts';
import { endWait, setStatus, setTimer } from './runs.ts';
import { runAt } from './shard-runs.ts';
import { isEnd, type Listening, limits, type Run, type Turn, type UnreadSignal } from './state.ts';
import { storableCopy } from './values.ts';

type Refused = Refusal<'RUN_ENDED' | 'TOO_MANY_SIGNALS', undefined>;

/** A signal, and the wait that may take it. */
interface Match {
  readonly signal: UnreadSignal;
  readonly wait: Entry;
}

/** Accepts a signal for a run. */
export function signal(turn: Turn, run: Run, { name, data }: Signal): undefined | Refused {
  const { context } = turn;
  if (isEnd(run.status)) return context.refuse('RUN_ENDED');
  // Signals are numbered, so that requeuing keeps their order.
  const number = hasRule(turn.version, 'requeuesSignals')
    ? { number: (run.signalCount ?? 0) + 1 }
    : undefined;
  const accepted = { ...unreadOf(name, data, context.timeMs), ...number };
  const wait = takerOf(run, accepted);
  const isFull = (run.signals?.length ?? 0) >= limits.signalsMax;
  if (wait === undefined && (isFull || run.size + accepted.size > limits.runSizeMax))
    return context.refuse('TOO_MANY_SIGNALS');
  if (number !== undefined) run.signalCount = number.number;
  if (wait !== undefined) {
    endWaitWithSignal(turn, run, { signal: accepted, wait });
    return undefined;
  }
  run.signals ??= [];
  run.signals.push(accepted);
  run.size += accepted.size;
  if (!run.waits?.some((each) => isFor(each, accepted))) {
    // No open wait is for this signal. But a deployment may have added it to an open `waitForAny`,
    // which only the workers can tell.
    if (!run.waits?.some(({ signals }) => signals)) return undefined;
    if (isAtRest(run)) setStatus(turn, run, 'ready');
    if (hasRule(turn.version, 'reportsUnlistedSignals')) context.emit('unlisted', run.key);
    return undefined;
  }
  // If the last write had no `listening`, only a worker can tell whether that wait is listening.
  if (run.listening === undefined && isAtRest(run)) setStatus(turn, run, 'ready');
  else notifyWorker(turn, run);
  return undefined;
}

/** Accepts a signal, unless one with this name and key was accepted before. */
export function signalOnce(turn: Turn, run: Run, given: KeyedSignal): undefined | Refused {
  const key = JSON.stringify([given.name, given.idempotencyKey]);
  if (run.signalKeys?.has(key)) return undefined;
  // A refusal throws, so a refused signal does not use its key up.
  signal(turn, run, given);
  run.signalKeys ??= new Set();
  run.signalKeys.add(key);
  run.size += key.length;
  const [oldest = key] = run.signalKeys;
  if (run.signalKeys.size > limits.signalKeysMax) {
    run.signalKeys.delete(oldest);
    run.size -= oldest.length;
  }
  return undefined;
}

/** A signal as the queue has it. @throws INVALID_ARGUMENT if its data cannot be stored */
export function unreadOf(name: string, data: unknown, atMs: number): UnreadSignal {
  const { value, size } = storableCopy('the data of the signal', data);
  return { name, value, size: sizeOf(name, size), atMs };
}

/** Returns signals to the head of the queue, because the function has not seen them. */
export function requeueSignals(run: Run, signals: readonly UnreadSignal[]): void {
  if (signals.length === 0) return;
  run.signals = [...signals, ...(run.signals ?? [])];
  for (const { size } of signals) run.size += size;
}

/**
 * Handles the history entry `unread`, by which a worker reports a signal that the function never
 * saw: the signal returns to the queue, and its wait is open again. A copy of the note takes the
 * place of the outcome, so that all other entries keep their positions.
 */
export function reopenSignalWait(turn: Turn, run: Run, note: Entry): void {
  const { history } = run;
  const isOwn = ({ name, kind }: Entry): boolean => kind === 'signal' && name === note.target;
  const at = history.findLastIndex(isOwn);
  const [wait, outcome] = [history.find(isOwn), history[at]];
  if (wait?.state !== 'waiting' || outcome?.state !== 'done') return;
  const name = outcome.target ?? wait.target;
  if (name === undefined) return;
  history[at] = { ...note };
  run.size += note.size - outcome.size;
  const { value, size, atMs, signalNumber: number } = outcome;
  requeueSignals(run, [{ name, value, size, atMs, ...(number && { number }) }]);
  run.signals?.sort((one, other) => (one.number ?? 0) - (other.number ?? 0));
  run.waits = [wait, ...(run.waits ?? [])];
  if (wait.dueMs !== undefined) setTimer(turn, run, wait.name, wait.dueMs);
}

/** Gives each open `waitForAny` the signals that the code of the worker which writes lists. */
export function updateAwaitedSignals({ version }: Turn, run: Run, listening: Listening): void {
  const changed = new Map(listening.changed);
  for (const wait of run.waits ?? []) {
    const signals = wait.signals && changed.get(wait.name)?.slice();
    // Version 3 overwrites the list, so a worker that remembers the first one misses the change.
    if (hasRule(version, 'keepsFirstSignalList') && (signals ?? wait.presentSignals))
      Object.assign(wait, { presentSignals: signals });
    else if (signals !== undefined) Object.assign(wait, { signals });
  }
}

/** A worker says that its code lists further signals, although it does not hold the run. */
export function relist(turn: Turn, { run: key, stamp, changed }: Relist): void {
  const run = runAt(turn.shard, key);
  if (run?.stamp !== stamp) return;
  for (const signal of run.signals ?? []) {
    const [name] = changed.find(([, signals]) => signals.includes(signal.name)) ?? [];
    if (name === undefined) continue;
    signal.listedBy = name;
    if (isAtRest(run)) setStatus(turn, run, 'ready');
    else notifyWorker(turn, run);
  }
}

/** The wait that takes a new signal at once. */
function takerOf(run: Run, signal: UnreadSignal): Entry | undefined {
  if (!isAtRest(run)) return undefined;
  return listeningWaitFor(run, signal, { mayGoFirst: !run.signals?.length });
}

/**
 * Whether the function has seen its whole history, so that the list `listening` is up to date. A
 * `lossCount` above 0 means that the run only pauses, after its worker's lease has expired.
 */
function isAtRest({ status, lossCount }: Run): boolean {
  return status === 'waiting' && lossCount === 0;
}

function listeningWaitFor(
  { waits, listening }: Run,
  signal: UnreadSignal,
  { mayGoFirst, skipsLate }: { readonly mayGoFirst: boolean; readonly skipsLate?: boolean },
): Entry | undefined {
  // A `waitForAny` takes no signal that came after its deadline. That can happen even to a new
  // wait, whose deadline may be in the past.
  const isLate = (wait?: Entry): boolean =>
    wait?.signals !== undefined && (signal.atMs ?? 0) > (wait.dueMs ?? Infinity);
  // A yielding `waitForAny` is abandoned, so it borrows nothing that only other code lists.
  const listens = (wait: Entry) =>
    listening?.waits.includes(wait.name) &&
    isFor(wait, listening.yielding?.includes(wait.name) ? { name: signal.name } : signal);
  const wait = waits?.find((each) => listens(each) && !(skipsLate && isLate(each)));
  if (isLate(wait)) return undefined;
  // The worker marks a wait as `yielding` if it is to let older signals go first.
  return mayGoFirst || !listening?.yielding?.includes(wait?.name ?? '') ? wait : undefined;
}

/** Whether a wait lists a signal. */
export function isFor(
  wait: Entry,
  { name, listedBy }: Pick<UnreadSignal, 'name' | 'listedBy'>,
): boolean {
  return listedSignalsOf(wait).includes(name) || (wait.kind === 'signal' && wait.name === listedBy);
}

/** Asks the worker that holds a run to write soon. The write says which waits are listening. */
export function notifyWorker({ shard, context }: Turn, run: Run): void {
  const held = shard.leases.get(run.key);
  if (held === undefined || held.hasBacklog) return;
  held.hasBacklog = true;
  context.emit('arrived', run.key);
}

/**
 * Ends a sleep or a timeout. But a signal that came in time may still be queued, because the worker
 * has not written since. The timer must not overtake it, so it is then only marked as overdue
 * (`hasOverdue`), and `serveBacklog` ends it after the worker's next write.
 */
export function timeOut(turn: Turn, run: Run, wait: Entry): void {
  const hasEarlier = run.hasOverdue || (run.signals?.length ?? 0) > 0;
  // A worker is asked even at rest: its code may list one of those signals.
  if (
    hasRule(turn.version, 'reportsUnlistedSignals') &&
    hasEarlier &&
    wait.kind === 'signal' &&
    isAtRest(run)
  )
    setStatus(turn, run, 'ready');
  const mayWait = !isAtRest(run) && (run.listening !== undefined || hasBacklog(run));
  if (!mayWait || !hasEarlier) return endWaitByTimer(turn, run, wait);
  run.hasOverdue = true;
  notifyWorker(turn, run);
}

/** Whether a write of the worker may bring it a signal or an overdue timer. */
export function hasBacklog({ hasOverdue, signals, waits }: Run): boolean {
  if (hasOverdue) return true;
  if (!signals?.length) return false;
  const names = new Set(signals.map(({ name }) => name));
  const listing = new Set(signals.map(({ listedBy }) => listedBy));
  const isServed = (wait: Entry): boolean =>
    listing.has(wait.name) || listedSignalsOf(wait).some((name) => names.has(name));
  return waits?.some(isServed) === true;
}

/**
 * Called when a worker has written, for a run with `listening`. Gives the function the next signal,
 * or the timers that were due before it. It gets one signal at a time, because each may change what
 * it listens for.
 */
export function serveBacklog(turn: Turn, run: Run): void {
  // The function has yet to see these entries, so `listening` may be outdated.
  if (run.arrived !== undefined) return;
  const match = nextMatch(turn, run);
  const signalMs = match === undefined ? Infinity : (match.signal.atMs ?? 0);
  const hasEndedTimers = endOverdue(turn, run, signalMs);
  if (match === undefined || hasEndedTimers || match.signal.outdatedBy !== undefined) return;
  deliverSignal(turn, run, match);
}

/** Why a run that is to wait must be stuck instead: its next signal may no longer be true. */
export function outdatedSignalProblem(turn: Turn, run: Run): string | undefined {
  const { signal, wait } = nextMatch(turn, run) ?? {};
  if (signal?.outdatedBy === undefined) return undefined;
  return `the wait "${wait?.name}" would take the signal "${signal.name}", which came after ${signal.outdatedBy} and may rely on it, although that was undone before a retry. If the signal is still valid, retry the run with force; otherwise cancel it`;
}

/** The oldest unread signal of one name. */
export interface QueuedSignal extends Pick<UnreadSignal, 'name' | 'atMs' | 'number'> {
  /** An open wait lists it, but was not to take it by the last write. Only then has it a value. */
  readonly isHeld: boolean;
  readonly value?: unknown;
}

/** For `held-signals.ts`: the queue, as far as it fits into one answer. */
export function queueOf(run: Run): QueuedSignal[] {
  const queue = new Map<string, QueuedSignal>();
  let size = 0;
  for (const signal of run.signals ?? []) {
    const { name, atMs = 0, number, value } = signal;
    if (queue.has(name) || size >= limits.batchSize) continue;
    const isHeld =
      run.listening !== undefined &&
      run.waits?.some((wait) => isFor(wait, signal)) === true &&
      listeningWaitFor(run, signal, { mayGoFirst: queue.size === 0 }) === undefined;
    if (isHeld) size += signal.size;
    queue.set(name, { name, atMs, number, isHeld, ...(isHeld && { value }) });
  }
  return [...queue.values()];
}

function nextMatch({ version, context }: Turn, run: Run): Match | undefined {
  // A wait does not time out for the sake of an older signal or wait.
  const isDue = ({ dueMs = Infinity }: Entry): boolean => dueMs <= context.timeMs;
  const due =
    (hasRule(version, 'servesDueWaits') && run.hasOverdue && run.waits?.filter(isDue)) || [];
  const tried = new Set<string>();
  for (const signal of run.signals ?? []) {
    if (tried.has(signal.name)) continue;
    const mayGoFirst = tried.size === 0 || due.some((each) => isFor(each, signal));
    const wait = listeningWaitFor(run, signal, {
      mayGoFirst,
      skipsLate: hasRule(version, 'servesDueWaits'),
    });
    if (wait !== undefined) return { signal, wait };
    tried.add(signal.name);
  }
  return undefined;
}

/** Takes a signal from the queue, and ends a wait with it. */
export function deliverSignal(turn: Turn, run: Run, { signal, wait }: Match): void {
  run.signals?.splice(run.signals.indexOf(signal), 1);
  run.size -= signal.size;
  endWaitWithSignal(turn, run, { signal, wait });
}

function endWaitWithSignal(turn: Turn, run: Run, { signal, wait }: Match): void {
  const { name, value, size, number } = signal;
  const more = { ...(wait.signals && { target: name }), ...(number && { signalNumber: number }) };
  endWait(turn, run, wait, { state: 'done', value, size, ...more });
}

/** Ends the overdue timers that were due before a time. @returns whether there were any */
export function endOverdue(turn: Turn, run: Run, beforeMs: number): boolean {
  if (!run.hasOverdue) return false;
  const dueOf = ({ dueMs = Infinity }: Entry): number => dueMs;
  const overdue = (run.waits ?? [])
    .filter((wait) => wait.kind !== 'step' && dueOf(wait) <= turn.context.timeMs)
    .sort((one, other) => dueOf(one) - dueOf(other));
  const ending = overdue.filter((wait) => dueOf(wait) < beforeMs).slice(0, limits.batchCountMax);
  for (const wait of ending) endWaitByTimer(turn, run, wait);
  run.hasOverdue = ending.length < overdue.length;
  return ending.length > 0;
}

function endWaitByTimer(turn: Turn, run: Run, wait: Entry): void {
  const { name, kind, target, signals } = wait;
  if (kind === 'sleep' || signals !== undefined)
    return endWait(turn, run, wait, { state: 'done', size: sizeOf(name) });
  const error = kommanderProblem('WAIT_TIMEOUT', `the signal "${target}" has not come in time`);
  endWait(turn, run, wait, { state: 'failed', error, size: sizeOf(name, 0, error) });
}

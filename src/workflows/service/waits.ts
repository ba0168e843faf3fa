// A wait is something that the service does for a workflow run, while the run needs no worker: a
// sleep, the pause before a step's next attempt, a call of another service's command, or a child
// run. This file begins a wait by setting a timer or sending a message, and ends it when the timer
// fires or the answer comes. Waits for signals are served in `signals.ts`.

import { kommanderProblem } from '../problems.ts';
import { type Entry, isFinal, isUndo, sizeOf } from './entries.ts';
import {
  type AddressedOutcome,
  keepingParentInformed,
  resultUnavailable,
  sendMessageForWait,
  sendRelease,
  stopChildren,
  type WaitOutcome,
} from './messages.ts';
import { targetOf } from './remaining-effects.ts';
import { indexUnsettled } from './retention.ts';
import {
  dropEarlyCalls,
  endWait,
  forgetEarlyCall,
  notBegun,
  recordArrival,
  setStatus,
  setTimer,
} from './runs.ts';
import { runAt } from './shard-runs.ts';
import { timeOut } from './signals.ts';
import { type Address, type Context, isEnd, lineOf, type Run, type Turn } from './state.ts';
import { storableCopy } from './values.ts';

/**
 * During a deployment, a run may call a command that its service does not have yet. Such an early
 * call is refused, and is sent again after a quarter of the time that it has waited so far.
 */
const resendLimits = { share: 0.25, msMin: 500, msMax: 30_000 } as const;
/** A call that has waited for this long causes a finding. A usual deployment should take less. */
const reportedAfterMs = 60_000;

/**
 * The problem of a call whose command has thrown. It lacks the error's text, which may differ
 * between replicas.
 */
const commandThrew = kommanderProblem(
  'COMMAND_FAILED',
  "the command has thrown; the nodes' log event message-failed has its error",
);

/** Opens the wait of an entry that a worker has written. */
export function beginWait(turn: Turn, run: Run, wait: Entry): void {
  if (run.waits === undefined) run.waits = [wait];
  else run.waits.push(wait);
  if (wait.dueMs !== undefined) setTimer(turn, run, wait.name, wait.dueMs);
  else send(turn, run, wait);
}

function send(turn: Turn, run: Run, wait: Entry): void {
  // A worker may ask for more before it has heard of a cancellation.
  if (isUnwanted(run, wait)) return endWait(turn, run, wait, notBegun(wait));
  const error = sendMessageForWait(turn, run, wait);
  if (error !== undefined)
    endWait(turn, run, wait, { state: 'failed', error, size: sizeOf(wait.name, 0, error) });
}

function isUnwanted(run: Run, { name, kind }: Entry): boolean {
  if (kind !== 'call' && kind !== 'child') return false;
  return isEnd(run.status) || (run.isStopping === true && !isUndo(name));
}

/** A run has failed or was cancelled: nothing that it has asked for may begin any more. */
export function stopWaits(turn: Turn, run: Run): void {
  stopChildren(turn, run);
  if (run.earlyCalls !== undefined) dropEarlyCalls(turn, run, (name) => !isUndo(name));
}

/**
 * Ends the children whose answers can no longer arrive, because the run was retried while they were
 * open. Their outcomes stay unknown. Without this the run would never get to its undos, before
 * which a worker waits for all children. The run must have no open wait for a child.
 */
export function endOrphans(turn: Turn, run: Run): void {
  const error = kommanderProblem('ABORTED', 'the run had ended before the answer came');
  for (const entry of new Map(run.history.map((each) => [each.name, each])).values()) {
    const { name, kind } = entry;
    if (kind === 'child' && !isFinal(entry))
      recordArrival(turn, run, {
        name,
        kind,
        state: 'failed',
        error,
        left: 'unknown',
        size: sizeOf(name, 0, error),
      });
  }
}

/** The timer of a wait has fired. One that has outlasted its wait does nothing. */
export function onTimerDue(turn: Turn, { run: key, name }: Pick<Address, 'run' | 'name'>): void {
  const run = runAt(turn.shard, key);
  // A timer without a name belongs to no wait, and only wakes the run.
  if (name === '' && (run?.status === 'waiting' || run?.status === 'stuck'))
    setStatus(turn, run, 'ready');
  const wait = run?.waits?.find((each) => each.name === name);
  if (run === undefined || wait === undefined) return;
  // For an early call (see `postpone`), the timer means that it is time to send the call again.
  const early = run.earlyCalls?.get(name);
  if (early?.isSent === false) {
    early.isSent = true;
    send(turn, run, wait);
  } else if (wait.dueMs !== undefined && wait.dueMs <= turn.context.timeMs) {
    if (wait.kind === 'step') endWait(turn, run, wait, { state: 'due', size: sizeOf(name) });
    else timeOut(turn, run, wait);
  }
}

/** The open wait at an address. An answer to a history that was rewritten since finds none. */
function waitAt({ shard }: Turn, to: Address): { run: Run; wait: Entry } | undefined {
  const run = runAt(shard, to.run);
  const wait = run?.waits?.find(({ name }) => name === to.name);
  return run?.stamp === to.stamp && wait !== undefined ? { run, wait } : undefined;
}

/** Ends a wait with the outcome of its call or child, or with a concurrency permit (`place`). */
export function answer(turn: Turn, outcome: AddressedOutcome): void {
  const found = waitAt(turn, outcome);
  const canUndo = found !== undefined && !isEnd(found.run.status);
  // A pinned child is retained so that its parent can undo it. Unpin it if that cannot happen.
  if (outcome.pinned !== undefined && !canUndo) sendRelease(turn, [outcome.pinned]);
  if (found === undefined) return correctChildEffects(turn, outcome);
  const { run, wait } = found;
  const { size, ...storable } = storableOutcomeOf(outcome);
  forgetEarlyCall(turn, run, wait.name);
  endWait(turn, run, wait, { ...storable, size: sizeOf(wait.name, size, storable.error) });
}

/**
 * Handles an answer whose wait has already ended. A child answers a second time if the side effects
 * that it has left have changed: a step that was given up has succeeded after all, or a repeated
 * undo has worked. The function never sees that part of an outcome, so the entry is corrected in
 * place and no worker is needed.
 */
function correctChildEffects(turn: Turn, given: AddressedOutcome): void {
  const run = runAt(turn.shard, given.run);
  if (run === undefined || given.child === undefined) return;
  const isPresent = run.history.some((entry) => targetOf(entry) === given.child);
  keepingParentInformed(turn, run, () =>
    isPresent ? correctEntry(run, given) : correctCarriedOverEffects(turn, run, given),
  );
}

/**
 * The stamp (the id of the history) is not compared, because the entry may have outlasted a retry.
 * The answers of one child arrive in their order, so the latest one is right.
 */
function correctEntry({ history, arrived = [] }: Run, { name, left }: AddressedOutcome): void {
  for (const entries of [history, arrived]) {
    const at = entries.findLastIndex((entry) => entry.name === name);
    const entry = entries[at];
    if (left !== undefined && entry?.left !== undefined) entries[at] = { ...entry, left };
  }
}

/**
 * Corrects what a child has left after the run has continued as new, which it may have done even
 * before the child's first answer.
 */
function correctCarriedOverEffects({ shard }: Turn, run: Run, given: AddressedOutcome): void {
  const { child, left, pinned } = given;
  if (run.continuation === undefined) return;
  const reason = left ?? (pinned === undefined ? 'no-undo' : 'not-undone');
  const remaining = run.continuation.remaining.flatMap((effect) => {
    if (effect.target !== child) return effect;
    return reason === 'nothing' ? [] : { ...effect, reason };
  });
  // A child that has stopped reports by itself what it has left.
  const unsettled = left && run.continuation.unsettled?.filter((target) => target !== child);
  run.continuation = { ...run.continuation, remaining, ...(unsettled && { unsettled }) };
  if (unsettled) indexUnsettled(shard, run);
}

/**
 * What the run can keep of an answer. A value that cannot be stored, such as an error in the
 * details of a refusal, is left out.
 */
function storableOutcomeOf(given: AddressedOutcome): WaitOutcome & { size: number } {
  const { state, value, error, left, obstacle, hasUndone } = given;
  const forRetry = {
    ...(obstacle && { obstacle }),
    ...(given.kept && { kept: given.kept }),
    ...(hasUndone && { hasUndone }),
  };
  const withoutValue = { state, error, ...(left && { left }), ...forRetry };
  try {
    return { ...withoutValue, ...storableCopy('the result', value) };
  } catch {
    return { ...withoutValue, error: error ?? resultUnavailable, size: 0 };
  }
}

/** Runs as `onReply` of a call. */
export function reply(turn: Turn, to: Address): void {
  const { refusal } = turn.context;
  if (refusal?.code !== '_TOO_EARLY') return answer(turn, { ...to, ...outcomeIn(turn.context) });
  const found = waitAt(turn, to);
  if (found !== undefined) postpone(turn, found.run, found.wait, String(refusal.details));
}

/**
 * The call has not run, because its service does not have the needed version yet. It is sent again
 * later, and holds up no other run meanwhile.
 */
function postpone(turn: Turn, run: Run, wait: Entry, reason: string): void {
  if (isUnwanted(run, wait)) {
    forgetEarlyCall(turn, run, wait.name);
    return endWait(turn, run, wait, notBegun(wait));
  }
  run.earlyCalls ??= new Map();
  run.earlyCalls.set(wait.name, { reason, isSent: false });
  const { timeMs } = turn.context;
  if (timeMs - wait.atMs >= reportedAfterMs) {
    const line = lineOf(turn.shard, run);
    line.early ??= new Set();
    line.early.add(run.key);
  }
  const { share, msMin, msMax } = resendLimits;
  const pauseMs = Math.min(Math.max(share * (timeMs - wait.atMs), msMin), msMax);
  setTimer(turn, run, wait.name, timeMs + pauseMs);
}

function outcomeIn({ refusal, result }: Context): WaitOutcome {
  if (refusal === undefined) return { state: 'done', value: result };
  const { code, details } = refusal;
  if (code === 'RESULT_UNAVAILABLE') return { state: 'done', error: resultUnavailable };
  if (code === 'COMMAND_FAILED') return { state: 'failed', error: commandThrew };
  const reason = code === 'INVALID_ARGUMENT' && typeof details === 'string' ? `: ${details}` : '';
  const error = kommanderProblem(
    'COMMAND_REFUSED',
    `the command was refused: ${code}${reason}`,
    code,
  );
  return { state: 'failed', error, value: details };
}

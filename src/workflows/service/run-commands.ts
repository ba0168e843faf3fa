// The commands of applications and administrators: they start, cancel, retry and remove workflow
// runs.

import type { Refusal } from '../../index.ts';
import { hasRule } from './earlier/rules.ts';
import { hasEffect, isStop, noteOf, sizeOf } from './entries.ts';
import { mustQueue } from './held-runs.ts';
import { forgetId, recalledId } from './ids.ts';
import type { Forcible, Retry, Start } from './inputs.ts';
import { releaseChildren } from './messages.ts';
import { indexUnsettled, removeRun, settleRestored } from './retention.ts';
import {
  acceptOutdatedSignals,
  hasFailedUndos,
  obstacleToRetry,
  type RetryCircumstances,
  rewind,
} from './retry-history.ts';
import { refusesRuns } from './room.ts';
import {
  addRun,
  closeWaits,
  endRun,
  entryOf,
  leaseRun,
  recordArrival,
  reopen,
  setStatus,
} from './runs.ts';
import { runAt } from './shard-runs.ts';
import { hasInput, shrunkObstacle } from './shrinking.ts';
import {
  isEnd,
  keyOf,
  lineOf,
  type Run,
  type RunName,
  type RunOutcome,
  type Turn,
} from './state.ts';
import { storableCopy } from './values.ts';
import { endingOf, progressOfId, type Versions, versionsOf } from './views.ts';
import { stopWaits } from './waits.ts';

/** The answer to a start. */
export interface Started extends Versions {
  /** Identifies the run's present history. A retry changes it. */
  readonly stamp: string;
  /** The token of the lease, if the start has leased the run to the caller's worker. */
  readonly token?: number;
  readonly ending?: RunOutcome | undefined;
}

/** Starts a run. If a run with this id and input exists, it only tells how far that run is. */
export function start(
  turn: Turn,
  given: Start,
): Started | Refusal<'OTHER_INPUT' | 'TOO_MANY_UNSETTLED', undefined> {
  const existing = runAt(turn.shard, keyOf(given));
  if (existing !== undefined)
    return hasInput(existing, given.input)
      ? { stamp: existing.stamp, ending: endingOf(existing) }
      : turn.context.refuse('OTHER_INPUT');
  const rememberedId = recalledId(turn.shard.ids, keyOf(given), turn.context.timeMs);
  if (rememberedId !== undefined)
    return rememberedId.hasInput(storableCopy('the input', given.input).value)
      ? progressOfId(keyOf(given), rememberedId.outcome)
      : turn.context.refuse('OTHER_INPUT');
  // The sender of a message has committed already, so a refusal would lose the run.
  const mayRefuse = hasRule(turn.version, 'keepsWithinRoom') && !turn.context._isMessage;
  if (mayRefuse && refusesRuns(turn.state, given.workflow))
    return turn.context.refuse('TOO_MANY_UNSETTLED');
  const run = newRun(turn, given);
  if (given.leaseMs !== undefined && !mustQueue(turn, given.workflow)) {
    const token = leaseRun(turn, run, given.leaseMs, given.codeMark);
    return { stamp: run.stamp, token, ...versionsOf(turn.version) };
  }
  setStatus(turn, run, 'ready');
  return { stamp: run.stamp };
}

/** Adds a run without a history. The caller gives it its first status. */
export function newRun({ shard, context }: Turn, given: Start): Run {
  const key = keyOf(given);
  const { value: input, size } = storableCopy('the input', given.input);
  const uid = context.newId();
  const run: Run = {
    key,
    uid,
    stamp: uid,
    input,
    inputSize: size,
    startedAtMs: context.timeMs,
    status: 'waiting',
    sinceMs: context.timeMs,
    history: [],
    size: sizeOf(key, size),
    waits: undefined,
    lossCount: 0,
    ...(given.idLifetimeMs !== undefined && { idLifetimeMs: given.idLifetimeMs }),
  };
  addRun(shard, run);
  return run;
}

/** Stops a run's children, and has a worker undo its steps. @returns whether it had not ended */
export function cancel(turn: Turn, run: Run, { force }: Pick<Forcible, 'force'>): boolean {
  if (isEnd(run.status)) return false;
  // A child that was to resume after its undos no longer does.
  if (run.isToGoOn) run.isToGoOn = false;
  if (force) noteForced(turn, run);
  if (force || !needsWorker(run)) endRun(turn, run, { status: 'cancelled' });
  else if (!run.isStopping) {
    recordArrival(turn, run, { name: '', kind: 'cancel', state: 'done', size: sizeOf('') });
    stopWaits(turn, run);
  }
  return true;
}

/** Whether a cancelled run has something to undo or to wait for, or may have. */
function needsWorker({ status, lossCount, history, waits = [], parent }: Run): boolean {
  if (status === 'running' || lossCount > 0 || history.some(({ hasUndo }) => hasUndo)) return true;
  // A parent begins its undos when this run has ended, so nothing may be under way by then.
  return waits.some(({ kind }) => kind === 'child' || (kind === 'call' && parent !== undefined));
}

/**
 * For a forced cancellation: records each running step as `lost` (outcome unknown). The worker may
 * have begun more steps than it has reported, so one more such entry, without a name, follows.
 */
function noteForced(turn: Turn, run: Run): void {
  run.isForced = true;
  if (run.status !== 'running' && run.lossCount === 0) return;
  const names = turn.shard.leases.get(run.key)?.steps?.map(({ name }) => name) ?? [];
  for (const name of [...names, undefined])
    run.history.push(entryOf(turn, run, noteOf('lost', name)));
}

/**
 * Lets a failed or stuck run continue. Any other that was restored, or has not ended, is only taken
 * off the list of unsettled runs. @returns whether it was one of these
 */
export function retry(
  turn: Turn,
  run: Run,
  given: Omit<Retry, keyof RunName> = {},
): boolean | Refusal<'RETRY_UNSAFE', string> {
  // A refusal throws, and so settles nothing.
  const isChanged = retryOrSettle(turn, run, given);
  return settleRestored(turn, run) || isChanged;
}

function retryOrSettle(
  turn: Turn,
  run: Run,
  { force = false, hasParentCompleted }: Omit<Retry, keyof RunName>,
): boolean | Refusal<'RETRY_UNSAFE', string> {
  if (run.status === 'stuck') {
    if (force) acceptOutdatedSignals(run);
    resetFailureCounts(run);
    setStatus(turn, run, 'ready');
    return true;
  }
  // A run that continues as new for ever cannot be removed once its effects are settled by hand.
  if (force && !isEnd(run.status) && run.continuation?.unsettled?.length) {
    run.continuation = { ...run.continuation, unsettled: [] };
    indexUnsettled(turn.shard, run);
    return true;
  }
  // After a recovery, waiting runs are flagged (`doubted`), because their answers may be lost. By a
  // retry, an administrator says that the run is right to wait, which only clears the flag.
  if (run.status !== 'failed') return lineOf(turn.shard, run).doubted?.delete(run.key) === true;
  if (run.isShrunk) return turn.context.refuse('RETRY_UNSAFE', shrunkObstacle);
  const { version } = turn;
  const isDetachedFromParent = hasRule(version, 'retriesChildAlone') && hasParentCompleted === true;
  const refusalOf = isDetachedFromParent ? obstacleToRetry : refusalOfRetry;
  const obstacle = force ? undefined : refusalOf(run, { version });
  if (obstacle !== undefined) return turn.context.refuse('RETRY_UNSAFE', obstacle);
  if (isDetachedFromParent) run.parent = undefined;
  resume(turn, run, { isForced: force });
  return true;
}

/** Why an administrator's retry of a failed run is refused; undefined if it is not. */
export function refusalOfRetry(
  run: Run,
  how: Pick<RetryCircumstances, 'version'>,
): string | undefined {
  if (run.isShrunk) return shrunkObstacle;
  if (run.parent === undefined || hasFailedUndos(run)) return obstacleToRetry(run, how);
  // Its parent has seen the failure, and may have undone the work that the child was a part of.
  return hasRule(how.version, 'retriesChildAlone')
    ? `it is a child of the run ${run.parent.run}, which may have undone what this run belongs to. If this run's error has failed that run, retry that run instead`
    : `it is a child of the run ${run.parent.run}, which no longer waits for it; a retry of that run resumes this one`;
}

/** Rewinds a run that has failed or was cancelled, and makes it ready. */
export function resume(turn: Turn, run: Run, how: Omit<RetryCircumstances, 'version'>): void {
  const stop = run.history.find(isStop);
  const hasOwnError = stop?.kind === 'failure' && stop.target === undefined;
  reopen(turn, run);
  beginAgain(turn, run, how);
  if (hasRule(turn.version, 'widensRetries'))
    run.keptLength = hasOwnError ? run.history.length : undefined;
}

/**
 * After a retry, the function has thrown again at a timeout or caught error that the retry had
 * kept. That outcome is now dropped too, without ending the run, so that neither its callers nor
 * its parent see a failure. Where that is not safe, the run fails as usual.
 */
export function widenRetry(turn: Turn, run: Run): void {
  const { isRetryForced: isForced, waits = [] } = run;
  setStatus(turn, run, 'ready');
  run.keptLength = undefined;
  if (waits.some(hasEffect) || run.history.some(({ kind }) => kind === 'cancel')) return;
  if (!isForced && obstacleToRetry(run, { version: turn.version }) !== undefined) return;
  closeWaits(turn, run);
  beginAgain(turn, run, { isForced });
}

function beginAgain(turn: Turn, run: Run, how: Omit<RetryCircumstances, 'version'>): void {
  const { isForced = false } = how;
  resetFailureCounts(run);
  rewind(run, { ...how, version: turn.version }, turn.context.timeMs);
  // Answers to the earlier history must not end the waits of this one.
  run.stamp = turn.context.newId();
  run.waits = undefined;
  run.hasStoppedChildren = false;
  run.isForced = false;
  run.isRetryForced = isForced;
}

/**
 * `lossCount` (the run's lost leases) stays at 1 if it was higher, so that the next worker still
 * knows that steps may have run unseen.
 */
function resetFailureCounts(run: Run): void {
  run.lossCount = Math.min(run.lossCount, 1);
  if (run.stuckCount !== undefined) run.stuckCount = 0;
}

/** Frees an id for a new start. @returns whether its run had ended */
export function freeRunId(turn: Turn, name: RunName): boolean | Refusal<'NO_SUCH_RUN', undefined> {
  const { shard, context } = turn;
  const key = keyOf(name);
  const run = runAt(shard, key);
  if (run !== undefined) return remove(turn, run);
  if (recalledId(shard.ids, key, context.timeMs) === undefined)
    return context.refuse('NO_SUCH_RUN');
  forgetId(shard.ids, key);
  return true;
}

/** Deletes a run. @returns whether it had ended, and so is deleted */
export function remove(turn: Turn, run: Run): boolean {
  if (!isEnd(run.status)) return false;
  if (run.isPinned) releaseChildren(turn, run);
  removeRun(turn.shard, run);
  return true;
}

// Decides what a workflow run does next on its worker. `execution.ts` calls `plan` whenever the
// workflow's function has advanced, and `releaseStatus` to learn whether it can release the run. A
// run is in one of three phases:
//
// - It goes forward: new waits are recorded in the history, and new steps may begin.
// - Its function has returned: the steps that still run are given up, and the run completes.
// - It has stopped (failed or was cancelled): once nothing is under way, its undos run.
//
// Nothing here waits or writes: new history entries go into the buffer `unsaved`.

import { KommanderError } from '../../index.ts';
import { problemLimits } from '../problems.ts';
import { hasRule } from '../service/earlier/rules.ts';
import { isUndo, noteOf, sizeOf } from '../service/entries.ts';
import type { Save } from '../service/inputs.ts';
import type { StepAttempt } from './attempt.ts';
import { keptSetbackOf, sequelsOf, untriedUndosOf, unusedEffectsOf } from './history-check.ts';
import type { Hold } from './hold.ts';
import type { Invocation } from './invocation.ts';
import type { Replay } from './replay.ts';
import type { Steps } from './steps.ts';
import type { Task } from './tasks.ts';
import { Undos } from './undos.ts';
import type { Unsaved } from './unsaved.ts';

/**
 * Milliseconds for which a run that has stopped (it has failed or was cancelled) waits for a step,
 * before it begins its undos.
 */
export const stopLimits = {
  /** For a step that the cancellation has aborted. */
  abortedMs: 10_000,
  /** For any other that has no timeout. */
  runningMs: 600_000,
} as const;

/** What a write asks for, beside its changes. */
export type Next = Pick<
  Save,
  'status' | 'result' | 'error' | 'next' | 'hasLostWork' | 'hasThrownAgain'
>;

/** The other parts of an execution. */
export interface ExecutionParts {
  readonly hold: Hold;
  readonly replay: Replay;
  readonly unsaved: Unsaved;
  readonly steps: Steps;
}

/** The decisions of one execution. */
export class Planner {
  readonly undos: Undos;
  readonly #parts: ExecutionParts;
  /** Once the function has returned: the unused effects that still lack their note. */
  #unnotedEffects: string[] | undefined;
  /** The run goes back to the service before any undo, so that its retry drops one more outcome. */
  #hasThrownAgain = false;

  constructor(parts: ExecutionParts) {
    const { replay, unsaved, steps } = parts;
    this.#parts = parts;
    this.undos = new Undos(replay, unsaved, steps.unstoredResults);
  }

  get #invocation(): Invocation {
    return this.#parts.replay.invocation;
  }

  /** Records a failure and new waits, and leaves only the steps that may begin. */
  plan(): void {
    if (this.#stuckReason() !== undefined) return this.#invocation.tasksToStart.clear();
    if (this.#invocation.guards.unnoted.length > 0) this.#recordGuards();
    if (this.#invocation.records.stop === undefined) this.#recordFailure();
    if (this.#hasThrownAgain) return this.#invocation.tasksToStart.clear();
    if (this.#invocation.records.stop !== undefined) this.#planUndo();
    else if (this.#invocation.isFinished) this.#planReturn();
    this.#recordWaits();
  }

  /** Bounds the time for which a run that has stopped waits for the steps that run. */
  limitSteps(): void {
    if (this.#invocation.records.stop === undefined) return;
    for (const attempt of this.#parts.steps.running) this.#limitAfterStop(attempt);
  }

  /** The status with which the worker releases the run; undefined while it has work to do. */
  releaseStatus(): Next | undefined {
    const { hold, steps } = this.#parts;
    if (!steps.isIdle) return undefined;
    if (this.#hasThrownAgain) return { status: 'ready', hasThrownAgain: true };
    const error = this.#stuckReason();
    if (error !== undefined) return { status: 'stuck', error };
    if (this.#invocation.tasksToStart.size > 0)
      return hold.host.isStopping ? { status: 'ready' } : undefined;
    const isStopping = this.#invocation.records.stop !== undefined;
    return (isStopping ? this.#endAfterUndos() : this.#endByReturn()) ?? { status: 'waiting' };
  }

  /** Why the run is stuck until other code is deployed, on this worker or on the nodes. */
  #stuckReason(): string | undefined {
    const { version } = this.#parts.hold;
    const { newFeature, records } = this.#invocation;
    const mismatch = this.#invocation.stuckReason();
    if (mismatch !== undefined || newFeature === undefined) return mismatch;
    if (version >= newFeature.version || records.stop !== undefined) return undefined;
    return `${newFeature.title} needs version ${newFeature.version} of the service "workflows", which comes when no node holds it back with holdVersions. A new worker or a retry then lets the run go on`;
  }

  /**
   * A step that has begun has no entry yet, so after a parallel branch has written, its guard would
   * answer true in a replay. So each answer false is noted first.
   */
  #recordGuards(): void {
    const { hold, unsaved } = this.#parts;
    const { guards } = this.#invocation;
    // A run that has stopped goes on without an answer, which a retry must not take for one.
    if (!hasRule(hold.version, 'notesReached') || guards.stuckReason() !== undefined) return;
    while (guards.unnoted.length > 0 && unsaved.hasCapacity)
      unsaved.record(guards.noteOf(guards.unnoted.pop() as string));
  }

  #recordFailure(): void {
    const { hold, unsaved, steps } = this.#parts;
    const { failure } = this.#invocation;
    if (failure === undefined) return;
    const setback = keptSetbackOf(this.#invocation, hold.claim.keptLength);
    const { error, target = setback } = failure;
    this.#hasThrownAgain = setback !== undefined && steps.isIdle;
    // The function may have reacted to the error, say with a refund in a `catch`. A retry would
    // replace the error, but not revert the refund. So the entry lists such effects (those without
    // an undo), and the service refuses an unforced retry if there are any.
    const value = sequelsOf(this.#invocation);
    const size = sizeOf(value.join(), 0, error);
    unsaved.record({ name: '', kind: 'failure', state: 'failed', error, target, value, size });
  }

  #recordWaits(): void {
    const { hold, unsaved, steps } = this.#parts;
    for (const task of this.#invocation.tasksToStart) {
      const { name, kind, undo } = task;
      const wait = task.wait && withEnd(task.wait, this.#invocation.waitsFromMs(name));
      const inherited = hasRule(hold.version, 'requeuesSignals')
        ? undefined
        : this.#invocation.signalWaits.loans.passOn(task);
      if (inherited !== undefined) steps.endAtOnce(task, inherited);
      else if (wait !== undefined && unsaved.hasCapacity)
        unsaved.record({ name, kind, state: 'waiting', ...wait, ...(undo && { hasUndo: true }) });
    }
  }

  /** The function has returned, so whatever still runs has lost a race. */
  #planReturn(): void {
    const { hold, replay, unsaved, steps } = this.#parts;
    this.#invocation.tasksToStart.clear();
    for (const attempt of steps.running) {
      if (!unsaved.hasCapacity) return;
      // The note keeps a retry from mistaking the abort for a failure of the step itself.
      if (hasRule(hold.version, 'storesNotes')) unsaved.record(noteOf('unused', attempt.task.name));
      attempt.giveUp(aborted('the run has ended without this step'));
    }
    if (!steps.isIdle || !hasRule(hold.version, 'storesNotes')) return;
    this.#unnotedEffects ??= unusedEffectsOf(this.#invocation, replay.workflow.removed);
    while (this.#unnotedEffects.length > 0 && unsaved.hasCapacity)
      unsaved.record(noteOf('unused', this.#unnotedEffects.pop()));
  }

  #planUndo(): void {
    const { hold, steps } = this.#parts;
    const { tasksToStart, records } = this.#invocation;
    // A step whose outcome is unknown must run again, because its undo needs its result,
    // unless that result has arrived late.
    const mustRun = ({ name, work, undo }: Task): boolean =>
      isUndo(name) ||
      (!!work && !!undo && records.interruptedSteps.has(name) && !records.lateResults.has(name));
    for (const task of tasksToStart) if (!mustRun(task)) tasksToStart.delete(task);
    this.limitSteps();
    if (!steps.isIdle || tasksToStart.size > 0) return;
    // Only its answer tells whether a call or child must be undone. Under version 1 of the service
    // the run does not wait for children, because that version stops no child before its parent has
    // ended.
    for (const { kind } of records.unansweredCalls.values())
      if (kind === 'call' || hasRule(hold.version, 'stopsChildrenFirst')) return;
    this.undos.advance();
  }

  /** A step with an undo is not aborted, because its outcome would then be unknown. */
  #limitAfterStop(attempt: StepAttempt): void {
    const { name, undo, options } = attempt.task;
    if (isUndo(name)) return;
    const reason = (): Error => aborted('the step had not ended long after its run had stopped');
    if (this.#invocation.records.stop?.kind === 'cancel' && undo === undefined) {
      attempt.abort(aborted('the run was cancelled'));
      attempt.limit(stopLimits.abortedMs, reason);
    } else if (options?.timeout === undefined) attempt.limit(stopLimits.runningMs, reason);
  }

  #endByReturn(): Next | undefined {
    const { result, nextInput } = this.#invocation;
    // The notes that did not fit need a further write.
    if (this.#unnotedEffects?.length) return { status: 'running' };
    if (nextInput === undefined) return result && { status: 'completed', result: result.value };
    const dropped = hasRule(this.#parts.hold.version, 'requeuesSignals')
      ? []
      : this.#invocation.signalWaits.loans.dropped();
    const unread = dropped.map(({ signal, data }) => ({ name: signal, data }));
    return { status: 'ready', next: { input: nextInput.value, unread } };
  }

  #endAfterUndos(): Next | undefined {
    const { stop } = this.#invocation.records;
    if (stop === undefined || !this.undos.isFinished) return undefined;
    const failures = this.undos.failures();
    if (stop.kind === 'cancel' && failures.length === 0) return { status: 'cancelled' };
    const step = stop.target === undefined ? '' : `at "${stop.target}": `;
    const cause = stop.error === undefined ? 'it was cancelled' : step + stop.error.message;
    const error = [cause, ...failures, ...untriedUndosOf(this.#invocation)].join('; ');
    return { status: 'failed', error: error.slice(0, 4 * problemLimits.messageLengthMax) };
  }
}

function aborted(message: string): KommanderError {
  return new KommanderError(message, { code: 'ABORTED' });
}

/** A duration counts from the run's time, which the function may have used to compute it. */
function withEnd(wait: Wait, fromMs: number | undefined): Wait {
  const { afterMs, ...rest } = wait;
  if (afterMs === undefined || fromMs === undefined) return wait;
  return { ...rest, dueMs: Math.min(fromMs + afterMs, 2 ** 50) };
}

type Wait = NonNullable<Task['wait']>;

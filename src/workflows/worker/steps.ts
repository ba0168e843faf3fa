// Runs the steps of one workflow run on one worker: it begins their attempts, and queues their
// outcomes for the workflow's function. Which steps may begin is decided in `planner.ts`.
//
// The history records only the end of an attempt. So that the service knows what is under way, each
// write and each renewal of the lease lists ("shows") the running steps.

import { assert } from '../../base/assert.ts';
import { LazyMap } from '../../base/lazy-collections.ts';
import { isBug } from '../problems.ts';
import { hasRule } from '../service/earlier/rules.ts';
import { type Change, isUndo, lacksResult } from '../service/entries.ts';
import type { Running } from '../service/inputs.ts';
import { limits } from '../service/state.ts';
import { type AttemptOwner, StepAttempt, successOf } from './attempt.ts';
import type { Hold } from './hold.ts';
import { submitLateResult } from './late-results.ts';
import type { Replay } from './replay.ts';
import { presentStep, type Task } from './tasks.ts';

/** The attempts of one execution. */
export class Steps {
  /** The results that could not be stored. Only the worker that has run the step has them. */
  readonly unstoredResults = new LazyMap<string, unknown>();
  readonly #hold: Hold;
  readonly #replay: Replay;
  readonly #owner: AttemptOwner;
  readonly #running = new Set<StepAttempt>();
  /** The outcomes that the function has yet to get. A `Change` has needed no attempt. */
  readonly #outcomeQueue: (StepAttempt | Change)[] = [];
  /** The steps that the service was last told of. */
  #reportedSteps: readonly Running[] = [];
  /** The steps under `flow.hasPassed` that were about to begin at the last write. */
  #reportedGuarded: readonly Task[] = [];

  constructor(hold: Hold, replay: Replay) {
    this.#hold = hold;
    this.#replay = replay;
    this.#owner = {
      clock: hold.host.link.clock,
      onEnd: (attempt) => this.#onEnd(attempt),
      onLate: (task, value) => this.#onLate(task, value),
      onMisuse: (task, error) => replay.fail(error, task.name, true),
    };
  }

  /** Oldest first. */
  get running(): ReadonlySet<StepAttempt> {
    return this.#running;
  }

  /** Whether no attempt runs, and the function has had every outcome. */
  get isIdle(): boolean {
    return this.#running.size + this.#outcomeQueue.length === 0;
  }

  /** Whether an outcome waits for the function. */
  get hasOutcomes(): boolean {
    return this.#outcomeQueue.length > 0;
  }

  /** Begins all pending steps. All that the function has seen must be durable. */
  startPending(): void {
    const { tasksToStart, records } = this.#replay.invocation;
    // A step under `flow.hasPassed` must first be listed by a write (see `#pendingGuarded`).
    if (this.#pendingGuarded().some((task) => !this.#reportedGuarded.includes(task))) return;
    for (const task of tasksToStart) {
      assert(task.work !== undefined, 'every wait is recorded before a step begins');
      // An earlier attempt may have succeeded after it was given up. Use its result.
      const late = records.lateResults.get(task.name);
      if (late === undefined) this.#begin(task);
      else this.endAtOnce(task, late.entry);
    }
  }

  /** Queues an outcome that is known already, so that the task need not begin. */
  endAtOnce(task: Task, outcome: Change): void {
    assert(this.#replay.invocation.tasksToStart.delete(task), 'a task begins once');
    this.#outcomeQueue.push(outcome);
  }

  /** Takes the oldest outcome that the function has yet to get. */
  takeOutcome(): Change | undefined {
    const ended = this.#outcomeQueue.shift();
    return ended instanceof StepAttempt ? this.#changeOf(ended) : ended;
  }

  /** A step that runs, or whose outcome the function has yet to get. */
  stepAtRisk(): string | undefined {
    const attempts = [...this.#running, ...this.#outcomeQueue];
    return attempts.find((each) => each instanceof StepAttempt)?.task.name;
  }

  /** Whether a step has run for this long, and the service has not been told of it. */
  hasUnreported(ageMs: number): boolean {
    const [oldest] = this.#running;
    if (oldest === undefined || this.#owner.clock.monotonicMs() - oldest.beganMs < ageMs)
      return false;
    return !this.#reportedSteps.some(([name]) => name === oldest.task.name);
  }

  /** The oldest steps that run, and those that are about to, for a renewal or a write. */
  reportRunning(): readonly Running[] {
    const nowMs = this.#running.size === 0 ? 0 : this.#owner.clock.monotonicMs();
    const shown: Running[] = [];
    const show = ({ name, options }: Task, ageMs: number): void =>
      void shown.push([name, Math.floor(ageMs), options?.timeout !== undefined]);
    for (const { task, beganMs } of this.#running)
      if (shown.length < limits.shownStepsMax) show(task, nowMs - beganMs);
    for (const task of this.#replay.invocation.tasksToStart)
      if (shown.length < limits.shownStepsMax && task.work !== undefined) show(task, 0);
    this.#reportedSteps = shown;
    return shown;
  }

  /**
   * As `reportRunning`, but also lets the listed steps under `flow.hasPassed` begin (see
   * `#pendingGuarded`). A renewal cannot do that, because steps begin without waiting for its
   * answer.
   */
  showInWrite(): readonly Running[] {
    this.#reportedGuarded = this.#pendingGuarded();
    return this.reportRunning();
  }

  /** Forgets which steps were reported, because a new lease lists none. */
  forgetShown(): void {
    this.#reportedSteps = [];
    this.#reportedGuarded = [];
  }

  /** Once the lease is lost: submits the results among these changes, and the queued ones. */
  handInResults(unsaved: readonly Change[] = []): void {
    assert(this.#hold.isLost, 'a worker that holds its run writes the results');
    for (const change of unsaved)
      if (change.kind === 'step' && change.state === 'done') this.#submitLateResult(change);
    for (const ended of this.#outcomeQueue.splice(0))
      if (ended instanceof StepAttempt && ended.outcome !== undefined && 'value' in ended.outcome)
        this.#submitLateResult(successOf(ended.task, ended.outcome.value));
  }

  /**
   * The pending steps under `flow.hasPassed`, which a deployment has added. A worker that takes a
   * run over derives from its own code which steps may have begun, and older code lacks these. So a
   * write must list them in the lease before they begin.
   */
  #pendingGuarded(): Task[] {
    const { tasksToStart, guards } = this.#replay.invocation;
    if (guards.answers.size === 0 || !hasRule(this.#hold.version, 'listsRunningSteps')) return [];
    return [...tasksToStart].filter(({ name }) => guards.answers.has(name));
  }

  #begin(task: Task): void {
    const { tasksToStart, records } = this.#replay.invocation;
    const number = (records.get(task.name)?.failureCount ?? 0) + 1;
    const attempt = new StepAttempt(this.#owner, task, number);
    tasksToStart.delete(task);
    this.#running.add(attempt);
    attempt.begin(this.#hold.claim);
  }

  #onEnd(attempt: StepAttempt): void {
    assert(this.#running.delete(attempt), 'an attempt ends once');
    this.#outcomeQueue.push(attempt);
    if (this.#hold.isLost) this.handInResults();
    else this.#hold.wake();
  }

  #changeOf(attempt: StepAttempt): Change {
    const { records, isFinished, hasReturned } = this.#replay.invocation;
    const { host, claim } = this.#hold;
    const { task, outcome } = attempt;
    const isOfUndo = isUndo(task.name);
    const mayRetry = isOfUndo || (records.stop === undefined && !isFinished);
    const hasRoom = records.size < (isOfUndo ? 2 : 1) * limits.runSizeMax;
    const change = attempt.change(mayRetry && hasRoom);
    if (outcome !== undefined && 'value' in outcome) {
      if (lacksResult(change)) this.unstoredResults.set(task.name, outcome.value);
    } else if (change.error !== undefined && !hasReturned) {
      const report = { error: outcome?.error, run: claim.run, step: task.name };
      host.reporter.reportRunError({ ...report, isWarning: isBug(change.error) });
    }
    return change;
  }

  #onLate(task: Task, value: unknown): void {
    const { host, claim } = this.#hold;
    this.#submitLateResult(successOf(task, value));
    if (task.undo === undefined) return;
    const error = new Error(
      `the step "${task.name}" has succeeded after it was given up; inspect shows whether its effect remains`,
    );
    host.reporter.reportRunError({ error, run: claim.run, step: task.name, isWarning: true });
  }

  #submitLateResult(change: Change): void {
    const { host, claim } = this.#hold;
    // The caller may be within a step, where commands are refused.
    presentStep
      .run(undefined, () => submitLateResult(host.link, claim, change))
      .catch((error: unknown) => host.reporter.reportServiceError(error));
  }
}

// One run on one worker: begins its steps, writes their outcomes, and undoes them after a failure.
// The function gets a step's result before it is durable, so the write can also carry what the
// function does next, such as its end. But no step begins until all before it is durable.

import { assert } from '../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../index.ts';
import type { Workflow } from '../definition.ts';
import { type Link, pauseMs } from '../link.ts';
import { isBug, problemLimits, problemOf } from '../problems.ts';
import type { Running, Save } from '../service/inputs.ts';
import {
  type Change,
  isEnd,
  isUndo,
  lacksResult,
  limits,
  noteOf,
  serviceVersion,
  sizeOf,
} from '../service/state.ts';
import type { Claim, Tail } from '../service/views.ts';
import type { Saved } from '../service/working.ts';
import { sequelsOf, untriedUndosOf, unusedOf } from './accounting.ts';
import { type Owner, StepAttempt, successOf } from './attempt.ts';
import { handIn } from './late-results.ts';
import { lostStepsOf, otherLostStepsOf } from './lost-steps.ts';
import { Replay } from './replay.ts';
import { errorAt, type Reporter } from './reporting.ts';
import { presentStep, type Task } from './tasks.ts';
import { Undos } from './undos.ts';

/** Milliseconds for which a run that has stopped waits for a step, before it begins its undos. */
export const stopLimits = {
  /** For a step that the cancellation has aborted. */
  abortedMs: 10_000,
  /** For any other that has no timeout. */
  runningMs: 600_000,
} as const;

/** What an execution needs of its worker. */
export interface Host {
  readonly link: Link;
  readonly reporter: Reporter;
  readonly leaseMs: number;
  readonly isStopping: boolean;
}

type Next = Pick<Save, 'status' | 'result' | 'error' | 'next' | 'hasLostWork'>;

/** Another worker would meet these too, after it had run the steps again. */
const unwritable: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'ENTRY_TOO_LARGE']);

/** It lasts for as long as the worker holds the run, or keeps its function while it waits. */
export class Execution {
  readonly replay: Replay;
  claim: Claim;
  /** When the last write was sent that the service has taken as a renewal. */
  confirmedMs = 0;
  /** Until then it may go on without a confirmed lease, because the process was blocked. */
  reprievedUntilMs = 0;
  readonly #host: Host;
  readonly #workflow: Workflow;
  readonly #owner: Owner;
  readonly #undos: Undos;
  readonly #running = new Set<StepAttempt>();
  /** The outcomes that the function has yet to get. A change is a late result. */
  readonly #ended: (StepAttempt | Change)[] = [];
  /** The changes that the function knows of, and the service does not. */
  #unsaved: Change[] = [];
  #unsavedSize = 0;
  /** The steps that the service was last told of. */
  #shown: readonly Running[] = [];
  /** The guarded steps that were about to begin at the last write. */
  #toldGuarded: readonly Task[] = [];
  /** Once the function has returned: the unused effects that still lack their note. */
  #unnoted: string[] | undefined;
  #hasNews = false;
  #isLost = false;
  #mayHaveEnded = false;
  #wake: (() => void) | undefined;

  constructor(host: Host, workflow: Workflow, claim: Claim) {
    this.#host = host;
    this.#workflow = workflow;
    this.claim = claim;
    this.replay = new Replay(workflow, claim);
    this.replay.onNews = () => this.wake();
    this.#undos = new Undos(this.replay, (change) => this.#record(change));
    this.#owner = {
      clock: host.link.clock,
      onEnd: (attempt) => this.#onEnd(attempt),
      onLate: (task, value) => this.#onLate(task, value),
      onMistake: (task, error) => this.replay.fail(error, task.name),
    };
  }

  get isWorking(): boolean {
    return this.#running.size > 0;
  }

  /** @param hasNews the service has something for the run */
  wake(hasNews = false): void {
    this.#hasNews ||= hasNews;
    this.#wake?.();
  }

  /** An event says that the run has ended. It may be older than the claim, so a write checks it. */
  checkEnded(): void {
    this.#mayHaveEnded = true;
    this.wake(true);
  }

  /** Whether a step has run for this long, and the service has not been told of it. */
  hasUnshownStep(ageMs: number): boolean {
    const [oldest] = this.#running;
    if (oldest === undefined || this.#host.link.clock.monotonicMs() - oldest.beganMs < ageMs)
      return false;
    return !this.#shown.some(([name]) => name === oldest.task.name);
  }

  /** The oldest steps that run, and those that are about to, for a write or a renewal. */
  showSteps(): readonly Running[] {
    const nowMs = this.#host.link.clock.monotonicMs();
    const shown: Running[] = [];
    const show = ({ name, options }: Task, ageMs: number): void =>
      void shown.push([name, Math.floor(ageMs), options?.timeout !== undefined]);
    for (const { task, beganMs } of this.#running)
      if (shown.length < limits.shownStepsMax) show(task, nowMs - beganMs);
    for (const task of this.replay.fresh)
      if (shown.length < limits.shownStepsMax && task.work !== undefined) show(task, 0);
    this.#shown = shown;
    return shown;
  }

  /**
   * Aborts the steps, and writes nothing more under the lease. Their results are still handed in.
   *
   * @param isExpected the application has asked for it, and needs no report
   */
  lose(reason: string, isExpected = false): void {
    if (this.#isLost) return;
    const { run } = this.claim;
    const error = new KommanderError(`the worker has lost the run ${run}: ${reason}`, {
      code: 'LEASE_LOST',
      details: { reason },
    });
    this.#isLost = true;
    const step = this.#stepAtRisk();
    if (step !== undefined && !isExpected)
      this.#host.reporter.ofRun({ error, run, step, isNotable: true });
    for (const attempt of this.#running) attempt.abort(error);
    this.wake();
  }

  /**
   * Works until the worker no longer holds the run.
   *
   * @returns whether the run waits, so that this execution can go on with a later claim
   * @throws why the service has not answered
   */
  async drive(claim: Claim, sentMs: number): Promise<boolean> {
    assert(!this.#isLost && !this.isWorking, 'only an execution at rest takes a claim');
    this.claim = claim;
    this.confirmedMs = sentMs;
    this.#shown = [];
    this.#toldGuarded = [];
    try {
      await this.#catchUp(claim);
      if (claim.wasLost) await this.#noteLostSteps();
      return await this.#work();
    } catch (error) {
      this.lose('the service does not answer');
      throw error;
    } finally {
      if (this.#isLost) this.#handInUnsaved();
    }
  }

  /** A step that runs, or whose outcome is not durable. The next worker may repeat it. */
  #stepAtRisk(): string | undefined {
    const [first] = [...this.#running, ...this.#ended];
    if (first instanceof StepAttempt) return first.task.name;
    return this.#unsaved.find(({ kind }) => kind === 'step')?.name ?? this.#undos.stepAtRisk();
  }

  async #work(): Promise<boolean> {
    while (!this.#isLost) {
      this.#plan();
      if (this.#unsaved.length === 0) this.#beginSteps();
      while (this.#hasRoomInWrite) {
        const ended = this.#ended.shift();
        if (ended === undefined) break;
        this.#record(ended instanceof StepAttempt ? this.#changeOf(ended) : ended);
        await this.replay.advance();
        this.#plan();
      }
      if (this.#isLost) break;
      const next = this.#next();
      if (next === undefined)
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      else if (!(await this.#save(next))) return !this.#isLost && next.status === 'waiting';
    }
    return false;
  }

  get #hasRoomInWrite(): boolean {
    return this.#unsavedSize < limits.batchSize;
  }

  /** Version 1 of the service keeps no notes, and lacks some features. */
  get #isFirstVersion(): boolean {
    return this.claim.version !== serviceVersion;
  }

  async #catchUp(tail: Tail): Promise<void> {
    const { replay } = this;
    const { length } = replay.records.entries;
    if (tail.length > length) {
      const entries = await this.#patiently(() =>
        this.#host.link.entriesOf(this.claim, length, tail),
      );
      if (entries === undefined) return this.lose('it was removed or retried');
      for (const entry of entries) replay.note(entry);
      // What the function now waits for may be among the unread signals.
      if (tail.hasBacklog) this.#hasNews = true;
    }
    await replay.advance();
  }

  #record(given: Change): void {
    // The function must get now what it will get in a replay, and version 1 drops these parts.
    const { error } = given;
    const change =
      this.#isFirstVersion && error !== undefined
        ? { ...given, error: { ...error, fields: undefined, causes: undefined } }
        : given;
    this.replay.note(change);
    this.#unsaved.push(change);
    this.#unsavedSize += change.size;
  }

  /** The last worker may have run whatever is due now. Nobody knows with what outcome. */
  async #noteLostSteps(): Promise<void> {
    const { replay } = this;
    if (replay.mismatch() !== undefined) return;
    for (const { name, undo } of await lostStepsOf(this.#workflow, this.claim, replay)) {
      if (this.#isFirstVersion) replay.records.lost.add(name);
      else this.#record(noteOf('lost', name, undo !== undefined));
    }
    const { losses } = this.claim;
    if (losses === undefined) return;
    for (const name of otherLostStepsOf(this.#workflow, losses, replay))
      this.#record(noteOf('lost', name));
  }

  #onEnd(attempt: StepAttempt): void {
    this.#running.delete(attempt);
    this.#ended.push(attempt);
    if (this.#isLost) this.#handInUnsaved();
    else this.wake();
  }

  #changeOf(attempt: StepAttempt): Change {
    const { records, isOver } = this.replay;
    const { task, outcome } = attempt;
    const isOfUndo = isUndo(task.name);
    const mayRetry = isOfUndo || (records.stop === undefined && !isOver);
    const hasRoom = records.size < (isOfUndo ? 2 : 1) * limits.runSizeMax;
    const change = attempt.change(mayRetry && hasRoom);
    if (outcome !== undefined && 'value' in outcome) {
      if (lacksResult(change)) this.#undos.unstored.set(task.name, outcome.value);
    } else if (change.error !== undefined && !this.#hasReturned) {
      const report = { error: outcome?.error, run: this.claim.run, step: task.name };
      this.#host.reporter.ofRun({ ...report, isNotable: isBug(change.error) });
    }
    return change;
  }

  #onLate(task: Task, value: unknown): void {
    this.#handIn(successOf(task, value));
    if (task.undo === undefined) return;
    const error = new Error(
      `the step "${task.name}" has succeeded after it was given up; inspect shows whether its effect remains`,
    );
    this.#host.reporter.ofRun({ error, run: this.claim.run, step: task.name, isNotable: true });
  }

  #handInUnsaved(): void {
    // A write that is under way may still read the old list.
    const unsaved = this.#unsaved;
    this.#unsaved = [];
    for (const change of unsaved)
      if (change.kind === 'step' && change.state === 'done') this.#handIn(change);
    for (const ended of this.#ended.splice(0))
      if (ended instanceof StepAttempt && ended.outcome !== undefined && 'value' in ended.outcome)
        this.#handIn(successOf(ended.task, ended.outcome.value));
  }

  #handIn(change: Change): void {
    const { link, reporter } = this.#host;
    // The caller may be within a step, where commands are refused.
    presentStep
      .run(undefined, () => handIn(link, this.claim, change))
      .catch((error: unknown) => reporter.ofService(error));
  }

  get #hasReturned(): boolean {
    const { result, nextInput, mistake, records } = this.replay;
    return (result ?? nextInput) !== undefined && (mistake ?? records.stop) === undefined;
  }

  /** Why the run must wait for other code, on this worker or on the nodes. */
  #obstacle(): string | undefined {
    const { newFeature, records } = this.replay;
    const mismatch = this.replay.mismatch();
    if (mismatch !== undefined || newFeature === undefined) return mismatch;
    if (!this.#isFirstVersion || records.stop !== undefined) return undefined;
    return `${newFeature} needs version ${serviceVersion} of the service "workflows", which comes when all nodes run this release. A new worker or a retry then lets the run go on`;
  }

  /** Records a failure and new waits, and leaves in `fresh` only the steps that may begin. */
  #plan(): void {
    const { replay } = this;
    if (this.#obstacle() !== undefined) return replay.fresh.clear();
    const failure = replay.mistake ?? replay.thrown;
    if (replay.records.stop === undefined && failure !== undefined) {
      const { error, target } = failure;
      const value = sequelsOf(replay);
      const size = sizeOf(value.join(), 0, error);
      this.#record({ name: '', kind: 'failure', state: 'failed', error, target, value, size });
    }
    if (replay.records.stop !== undefined) this.#planUndo();
    else if (replay.isOver) this.#planReturn();
    for (const { name, kind, wait, undo } of replay.fresh)
      if (wait !== undefined && this.#hasRoomInWrite)
        this.#record({ name, kind, state: 'waiting', ...wait, ...(undo && { hasUndo: true }) });
  }

  /** The function has returned, so whatever still runs has lost a race. */
  #planReturn(): void {
    this.replay.fresh.clear();
    for (const attempt of this.#running) {
      if (!this.#hasRoomInWrite) return;
      // The note keeps a retry from taking this failure for the step's own.
      if (!this.#isFirstVersion) this.#record(noteOf('unused', attempt.task.name));
      attempt.giveUp(aborted('the run has ended without this step'));
    }
    if (this.#ended.length > 0 || this.#isFirstVersion) return;
    this.#unnoted ??= unusedOf(this.replay, this.#workflow.removed);
    while (this.#unnoted.length > 0 && this.#hasRoomInWrite)
      this.#record(noteOf('unused', this.#unnoted.pop()));
  }

  #planUndo(): void {
    const { fresh, records } = this.replay;
    // A lost step must run again, because only its result lets it be undone.
    const mustRun = ({ name, work, undo }: Task): boolean =>
      isUndo(name) || (!!work && !!undo && records.lost.has(name) && !records.late.has(name));
    for (const task of fresh) if (!mustRun(task)) fresh.delete(task);
    for (const attempt of this.#running) this.#limitAfterStop(attempt);
    if (this.#running.size + this.#ended.length + fresh.size > 0) return;
    // Only its answer tells whether a call or child must be undone. Version 1 stops no child before
    // its parent has ended.
    for (const { kind } of records.unanswered.values())
      if (kind === 'call' || !this.#isFirstVersion) return;
    this.#undos.advance();
  }

  /** A step with an undo is not aborted, because its outcome would then be unknown. */
  #limitAfterStop(attempt: StepAttempt): void {
    const { name, undo, options } = attempt.task;
    if (isUndo(name)) return;
    const reason = (): Error => aborted('the step had not ended long after its run had stopped');
    if (this.replay.records.stop?.kind === 'cancel' && undo === undefined) {
      attempt.abort(aborted('the run was cancelled'));
      attempt.limit(stopLimits.abortedMs, reason);
    } else if (options?.timeout === undefined) attempt.limit(stopLimits.runningMs, reason);
  }

  #beginSteps(): void {
    const { fresh, records } = this.replay;
    if (fresh.size === 0 || this.#host.isStopping || this.#isStale()) return;
    if (this.#freshGuarded().some((task) => !this.#toldGuarded.includes(task))) return;
    for (const task of fresh) {
      assert(task.work !== undefined, 'every wait is recorded before a step begins');
      fresh.delete(task);
      const late = records.late.get(task.name);
      if (late !== undefined) {
        this.#ended.push(late.entry);
        continue;
      }
      const number = (records.get(task.name)?.failureCount ?? 0) + 1;
      const attempt = new StepAttempt(this.#owner, task, number);
      this.#running.add(attempt);
      attempt.begin(this.claim);
      if (records.stop !== undefined) this.#limitAfterStop(attempt);
    }
  }

  /** Older code may take the run over, and lacks these steps. So a write lists them first. */
  #freshGuarded(): Task[] {
    const { fresh, guards } = this.replay;
    if (guards.size === 0 || this.#isFirstVersion) return [];
    return [...fresh].filter(({ name }) => guards.has(name));
  }

  /** A lease that is about to end is renewed before a step begins under it. */
  #isStale(): boolean {
    return this.#host.link.clock.monotonicMs() - this.confirmedMs > 0.75 * this.#host.leaseMs;
  }

  /** The next write, if one is needed. */
  #next(): Next | undefined {
    const { fresh, progress } = this.replay;
    const { isStopping } = this.#host;
    if (this.#running.size + this.#ended.length === 0) {
      const error = this.#obstacle();
      if (error !== undefined) return { status: 'stuck', error };
      if (fresh.size === 0) return this.#ending() ?? { status: 'waiting' };
      if (isStopping) return { status: 'ready' };
    }
    const hasProgress = progress !== undefined && !this.#isFirstVersion;
    const hasWork = this.#hasNews || hasProgress || (fresh.size > 0 && !isStopping);
    return this.#unsaved.length > 0 || hasWork ? { status: 'running' } : undefined;
  }

  #ending(): Next | undefined {
    const { records, result, nextInput } = this.replay;
    const { stop } = records;
    if (stop === undefined && this.#unnoted?.length) return { status: 'running' };
    if (stop === undefined && nextInput !== undefined)
      return { status: 'ready', next: { input: nextInput.value } };
    if (stop === undefined) return result && { status: 'completed', result: result.value };
    if (!this.#undos.isFinished) return undefined;
    const failures = this.#undos.failures();
    if (stop.kind === 'cancel' && failures.length === 0) return { status: 'cancelled' };
    const step = stop.target === undefined ? '' : `at "${stop.target}": `;
    const cause = stop.error === undefined ? 'it was cancelled' : step + stop.error.message;
    const error = [cause, ...failures, ...untriedUndosOf(this.replay)].join('; ');
    return { status: 'failed', error: error.slice(0, 4 * problemLimits.messageLengthMax) };
  }

  /** @returns whether the worker still holds the run */
  async #save(wanted: Next): Promise<boolean> {
    const { link } = this.#host;
    const { run, token } = this.claim;
    const write = this.#writeOf(wanted);
    const sentMs = link.clock.monotonicMs();
    let next = wanted;
    const saved: Saved | undefined = await this.#patiently(() => link.service.save(write)).catch(
      (error: unknown) => {
        if (!isKommanderError(error) || !unwritable.has(error.code)) throw error;
        this.#unsaved = [];
        this.lose('its progress cannot be written');
        const problem = `its progress cannot be written: ${problemOf(error).message}`;
        next = { status: 'stuck', error: problem, hasLostWork: true };
        return link.service.save({ run, token, changes: [], ...next });
      },
    );
    if (saved === undefined) {
      this.lose(
        this.#mayHaveEnded ? 'it was cancelled' : 'its lease has ended',
        this.#mayHaveEnded,
      );
      return false;
    }
    this.#unsaved = [];
    this.#unsavedSize = 0;
    if (saved.isHeld) {
      if (!this.#hasNews) this.#mayHaveEnded = false;
      this.confirmedMs = Math.max(this.confirmedMs, sentMs);
      await this.#catchUp(saved);
    } else this.#announce(next);
    return saved.isHeld;
  }

  #writeOf(next: Next): Save {
    const { replay } = this;
    const { run, token } = this.claim;
    const running = next.status === 'running' ? this.showSteps() : [];
    const listening = replay.listening(running.length + this.#ended.length > 0);
    const progress = this.#isFirstVersion ? undefined : replay.progress;
    if (progress !== undefined) replay.progress = undefined;
    this.#hasNews = false;
    this.#toldGuarded = next.status === 'running' ? this.#freshGuarded() : [];
    return {
      run,
      token,
      changes: this.#unsaved,
      ...next,
      ...(running.length > 0 && { running }),
      ...(listening && { listening }),
      ...(progress && { progress: { value: progress.value } }),
    };
  }

  /** Tells this process what it would otherwise learn from an event, or not at all. */
  #announce({ status, result, error }: Next): void {
    const { link, reporter } = this.#host;
    const { run, stamp } = this.claim;
    const { mistake, thrown, records } = this.replay;
    if (error !== undefined) {
      const { cause } = mistake ?? thrown ?? {};
      const isNotable = status === 'stuck' || cause !== undefined;
      reporter.ofRun({ error: errorAt(error, cause), run, isNotable });
    }
    if (!isEnd(status)) return;
    const problem = status === 'failed' ? records.stop?.error : undefined;
    link.tell({ name: 'ended', data: { run, stamp, status, result, error, problem } });
  }

  /**
   * Repeats a call that is refused for now, while the worker renews the lease. Another worker would
   * run the steps again, and be refused too.
   *
   * @returns undefined if the run is lost first
   */
  async #patiently<Result>(call: () => Promise<Result>): Promise<Result | undefined> {
    const { link, reporter, leaseMs } = this.#host;
    for (let waitMs = pauseMs; !this.#isLost; waitMs = Math.min(2 * waitMs, leaseMs)) {
      try {
        return await call();
      } catch (error) {
        // A write that has committed would add its changes twice.
        if (!isKommanderError(error) || !error.retryable || error.mayHaveCommitted) throw error;
        reporter.ofService(error);
      }
      await link.pause(waitMs);
    }
    return undefined;
  }
}

function aborted(message: string): KommanderError {
  return new KommanderError(message, { code: 'ABORTED' });
}

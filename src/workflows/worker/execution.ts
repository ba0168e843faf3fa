// One run on one worker: begins its steps, writes their outcomes, and undoes them after a failure.
// The function gets a step's result before it is durable, so the write can also carry what the
// function does next, such as its end. But no step begins until all before it is durable.

import { isKommanderError, KommanderError } from '../../index.ts';
import type { Workflow } from '../definition.ts';
import { type Link, pauseMs } from '../link.ts';
import type { Save } from '../service/inputs.ts';
import { type Change, isEnd, isFinal, limits, sizeOf, undoPrefix } from '../service/state.ts';
import type { Claim, Tail } from '../service/views.ts';
import { errorOf, problemOf, stored, valueLimits } from '../values.ts';
import { StepAttempt } from './attempt.ts';
import { Replay } from './replay.ts';
import type { Task } from './tasks.ts';

/** What an execution needs of its worker. */
export interface Host {
  readonly link: Link;
  readonly leaseMs: number;
  readonly isStopping: boolean;
  report(error: unknown, run?: string, step?: string): void;
}

type Next = Pick<Save, 'status' | 'result' | 'error'>;

export class Execution {
  readonly replay: Replay;
  claim: Claim;
  /** When the last write was sent that the service has taken as a renewal. */
  confirmedMs = 0;
  readonly #host: Host;
  readonly #running = new Set<StepAttempt>();
  readonly #ended: StepAttempt[] = [];
  /** The changes that the function knows of, and the service does not. */
  #unsaved: Change[] = [];
  #unsavedSize = 0;
  /** Steps that a lost worker may have run. They must run again before they can be undone. */
  #inDoubt = new Set<Task>();
  /** The tasks that remain to be undone, the next one last. */
  #undos: Task[] | undefined;
  readonly #undoErrors: string[] = [];
  #hasNews = false;
  #isLost = false;
  #wake: (() => void) | undefined;

  constructor(host: Host, workflow: Workflow, claim: Claim) {
    this.#host = host;
    this.claim = claim;
    this.replay = new Replay(workflow, claim);
    this.replay.onMistake = () => this.wake();
  }

  get isWorking(): boolean {
    return this.#running.size > 0;
  }

  /** @param hasNews the service has something for the run */
  wake(hasNews = false): void {
    this.#hasNews ||= hasNews;
    this.#wake?.();
  }

  lose(reason: string): void {
    const error = new KommanderError(`the worker has lost the run ${this.claim.run}: ${reason}`, {
      code: 'LEASE_LOST',
      details: { reason },
    });
    this.#isLost = true;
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
    const { replay } = this;
    [this.claim, this.confirmedMs] = [claim, sentMs];
    await this.#catchUp(claim);
    if (claim.wasLost) this.#inDoubt = new Set(replay.fresh);
    while (!this.#isLost) {
      this.#plan();
      if (this.#unsaved.length === 0) this.#beginSteps();
      while (this.#ended.length > 0 && this.#unsavedSize < limits.batchSize) {
        this.#noteEnd(this.#ended.shift() as StepAttempt);
        await replay.advance();
        this.#plan();
      }
      if (this.#isLost) break;
      const next = this.#next();
      if (next === undefined) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      } else if (!(await this.#save(next))) return !this.#isLost && next.status === 'waiting';
    }
    return false;
  }

  async #catchUp(tail: Tail): Promise<void> {
    const { replay } = this;
    if (tail.length > replay.length) {
      const entries = await this.#patiently(() =>
        this.#host.link.entriesOf(this.claim, replay.length, tail),
      );
      if (entries === undefined) return this.lose('it was removed or retried');
      for (const entry of entries) replay.note(entry);
    }
    await replay.advance();
  }

  #record(change: Change): void {
    this.replay.note(change);
    this.#unsaved.push(change);
    this.#unsavedSize += change.size;
  }

  #noteEnd(attempt: StepAttempt): void {
    const { replay } = this;
    const { task, outcome } = attempt;
    if (outcome && 'error' in outcome) this.#host.report(outcome.error, this.claim.run, task.name);
    const mayRetry = isUndo(task) || (replay.stop === undefined && !replay.isOver);
    const hasRoom = replay.size < (isUndo(task) ? 2 : 1) * limits.runSizeMax;
    this.#record(attempt.change(mayRetry && hasRoom));
  }

  /** Records a failure and new waits, and leaves in `fresh` only the steps that may begin. */
  #plan(): void {
    const { replay } = this;
    if (replay.mismatch() !== undefined) return replay.fresh.clear();
    const failure = replay.mistake ?? replay.thrown;
    if (replay.stop === undefined && failure !== undefined) {
      const size = sizeOf('', 0, failure.error);
      this.#record({ name: '', kind: 'failure', state: 'failed', ...failure, size });
    }
    if (replay.stop !== undefined) this.#planUndo();
    else if (replay.isOver) replay.fresh.clear();
    for (const { name, kind, wait, undo } of replay.fresh)
      if (wait !== undefined && this.#unsavedSize < limits.batchSize)
        this.#record({ name, kind, state: 'waiting', ...wait, ...(undo && { hasUndo: true }) });
  }

  #planUndo(): void {
    const { fresh, records, open, undoable, stop } = this.replay;
    for (const task of fresh)
      if (!isUndo(task) && !(task.work && task.undo && this.#inDoubt.has(task))) fresh.delete(task);
    if (stop?.kind === 'cancel')
      for (const attempt of this.#running)
        if (!attempt.task.undo && !isUndo(attempt.task))
          attempt.abort(new KommanderError('the run was cancelled', { code: 'ABORTED' }));
    if (this.#running.size + this.#ended.length + fresh.size > 0) return;
    // Whether a call must be undone is known only from its answer.
    if (this.#undos === undefined)
      for (const { entry } of records.values())
        if (entry.kind === 'call' && !isFinal(entry) && !isUndo(entry)) return;
    const positionOf = ({ name }: Task): number => records.get(name)?.position ?? 0;
    this.#undos ??= undoable
      .filter(({ name }) => records.get(name)?.entry.state === 'done')
      .sort((one, other) => positionOf(one) - positionOf(other));
    for (let task = this.#undos.at(-1); task?.undo; task = this.#undos.at(-1)) {
      const name = undoPrefix + task.name;
      const { entry } = records.get(name) ?? {};
      if (entry === undefined || !isFinal(entry)) {
        const { value } = stored('the result', records.get(task.name)?.entry.value);
        if (!open.has(name)) this.replay.add(task.undo(value));
        return;
      }
      if (entry.state === 'failed')
        this.#undoErrors.push(`the undo of "${task.name}" has failed: ${entry.error?.message}`);
      open.delete(name);
      this.#undos.pop();
    }
  }

  #beginSteps(): void {
    const { fresh, records } = this.replay;
    if (fresh.size === 0 || this.#host.isStopping || this.#isStale()) return;
    for (const task of fresh) {
      const attempt = new StepAttempt(
        task,
        (records.get(task.name)?.failureCount ?? 0) + 1,
        (error) => this.replay.fail(error, task.name),
      );
      fresh.delete(task);
      this.#running.add(attempt);
      attempt.begin(this.#host.link.clock, this.claim, () => {
        this.#running.delete(attempt);
        this.#ended.push(attempt);
        this.wake();
      });
    }
  }

  /** A lease that is about to end is renewed before a step begins under it. */
  #isStale(): boolean {
    return this.#host.link.clock.monotonicMs() - this.confirmedMs > 0.75 * this.#host.leaseMs;
  }

  /** The next write, if one is needed. */
  #next(): Next | undefined {
    const { replay } = this;
    const { isStopping } = this.#host;
    if (this.#running.size + this.#ended.length === 0) {
      const error = replay.mismatch();
      if (error !== undefined) return { status: 'stuck', error };
      if (replay.fresh.size === 0) return this.#ending() ?? { status: 'waiting' };
      if (isStopping) return { status: 'ready' };
    }
    const hasWork = this.#hasNews || (replay.fresh.size > 0 && !isStopping);
    return this.#unsaved.length > 0 || hasWork ? { status: 'running' } : undefined;
  }

  #ending(): Next | undefined {
    const { stop, result } = this.replay;
    if (stop === undefined) return result && { status: 'completed', result: result.value };
    if (this.#undos?.length !== 0) return undefined;
    if (stop.kind === 'cancel' && this.#undoErrors.length === 0) return { status: 'cancelled' };
    const step = stop.target === undefined ? '' : `at "${stop.target}": `;
    const cause = stop.error === undefined ? 'it was cancelled' : step + stop.error.message;
    const error = [cause, ...this.#undoErrors].join('; ');
    return { status: 'failed', error: error.slice(0, 4 * valueLimits.errorLengthMax) };
  }

  /** @returns whether the worker still holds the run */
  async #save(wanted: Next): Promise<boolean> {
    const { link } = this.#host;
    const { run, token, stamp } = this.claim;
    const changes = this.#unsaved;
    const sentMs = link.clock.monotonicMs();
    [this.#unsaved, this.#unsavedSize, this.#hasNews] = [[], 0, false];
    let next = wanted;
    const saved = await this.#patiently(() =>
      link.service.save({ run, token, changes, ...next }),
    ).catch((error: unknown) => {
      if (!isKommanderError(error) || !unwritable.has(error.code)) throw error;
      this.lose('its progress cannot be written');
      next = {
        status: 'stuck',
        error: `its progress cannot be written: ${problemOf(error).message}`,
      };
      return link.service.save({ run, token, changes: [], ...next });
    });
    if (saved === undefined) this.lose('its lease has ended');
    else if (saved.isHeld) {
      this.confirmedMs = Math.max(this.confirmedMs, sentMs);
      await this.#catchUp(saved);
    } else {
      const { status, result, error } = next;
      if (error !== undefined) this.#host.report(errorOf({ name: 'Error', message: error }), run);
      if (isEnd(status)) link.tell({ name: 'ended', data: { run, stamp, status, result, error } });
    }
    return saved?.isHeld === true;
  }

  /**
   * Repeats a call that is refused for now, while the worker renews the lease. Another worker would
   * run the steps again, and be refused too.
   *
   * @returns undefined if the run is lost first
   */
  async #patiently<Result>(call: () => Promise<Result>): Promise<Result | undefined> {
    const { link, leaseMs } = this.#host;
    for (let waitMs = pauseMs; !this.#isLost; waitMs = Math.min(2 * waitMs, leaseMs)) {
      try {
        return await call();
      } catch (error) {
        // A write that has committed would add its changes twice.
        if (!isKommanderError(error) || !error.retryable || error.mayHaveCommitted) throw error;
        this.#host.report(error);
      }
      await new Promise<void>((resolve) => link.clock.setTimer(waitMs, resolve));
    }
    return undefined;
  }
}

/** Another worker would meet these too, after it had run the steps again. */
const unwritable: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'ENTRY_TOO_LARGE']);

function isUndo({ name }: { readonly name: string }): boolean {
  return name.startsWith(undoPrefix);
}

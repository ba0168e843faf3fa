// The main loop of one workflow run on one worker. It replays the run's history, starts the steps
// that the workflow's function asks for, passes their outcomes to the function, and saves the new
// history entries in the workflow service, under the run's lease. The function gets a step's result
// before it is durable, so that the same write can carry what the function does next, such as its
// end. But no step starts until every earlier entry is durable.

import { assert } from '../../base/assert.ts';
import { doubled } from '../../base/backoff.ts';
import { isKommanderError, KommanderError } from '../../index.ts';
import type { Workflow } from '../definition.ts';
import { pauseMs } from '../link.ts';
import { problemOf } from '../problems.ts';
import { hasRule } from '../service/earlier/rules.ts';
import { noteOf } from '../service/entries.ts';
import type { Save } from '../service/inputs.ts';
import { isEnd, nameOf } from '../service/state.ts';
import { type ClaimedRun, type HistoryTail, versionIn } from '../service/views.ts';
import type { Saved } from '../service/worker-commands.ts';
import { errorAt } from './error-reports.ts';
import type { Hold, Host } from './hold.ts';
import { lostStepsOf, otherLostStepsOf } from './lost-steps.ts';
import { extendForUnreadSignals, overdueWaitsOf } from './overdue-waits.ts';
import { type Next, Planner } from './planner.ts';
import { unreadNotesOf } from './races/borrowed-signals.ts';
import { checkHeldSignals } from './races/held-signals.ts';
import { Replay } from './replay.ts';
import { lacksBeginning } from './run-sources.ts';
import { Steps } from './steps.ts';
import { Unsaved } from './unsaved.ts';

/**
 * Write errors that a handover cannot fix: another worker would run the steps again and get the
 * same error. So the run gets the status `stuck`.
 */
const unwritableCodes: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'ENTRY_TOO_LARGE']);

/** Once this share of a lease has passed, it is renewed before a step begins under it. */
const renewalLeaseShare = 0.75;

/**
 * An execution lasts for as long as the worker holds the run, or keeps the run's function in memory
 * while the run waits.
 */
export class Execution implements Hold {
  readonly host: Host;
  readonly replay: Replay;
  readonly steps: Steps;
  /** The run and its lease, as the service has handed them to this worker. */
  claim: ClaimedRun;
  /** The send time of the last request that has granted or renewed the lease. */
  confirmedMs = 0;
  /**
   * If this process was blocked past the end of the lease, the lease may still be valid. The steps
   * may then continue until this time, while a renewal finds out (`worker.ts`).
   */
  graceUntilMs = 0;
  readonly #unsaved: Unsaved;
  readonly #planner: Planner;
  /** The service has new input for the run, such as a signal. The next write fetches it. */
  #hasNewInput = false;
  /** By the service's last answer, a queued signal may be one that an open wait lists. */
  #hasBacklog = false;
  #isLeaseLost = false;
  /** An event has said that the run was cancelled, which no write has confirmed yet. */
  #mayHaveEnded = false;
  #wake: (() => void) | undefined;

  constructor(host: Host, workflow: Workflow, claim: ClaimedRun) {
    this.host = host;
    this.claim = claim;
    this.replay = new Replay(workflow, claim);
    this.replay.onUpdate = () => this.wake();
    this.steps = new Steps(this, this.replay);
    this.#unsaved = new Unsaved(this, this.replay);
    const { replay, steps } = this;
    this.#planner = new Planner({ hold: this, replay, steps, unsaved: this.#unsaved });
  }

  /** The version of the workflow service's state machine, which decides what it can store. */
  get version(): number {
    return versionIn(this.claim);
  }

  get isLost(): boolean {
    return this.#isLeaseLost;
  }

  /** Whether a step is running. */
  get isWorking(): boolean {
    return this.steps.running.size > 0;
  }

  /** Wakes the main loop. @param hasNews the service has new input for the run */
  wake(hasNews = false): void {
    this.#hasNewInput ||= hasNews;
    this.#wake?.();
  }

  /**
   * An event says that the run has ended. The event may be older than the claim, so a write finds
   * out whether this worker still has the lease.
   */
  checkEnded(): void {
    this.#mayHaveEnded = true;
    this.wake(true);
  }

  /**
   * Treats the lease as lost: aborts the running steps, and writes nothing more under the lease. A
   * step that succeeds anyway still has its result submitted (`late-results.ts`).
   *
   * @param isExpected the application has caused the loss, and needs no report
   */
  loseLease(reason: string, isExpected = false): void {
    if (this.#isLeaseLost) return;
    const { run } = this.claim;
    const error = new KommanderError(`the worker has lost the run ${run}: ${reason}`, {
      code: 'LEASE_LOST',
      details: { reason },
    });
    this.#isLeaseLost = true;
    const step = this.#stepAtRisk();
    if (step !== undefined && !isExpected)
      this.host.reporter.reportRunError({ error, run, step, isWarning: true });
    for (const attempt of this.steps.running) attempt.abort(error);
    this.wake();
  }

  /**
   * Runs the main loop until the worker releases the run or loses its lease.
   *
   * @returns whether the run waits, so that this execution can continue with a later claim
   * @throws why the service has not answered
   */
  async runLoop(claim: ClaimedRun, sentMs: number): Promise<boolean> {
    assert(!this.#isLeaseLost, 'an execution that has lost its run is not used again');
    assert(this.steps.isIdle, 'only an execution at rest takes a claim');
    this.claim = claim;
    this.confirmedMs = sentMs;
    // A lease lists the run's running steps, and a new lease starts with an empty list.
    this.steps.forgetShown();
    if (claim.losses) this.replay.records.noteBegun(claim.losses.steps, claim.length);
    try {
      await this.#catchUp(claim);
      if (claim.wasLost) await this.#recordInterruptedSteps();
      return await this.#work();
    } catch (error) {
      this.loseLease('the service does not answer');
      throw error;
    } finally {
      // Results of steps are accepted without a lease, so the next worker need not repeat them.
      if (this.#isLeaseLost) this.steps.handInResults(this.#unsaved.changes);
    }
  }

  /** A step that runs, or whose outcome is not durable. The next worker may repeat it. */
  #stepAtRisk(): string | undefined {
    const unsaved = this.#unsaved.changes.find(({ kind }) => kind === 'step');
    return this.steps.stepAtRisk() ?? unsaved?.name ?? this.#planner.undos.stepAtRisk();
  }

  async #work(): Promise<boolean> {
    while (!this.#isLeaseLost) {
      this.#planner.plan();
      if (this.#mayBeginSteps()) {
        this.steps.startPending();
        // If the run has failed or was cancelled, these steps get a time limit.
        this.#planner.limitSteps();
      }
      // Await only if there is an outcome. A step may end during any `await`, and its wake-up is
      // lost unless the loop is asleep. After an outcome, a write and another iteration follow,
      // which notice that step. Without one, the loop might go to sleep instead.
      if (this.steps.hasOutcomes) await this.#deliverOutcomes();
      if (this.#isLeaseLost) break;
      const next =
        this.#planner.releaseStatus() ?? (this.#mustWrite() ? { status: 'running' } : undefined);
      if (next === undefined) await this.#untilWoken();
      else if (!(await this.#save(next))) return !this.#isLeaseLost && next.status === 'waiting';
    }
    return false;
  }

  #mayBeginSteps(): boolean {
    const { link, leaseMs, isStopping } = this.host;
    if (
      this.replay.invocation.tasksToStart.size === 0 ||
      this.#unsaved.changes.length > 0 ||
      isStopping
    )
      return false;
    return link.clock.monotonicMs() - this.confirmedMs <= renewalLeaseShare * leaseMs;
  }

  /** Passes the outcomes of finished steps to the function, as many as fit into one write. */
  async #deliverOutcomes(): Promise<void> {
    while (this.#unsaved.hasCapacity) {
      const outcome = this.steps.takeOutcome();
      if (outcome === undefined) return;
      this.#unsaved.record(outcome);
      await this.#advance();
      this.#planner.plan();
    }
  }

  /** Whether there is something to save or to fetch, or a step that must wait for a write. */
  #mustWrite(): boolean {
    const { invocation, progress } = this.replay;
    const hasProgress = progress !== undefined && hasRule(this.version, 'storesProgress');
    const hasFreshSteps = invocation.tasksToStart.size > 0 && !this.host.isStopping;
    return this.#unsaved.changes.length > 0 || this.#hasNewInput || hasProgress || hasFreshSteps;
  }

  #untilWoken(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  /** Fetches the history entries that this worker lacks, and resumes the function. */
  async #catchUp(tail: HistoryTail): Promise<void> {
    const { replay } = this;
    const { length } = replay.records.entries;
    this.#hasBacklog = tail.hasBacklog === true;
    if (tail.length > length) {
      const entries = await this.#withRetries(() =>
        this.host.link.entriesOf(this.claim, length, tail),
      );
      if (entries === undefined) return this.loseLease('it was removed or retried');
      for (const entry of entries) replay.addEntry(entry);
      // The service has a queued signal or an overdue timer, which only a write can fetch.
      if (tail.hasBacklog) this.#hasNewInput = true;
    }
    if (replay.invocation.isUnstarted && lacksBeginning(replay.script, replay.records.entries[0])) {
      const name = nameOf(this.claim.run);
      const script = await this.#withRetries(() => this.host.link.service.script(name));
      if (script?.stamp !== this.claim.stamp) return this.loseLease('it was removed or retried');
      replay.script = { ...replay.script, beganAtMs: script.beganAtMs };
    }
    await this.#advance();
  }

  /**
   * Resumes the function. An entry `unread` requeues each borrowed signal that it has not used,
   * which needs version 3 of the service.
   */
  async #advance(): Promise<void> {
    const { replay } = this;
    const { link } = this.host;
    const { seenLength } = replay.invocation;
    replay.version = this.version;
    await replay.advance();
    const hasLoans = (): boolean => !replay.invocation.signalWaits.loans.isEmpty;
    while (hasRule(replay.version, 'requeuesSignals') && hasLoans() && this.#unsaved.hasCapacity) {
      const notes = await unreadNotesOf(replay);
      if (notes.length === 0) break;
      for (const note of notes) this.#unsaved.record(note);
      await replay.advance();
    }
    if (this.#hasBacklog && replay.invocation.seenLength !== seenLength)
      await this.#withRetries(() => checkHeldSignals(link, replay));
    const overdue = overdueWaitsOf(link, replay);
    if (overdue.length > 0)
      await this.#withRetries(() => extendForUnreadSignals(link, replay, overdue));
  }

  /**
   * After a takeover, the previous worker may have started the steps that are due now. Records for
   * each a history entry of the kind `lost`, which means "outcome unknown". Version 1 of the
   * service cannot store such entries, so there they are kept only in memory.
   */
  async #recordInterruptedSteps(): Promise<void> {
    const { replay } = this;
    const { losses } = this.claim;
    if (replay.invocation.stuckReason() !== undefined) return;
    for (const { name, undo } of await lostStepsOf(replay, losses?.steps)) {
      const isSure = replay.invocation.open.has(name) || replay.records.begunSteps.has(name);
      if (!hasRule(this.version, 'storesNotes')) replay.records.interruptedSteps.add(name);
      else this.#unsaved.record({ ...noteOf('lost', name, undo !== undefined), value: isSure });
    }
    // `losses` has the steps that the expired leases listed, which this code may not reach.
    for (const name of losses ? otherLostStepsOf(replay, losses) : [])
      this.#unsaved.record({ ...noteOf('lost', name), value: true });
  }

  /** @returns whether the worker still holds the run */
  async #save(intended: Next): Promise<boolean> {
    const sentMs = this.host.link.clock.monotonicMs();
    const { next, saved } = await this.#write(intended);
    if (saved === undefined) {
      const reason = this.#mayHaveEnded ? 'it was cancelled' : 'its lease has ended';
      this.loseLease(reason, this.#mayHaveEnded);
      return false;
    }
    this.#unsaved.clear();
    if (saved.isHeld) {
      if (!this.#hasNewInput) this.#mayHaveEnded = false;
      this.confirmedMs = Math.max(this.confirmedMs, sentMs);
      await this.#catchUp(saved);
    } else this.#announce(next);
    return saved.isHeld;
  }

  /** Saves the changes, or the status `stuck` if the service rejects them as unwritable. */
  async #write(
    intended: Next,
  ): Promise<{ readonly next: Next; readonly saved: Saved | undefined }> {
    const { service } = this.host.link;
    const write = this.#buildWrite(intended);
    try {
      return { next: intended, saved: await this.#withRetries(() => service.save(write)) };
    } catch (error) {
      if (!isKommanderError(error) || !unwritableCodes.has(error.code)) throw error;
      this.#unsaved.clear();
      this.loseLease('its progress cannot be written');
      const problem = `its progress cannot be written: ${problemOf(error).message}`;
      const next = { status: 'stuck', error: problem, hasLostWork: true } as const;
      const { run, token } = write;
      return { next, saved: await service.save({ run, token, changes: [], ...next }) };
    }
  }

  #buildWrite(next: Next): Save {
    const { replay } = this;
    const { run, token } = this.claim;
    // A write that keeps the lease lists the running steps. Any other write releases the run.
    if (next.status !== 'running') this.steps.forgetShown();
    const running = next.status === 'running' ? this.steps.showInWrite() : [];
    const listening = replay.receivingWaits();
    const progress = hasRule(this.version, 'storesProgress') ? replay.progress : undefined;
    if (progress !== undefined) replay.progress = undefined;
    this.#hasNewInput = false;
    return {
      run,
      token,
      changes: this.#unsaved.changes,
      ...next,
      ...(running.length > 0 && { running }),
      ...(listening && { listening }),
      ...(progress && { progress: { value: progress.value } }),
    };
  }

  /** After the release: reports the run's error, and notifies this process of its end. */
  #announce({ status, result, error }: Next): void {
    const { link, reporter } = this.host;
    const { run, stamp } = this.claim;
    const { failure, records } = this.replay.invocation;
    if (error !== undefined) {
      const { cause } = failure ?? {};
      const isWarning = status === 'stuck' || cause !== undefined;
      reporter.reportRunError({ error: errorAt(error, cause), run, isWarning });
    }
    if (!isEnd(status)) return;
    const problem = status === 'failed' ? records.stop?.error : undefined;
    link.emit({ name: 'ended', data: { run, stamp, status, result, error, problem } });
  }

  /**
   * Retries a call after a transient error, while the worker renews the lease. Giving the run up
   * would not help: another worker would run the steps again, and be refused too.
   *
   * @returns undefined if the lease is lost first
   */
  async #withRetries<Result>(call: () => Promise<Result>): Promise<Result | undefined> {
    const { link, reporter, leaseMs } = this.host;
    for (let waitMs = pauseMs; !this.#isLeaseLost; waitMs = doubled(waitMs, 1, leaseMs)) {
      try {
        return await call();
      } catch (error) {
        // A write that may have committed is not repeated, because it would add its changes twice.
        if (!isKommanderError(error) || !error.retryable || error.mayHaveCommitted) throw error;
        reporter.reportServiceError(error);
      }
      await link.pause(waitMs);
    }
    return undefined;
  }
}

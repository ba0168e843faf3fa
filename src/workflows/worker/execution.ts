// Executes one workflow run on one worker. A claim is the run as the service has handed it out,
// with its lease. This is the loop that gives the function its outcomes, and writes under the
// lease. The function gets a step's result before it is durable, so the write can also carry what
// the function does next, such as its end. But no step begins until all before it is durable.

import { assert } from '../../base/assert.ts';
import { doubled } from '../../base/backoff.ts';
import { isKommanderError, KommanderError } from '../../index.ts';
import type { Workflow } from '../definition.ts';
import { pauseMs } from '../link.ts';
import { problemOf } from '../problems.ts';
import type { Save } from '../service/inputs.ts';
import { isEnd, noteOf } from '../service/state.ts';
import { type ClaimedRun, type HistoryTail, versionIn } from '../service/views.ts';
import type { Saved } from '../service/worker-commands.ts';
import { unreadNotesOf } from './borrowed-signals.ts';
import { errorAt } from './error-reports.ts';
import type { Hold, Host } from './hold.ts';
import { lostStepsOf, otherLostStepsOf } from './lost-steps.ts';
import { type Next, Planner } from './planner.ts';
import { Replay } from './replay.ts';
import { Steps } from './steps.ts';
import { Unsaved } from './unsaved.ts';

/**
 * The errors of a write that another worker would get too, after it had run the steps again. So
 * they make the run stuck.
 */
const unwritableCodes: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'ENTRY_TOO_LARGE']);

/** Once this share of a lease has passed, it is renewed before a step begins under it. */
const staleShare = 0.75;

/**
 * An execution lasts for as long as the worker holds the run, or keeps the run's function in memory
 * while the run waits.
 */
export class Execution implements Hold {
  readonly host: Host;
  readonly replay: Replay;
  readonly steps: Steps;
  claim: ClaimedRun;
  /** When the last write was sent that the service has taken as a renewal. */
  confirmedMs = 0;
  /**
   * Until this time, the steps may continue without a confirmed lease, because the process was
   * blocked.
   */
  reprievedUntilMs = 0;
  readonly #workflow: Workflow;
  readonly #unsaved: Unsaved;
  readonly #planner: Planner;
  /** The service has something for the run, which the answer to a write will bring. */
  #hasNews = false;
  #isLost = false;
  #mayHaveEnded = false;
  #wake: (() => void) | undefined;

  constructor(host: Host, workflow: Workflow, claim: ClaimedRun) {
    this.host = host;
    this.claim = claim;
    this.replay = new Replay(workflow, claim);
    this.replay.onNews = () => this.wake();
    this.steps = new Steps(this, this.replay);
    this.#workflow = workflow;
    this.#unsaved = new Unsaved(this, this.replay);
    const { replay, steps } = this;
    this.#planner = new Planner({ hold: this, workflow, replay, steps, unsaved: this.#unsaved });
  }

  get version(): number {
    return versionIn(this.claim);
  }

  get isLost(): boolean {
    return this.#isLost;
  }

  /** Whether a step is running. */
  get isWorking(): boolean {
    return this.steps.running.size > 0;
  }

  /** @param hasNews the service has something for the run */
  wake(hasNews = false): void {
    this.#hasNews ||= hasNews;
    this.#wake?.();
  }

  /**
   * An event says that the run has ended. The event may be older than the claim, so a write finds
   * out whether the run is really lost.
   */
  checkEnded(): void {
    this.#mayHaveEnded = true;
    this.wake(true);
  }

  /**
   * Aborts the steps, and writes nothing more under the lease. Their results are still submitted.
   *
   * @param isExpected the application has caused the loss, and needs no report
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
      this.host.reporter.ofRun({ error, run, step, isNotable: true });
    for (const attempt of this.steps.running) attempt.abort(error);
    this.wake();
  }

  /**
   * Works until the worker no longer holds the run.
   *
   * @returns whether the run waits, so that this execution can continue with a later claim
   * @throws why the service has not answered
   */
  async drive(claim: ClaimedRun, sentMs: number): Promise<boolean> {
    assert(!this.#isLost, 'an execution that has lost its run is not used again');
    assert(this.steps.isAtRest, 'only an execution at rest takes a claim');
    this.claim = claim;
    this.confirmedMs = sentMs;
    this.steps.forgetShown();
    try {
      await this.#catchUp(claim);
      if (claim.wasLost) await this.#noteLostSteps();
      return await this.#work();
    } catch (error) {
      this.lose('the service does not answer');
      throw error;
    } finally {
      if (this.#isLost) this.steps.handInResults(this.#unsaved.changes);
    }
  }

  /** A step that runs, or whose outcome is not durable. The next worker may repeat it. */
  #stepAtRisk(): string | undefined {
    const unsaved = this.#unsaved.changes.find(({ kind }) => kind === 'step');
    return this.steps.stepAtRisk() ?? unsaved?.name ?? this.#planner.undos.stepAtRisk();
  }

  async #work(): Promise<boolean> {
    while (!this.#isLost) {
      this.#planner.plan();
      if (this.#mayBeginSteps()) {
        this.steps.beginFresh();
        this.#planner.limitSteps();
      }
      // The `await` is conditional: without an outcome there may be no write, and a step that ended
      // during the `await` could then go unnoticed.
      if (this.steps.hasOutcomes) await this.#giveOutcomes();
      if (this.#isLost) break;
      const next =
        this.#planner.parting() ?? (this.#mustWrite() ? { status: 'running' } : undefined);
      if (next === undefined) await this.#untilWoken();
      else if (!(await this.#save(next))) return !this.#isLost && next.status === 'waiting';
    }
    return false;
  }

  #mayBeginSteps(): boolean {
    const { link, leaseMs, isStopping } = this.host;
    if (this.replay.fresh.size === 0 || this.#unsaved.changes.length > 0 || isStopping)
      return false;
    return link.clock.monotonicMs() - this.confirmedMs <= staleShare * leaseMs;
  }

  /** Gives the function the outcomes that have come, as far as one write can carry them. */
  async #giveOutcomes(): Promise<void> {
    while (this.#unsaved.hasRoom) {
      const outcome = this.steps.takeOutcome();
      if (outcome === undefined) return;
      this.#unsaved.record(outcome);
      await this.#advance();
      this.#planner.plan();
    }
  }

  /** Whether there is something to tell or to fetch, or a step that begins only after a write. */
  #mustWrite(): boolean {
    const { fresh, progress } = this.replay;
    const hasProgress = progress !== undefined && this.version > 1;
    const hasFreshSteps = fresh.size > 0 && !this.host.isStopping;
    return this.#unsaved.changes.length > 0 || this.#hasNews || hasProgress || hasFreshSteps;
  }

  #untilWoken(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  async #catchUp(tail: HistoryTail): Promise<void> {
    const { replay } = this;
    const { length } = replay.records.entries;
    if (tail.length > length) {
      const entries = await this.#withRetries(() =>
        this.host.link.entriesOf(this.claim, length, tail),
      );
      if (entries === undefined) return this.lose('it was removed or retried');
      for (const entry of entries) replay.note(entry);
      // What the function now waits for may be among the unread signals.
      if (tail.hasBacklog) this.#hasNews = true;
    }
    await this.#advance();
  }

  /**
   * Resumes the function, and requeues the signals that went to its waits but that it has not used
   * (`loans.ts`).
   */
  async #advance(): Promise<void> {
    const { replay } = this;
    replay.version = this.version;
    await replay.advance();
    while (replay.version > 2 && !replay.waits.loans.isEmpty && this.#unsaved.hasRoom) {
      const notes = await unreadNotesOf(replay);
      if (notes.length === 0) return;
      for (const note of notes) this.#unsaved.record(note);
      await replay.advance();
    }
  }

  /**
   * Notes as lost the steps that are due now, because the previous worker may have run them, with
   * an unknown outcome.
   */
  async #noteLostSteps(): Promise<void> {
    const { replay } = this;
    if (replay.mismatch() !== undefined) return;
    for (const { name, undo } of await lostStepsOf(this.#workflow, this.claim, replay)) {
      if (this.version === 1) replay.records.lost.add(name);
      else this.#unsaved.record(noteOf('lost', name, undo !== undefined));
    }
    const { losses } = this.claim;
    if (losses === undefined) return;
    for (const name of otherLostStepsOf(this.#workflow, losses, replay))
      this.#unsaved.record(noteOf('lost', name));
  }

  /** @returns whether the worker still holds the run */
  async #save(wanted: Next): Promise<boolean> {
    const sentMs = this.host.link.clock.monotonicMs();
    const { next, saved } = await this.#write(wanted);
    if (saved === undefined) {
      const reason = this.#mayHaveEnded ? 'it was cancelled' : 'its lease has ended';
      this.lose(reason, this.#mayHaveEnded);
      return false;
    }
    this.#unsaved.clear();
    if (saved.isHeld) {
      if (!this.#hasNews) this.#mayHaveEnded = false;
      this.confirmedMs = Math.max(this.confirmedMs, sentMs);
      await this.#catchUp(saved);
    } else this.#announce(next);
    return saved.isHeld;
  }

  /** If the service cannot take the changes, the run gets stuck instead of what is wanted. */
  async #write(wanted: Next): Promise<{ readonly next: Next; readonly saved: Saved | undefined }> {
    const { service } = this.host.link;
    const write = this.#writeOf(wanted);
    try {
      return { next: wanted, saved: await this.#withRetries(() => service.save(write)) };
    } catch (error) {
      if (!isKommanderError(error) || !unwritableCodes.has(error.code)) throw error;
      this.#unsaved.clear();
      this.lose('its progress cannot be written');
      const problem = `its progress cannot be written: ${problemOf(error).message}`;
      const next = { status: 'stuck', error: problem, hasLostWork: true } as const;
      const { run, token } = write;
      return { next, saved: await service.save({ run, token, changes: [], ...next }) };
    }
  }

  #writeOf(next: Next): Save {
    const { replay } = this;
    const { run, token } = this.claim;
    if (next.status !== 'running') this.steps.forgetShown();
    const running = next.status === 'running' ? this.steps.showInWrite() : [];
    const listening = replay.listening();
    const progress = this.version === 1 ? undefined : replay.progress;
    if (progress !== undefined) replay.progress = undefined;
    this.#hasNews = false;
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

  /** Tells this process what it would otherwise learn from an event, or not at all. */
  #announce({ status, result, error }: Next): void {
    const { link, reporter } = this.host;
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
   * Retries a call that is refused for now, while the worker renews the lease. Giving the run up
   * would not help: another worker would run the steps again, and be refused too.
   *
   * @returns undefined if the run is lost first
   */
  async #withRetries<Result>(call: () => Promise<Result>): Promise<Result | undefined> {
    const { link, reporter, leaseMs } = this.host;
    for (let waitMs = pauseMs; !this.#isLost; waitMs = doubled(waitMs, 1, leaseMs)) {
      try {
        return await call();
      } catch (error) {
        // A write that may have committed is not repeated, because it would add its changes twice.
        if (!isKommanderError(error) || !error.retryable || error.mayHaveCommitted) throw error;
        reporter.ofService(error);
      }
      await link.pause(waitMs);
    }
    return undefined;
  }
}

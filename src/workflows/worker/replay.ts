// Runs a workflow's function against its history, the stored outcomes of its steps and waits. Each
// call such as `flow.step` or `flow.sleep` opens a task, and returns a pending promise. `advance`
// settles these promises one at a time, in the order of the history, and lets the function run
// until it waits again; so races end as they first did. Each such reaction is a round. The tasks
// that have yet to begin collect in `tasksToStart`: nothing here runs a step or writes.
//
// If the history has a name that the function never asks for, the code no longer fits the run
// (`historyMismatch`). A guard is a call of `flow.hasPassed`, by which newer code skips an added
// step in runs that are already past it. A note is a history entry that the function never sees,
// and an undo is the compensation of a step.

import { types } from 'node:util';
import * as v from 'valibot';
import { must } from '../../base/assert.ts';
import { LazyMap, LazySet } from '../../base/lazy-collections.ts';
import type { Workflow } from '../definition.ts';
import { errorOf, type Problem, problemOf } from '../problems.ts';
import { stepName } from '../service/inputs.ts';
import {
  type Change,
  hasEffect,
  isFinal,
  isNote,
  isStop,
  isUndo,
  type Listening,
  lacksResult,
  limits,
  serviceVersion,
} from '../service/state.ts';
import type { Script } from '../service/views.ts';
import { invalid, type StoredValue, storableCopy } from '../values.ts';
import type { FanOut } from './fan-out.ts';
import { hasLost } from './listeners.ts';
import { type HistoryEntry, Records } from './records.ts';
import { catchUnhandled } from './rounds.ts';
import { SignalWaits } from './signal-waits.ts';
import {
  checkName,
  concurrencyWaitName,
  concurrencyWaitOf,
  flowOf,
  presentStep,
  type RequestedTask,
  type Task,
} from './tasks.ts';
import { Tracer } from './tracer.ts';

/** Beyond these, a run fails. */
export const taskLimits = {
  /** The steps and waits of one run. */
  countMax: 10_000,
  /** Those that have begun and not ended. One command must be able to end them all. */
  openMax: 2_000,
} as const;

/**
 * A worker with other code may have taken another way at a guard, so the function is also replayed
 * with the opposite answers. Each try costs a replay, so at most this many guards are flipped from
 * false to true, and as many from true to false.
 */
export const triedGuardsMax = 16;

/** Why a run fails. */
export interface Failure {
  readonly error: Problem;
  /** The name that a retry runs again. */
  readonly target?: string | undefined;
  /** What was thrown, with its stack. Undefined if it is the error of a step or wait. */
  readonly cause?: unknown;
}

/** One run's function, and how far it has come. */
export class Replay {
  readonly workflow: Workflow;
  readonly script: Script;
  readonly records = new Records();
  /** The version of the service that has the run. */
  version = serviceVersion;
  /** What has been asked for, and has had no outcome. */
  readonly open = new Map<string, RequestedTask>();
  /** The open tasks that have to begin, or to be tried again. Whoever begins one deletes it. */
  readonly tasksToStart = new Set<Task>();
  /**
   * The new waits that get a signal which an earlier wait took after it had lost a race, each
   * with its outcome.
   */
  readonly inheritedSignals = new LazyMap<Task, Change>();
  /** The steps, calls and children that the function has asked for, in that order. */
  readonly effects: RequestedTask[] = [];
  /** The round in which the function has got the outcome of each name. */
  readonly outcomeRounds = new Map<string, number>();
  result: StoredValue | undefined;
  /** The input with which the function wants to continue as new. */
  nextInput: StoredValue | undefined;
  thrown: Failure | undefined;
  /** A wrong use of `flow`. The function is not told, so it cannot catch it. */
  usageError: Failure | undefined;
  /** The latest value of `flow.publish`, until the execution saves it. */
  progress: StoredValue | undefined;
  /** Something that the function has done, and the version of the service that it needs. */
  newFeature: { readonly title: string; readonly version: number } | undefined;
  /** What `hasPassed` has answered for names that the history lacks, in the order of the calls. */
  readonly guards = new LazyMap<string, boolean>();
  /**
   * The guards that have answered false and have no note `reached` yet. The planner writes it.
   */
  readonly unnotedGuards: string[] = [];
  /** Called when a running step has misused `flow`, or has called `flow.publish`. */
  onUpdate: (() => void) | undefined;

  readonly #assumedGuards: ReadonlyMap<string, boolean> | undefined;
  /** `outdated`: the function has got an outcome that has since left the history. */
  #stage: 'new' | 'begun' | 'outdated' = 'new';
  /** Observes the function's promises, to tell which are awaited and which have lost a race. */
  #tracer = this.#newTracer();
  #signalWaits = new SignalWaits(this, this.#tracer);
  readonly #fanOuts: Pick<FanOut<never, unknown>, 'tryBegin'>[] = [];
  readonly #names = new Set<string>();
  /** The names in the history that the function has yet to ask for. */
  readonly #unaskedNames = new LazySet<string>();
  /** The outcomes in the history that the function has yet to get, in order. */
  readonly #undelivered = new Map<string, Change>();
  /** The errors that the function has been given, and the names of their steps. */
  readonly #errors = new LazyMap<unknown, string>();
  /** The tasks that nothing awaited when their outcomes came. */
  readonly #unawaited: RequestedTask[] = [];
  #lastFailed: string | undefined;
  #kindMismatch: string | undefined;
  /**
   * The guards that look passed, but answer false because the history has their note
   * `reachedNames`.
   */
  readonly #reachedGuards = new Set<string>();
  /** The `#reachedGuards` that were replayed with true, and whether that has fitted the history. */
  readonly #skippedGuards = new LazyMap<string, boolean>();
  /** The length of the history up to the last outcome that the function has received. */
  #seenLength = 0;

  /** @param assumed answers of `hasPassed` that replace those which follow from the history */
  constructor(workflow: Workflow, script: Script, assumed?: ReadonlyMap<string, boolean>) {
    this.#assumedGuards = assumed;
    this.workflow = workflow;
    this.script = script;
  }

  /** What the function does with signals. */
  get signalWaits(): SignalWaits {
    return this.#signalWaits;
  }

  /** Whether the function has ended, in whatever way. */
  get isFinished(): boolean {
    return (this.result ?? this.nextInput ?? this.thrown ?? this.usageError) !== undefined;
  }

  /** Whether the function has returned, or continues as new, and nothing has stopped the run. */
  get hasReturned(): boolean {
    const hasOutcome = (this.result ?? this.nextInput) !== undefined;
    return hasOutcome && (this.usageError ?? this.records.stop) === undefined;
  }

  /** Takes the next entry of the history. */
  addEntry(entry: HistoryEntry): void {
    const { kind, target = '' } = entry;
    // `unread` takes a signal back from its wait. If the function has got it, it must start over.
    if (kind === 'unread') this.#undelivered.delete(target);
    if (kind === 'unread' && this.outcomeRounds.has(target)) this.#stage = 'outdated';
    this.records.add(entry);
    this.#expect(entry, this.records.stop !== undefined);
  }

  /** Gives the function all the outcomes that it waits for. */
  async advance(): Promise<void> {
    await this.#deliverOutcomes();
    if (this.#unaskedNames.size > 0 && this.#skippedGuards.size === 0)
      await this.#skipPassedGuards();
  }

  /**
   * During a deployment, a worker with older code may have taken the run past a guarded step that
   * newer code had already reached. The history then has entries that the function asks for only if
   * it skips that step, or several. So guards are set to true (skip) until the history fits. Then
   * each is reset to false, and stays so unless the history fits worse.
   */
  async #skipPassedGuards(): Promise<void> {
    for (const name of this.#reachedGuards)
      if (this.#unaskedNames.size > 0 && this.#skippedGuards.size < triedGuardsMax)
        await this.#replayWith(name, true);
    const unaskedCount = this.#unaskedNames.size;
    for (const name of [...this.#skippedGuards.keys()]) {
      await this.#replayWith(name, false);
      if (this.#unaskedNames.size > unaskedCount) await this.#replayWith(name, true);
    }
  }

  #replayWith(guard: string, isSkipped: boolean): Promise<void> {
    this.#skippedGuards.set(guard, isSkipped);
    this.#stage = 'outdated';
    return this.#deliverOutcomes();
  }

  async #deliverOutcomes(): Promise<void> {
    // Start the function, or start it over. Then deliver outcomes until none fits an open task.
    const runningNames = this.#stage === 'outdated' ? this.#resetFunction() : undefined;
    const tracer = this.#tracer;
    if (this.#stage !== 'begun') {
      this.#stage = 'begun';
      await tracer.runRound(() => tracer.start(() => this.#run()));
    }
    while (!this.isFinished) {
      const entry = this.#nextOutcome();
      if (entry !== undefined && !this.#isListed(entry)) break;
      if (entry === undefined) {
        if (this.#unaskedNames.size === 0 || !(await this.#tryBeginExtraItem())) break;
      } else if (entry.state === 'failed') await this.#deliverError(entry);
      else if (entry.error !== undefined) this.fail(`"${entry.name}": ${entry.error.message}`);
      else if (lacksResult(entry))
        this.fail(`the result of the step "${entry.name}" could not be stored`, entry.name);
      else await this.#deliver(entry);
    }
    if (runningNames !== undefined)
      for (const task of this.tasksToStart)
        if (runningNames.has(task.name)) this.tasksToStart.delete(task);
    this.#checkHandled();
    if (this.open.size === 0 && !this.isFinished)
      this.fail('the function awaits something other than a step or wait; put that into flow.step');
  }

  /** Why this code cannot continue with the history. Call it after `advance`. */
  historyMismatch(): string | undefined {
    if (this.#unaskedNames.size === 0 && this.#kindMismatch === undefined) return undefined;
    const [missing] = this.#unaskedNames;
    const problem =
      this.#kindMismatch ??
      `the run has "${missing}" in its history, but the code ${this.#describeCodeAction()}`;
    return `${problem}. Either a deployment has changed the workflow: put the step back, list it in the option removed, or guard a new one with flow.hasPassed. Or the function depends on something outside of its steps, such as Date.now`;
  }

  /** The waits that may take a signal now; undefined if the run has never waited for one. */
  receivingWaits(): Listening | undefined {
    const { hasSignalWaits, stop } = this.records;
    if (!hasSignalWaits) return undefined;
    return this.isFinished || stop !== undefined
      ? { waits: [] }
      : this.#signalWaits.receivingWaits();
  }

  /** Fails the run for a mistake, unless it has made one before. */
  fail(problem: unknown, target?: string): void {
    const cause = typeof problem === 'string' ? invalid(problem) : problem;
    this.usageError ??= { error: problemOf(cause), target, cause };
    this.onUpdate?.();
  }

  /** Opens a task. The execution does so for undos. */
  add(task: Task): RequestedTask {
    const { round } = this.#tracer;
    const asked = {
      task,
      pendingResult: this.#tracer.newPendingResult(),
      round,
      historyLength: this.#seenLength,
    };
    const { first, entry } = this.records.get(task.name) ?? {};
    this.open.set(task.name, asked);
    if (entry === undefined || entry.state === 'due') this.tasksToStart.add(task);
    else if (entry.kind !== task.kind)
      this.#kindMismatch = `"${task.name}" is a ${entry.kind} in the history, but a ${task.kind} in the code`;
    else if ((first?.signals === undefined) !== (task.wait?.signals === undefined))
      this.#kindMismatch = `"${task.name}" has changed between flow.waitFor and flow.waitForAny, and needs a new name`;
    return asked;
  }

  /** Records that the function has yet to ask for this entry's name, or to get its outcome. */
  #expect(entry: HistoryEntry, hasStopped: boolean): void {
    const { name, state } = entry;
    if (isStop(entry) || isNote(entry)) return;
    const task = this.open.get(name)?.task;
    if (task !== undefined && state === 'due') this.tasksToStart.add(task);
    else if (task !== undefined) this.tasksToStart.delete(task);
    if (isUndo(name)) return;
    const isOptional =
      entry.isOptional || name === concurrencyWaitName || this.workflow.removed?.includes(name);
    if (!isOptional && !this.#names.has(name)) this.#unaskedNames.add(name);
    if (isFinal(entry) && !hasStopped) this.#undelivered.set(name, entry);
  }

  /**
   * Drops the function, so that it is called again with the history as it is now.
   *
   * @returns the names of the steps that are running, and so must not begin again
   */
  #resetFunction(): Set<string> {
    const { open, tasksToStart, records } = this;
    const isRunning = (task: Task): boolean =>
      !tasksToStart.has(task) && (records.get(task.name)?.entry.state ?? 'due') === 'due';
    const begun = [...open.values()].filter(({ task }) => isRunning(task));
    const byName = [
      this.#names,
      this.#unaskedNames,
      this.#undelivered,
      this.outcomeRounds,
      this.guards,
    ];
    for (const each of [open, tasksToStart, this.inheritedSignals, this.#errors, ...byName])
      each.clear();
    for (const each of [this.effects, this.unnotedGuards, this.#fanOuts, this.#unawaited])
      each.length = 0;
    this.result = this.nextInput = this.thrown = this.newFeature = undefined;
    this.#lastFailed = this.#kindMismatch = undefined;
    this.#seenLength = 0;
    this.#tracer = this.#newTracer();
    this.#signalWaits = new SignalWaits(this, this.#tracer);
    const stopAt = records.entries.findIndex(isStop);
    for (const [at, entry] of records.entries.entries())
      this.#expect(entry, stopAt !== -1 && at > stopAt);
    return new Set(begun.map(({ task }) => task.name));
  }

  #newTracer(): Tracer {
    return new Tracer(() => this.#checkHandled());
  }

  /** Fails the run if a branch of its function has thrown, and nothing awaits that branch. */
  #checkHandled(): void {
    const unhandled = this.#tracer.unhandledRejection();
    if (unhandled === undefined || this.thrown !== undefined) return;
    const { error } = unhandled;
    const name = this.#errors.get(error) ?? this.#errors.get((error as Error | undefined)?.cause);
    if (name === undefined) this.fail(error instanceof Error ? error : new Error(String(error)));
    else this.#failUnawaited(name, error);
  }

  #failUnawaited(name: string, error: unknown): void {
    this.fail(
      `"${name}" has failed (${problemOf(error).message}) while nothing awaited it; await parallel work with Promise.all`,
      name,
    );
  }

  #describeCodeAction(): string {
    const failure = this.usageError ?? this.thrown;
    if (failure !== undefined) return `fails (${failure.error.message})`;
    const asked = [...this.open.keys()].find((name) => !this.records.has(name));
    return asked === undefined ? 'does without' : `asks for "${asked}"`;
  }

  async #run(): Promise<void> {
    const { workflow, script } = this;
    const flow = flowOf({
      script,
      requestTask: (name, make) => this.#runFlowMethod(name, () => this.#requestTask(name, make)),
      map: (make) =>
        this.#runFlowMethod('flow.map', () => {
          const fanOut = make();
          this.#fanOuts.push(fanOut);
          return fanOut.run();
        }),
      continueAsNew: (input) =>
        this.#runFlowMethod('flow.continueAsNew', () => this.#continueAsNew(input)),
      publish: (value) => this.#publish(value),
      hasPassed: (name) => this.#hasPassed(name),
    });
    try {
      const { value: input } = storableCopy('the input', script.input);
      if (workflow.concurrency !== undefined && !flow.hasPassed(concurrencyWaitName))
        await this.#runFlowMethod(concurrencyWaitName, () =>
          this.#requestTask(concurrencyWaitName, () => concurrencyWaitOf(workflow, input)),
        );
      const call = (): unknown => workflow.body(flow, input as never);
      const result = await (types.isAsyncFunction(workflow.body)
        ? this.#tracer.enter(call)
        : call());
      this.#checkAwaited();
      this.result = storableCopy('the result of the workflow', result);
    } catch (error) {
      const failedName =
        this.#errors.get(error) ?? this.#errors.get((error as Error | undefined)?.cause);
      const cause = this.#errors.has(error) ? undefined : error;
      this.thrown = { error: problemOf(error), target: failedName ?? this.#lastFailed, cause };
    }
  }

  /** Runs a method of `flow`. A mistake in it fails the run, and its promise stays pending. */
  #runFlowMethod(name: string, method: () => Promise<unknown>): Promise<never> {
    const outer = presentStep.getStore()?.task;
    try {
      checkName(name);
      if (outer !== undefined)
        throw invalid(`"${name}" is inside the step "${outer.name}"; use flow only between steps`);
      if (!this.#tracer.isInRound)
        throw invalid(
          `before "${name}", the function has awaited something other than a step or wait; put that into flow.step`,
        );
      return method() as Promise<never>;
    } catch (error) {
      this.fail(error, outer?.name);
      // Within a step the promise is rejected, so that the step ends. Elsewhere it stays pending,
      // because nobody might catch the error.
      const answer = this.#tracer.newPendingResult();
      if (outer !== undefined) answer.fail(error);
      return answer.promise as Promise<never>;
    }
  }

  #requestTask(name: string, make: () => Task): Promise<unknown> {
    this.#checkTaskLimits(name);
    const task = make();
    if (!this.records.has(name)) this.#checkNew(task);
    this.#names.add(name);
    this.#unaskedNames.delete(name);
    const asked = this.add(task);
    if (hasEffect(task)) this.effects.push(asked);
    const inherited = this.#signalWaits.noteAsked(asked);
    if (inherited !== undefined) this.inheritedSignals.set(task, inherited);
    return asked.pendingResult.promise;
  }

  #hasPassed(name: string): boolean {
    const { records } = this;
    if (records.has(name)) return false;
    // A note `reached` records that this guard has answered false before.
    const isReached = records.reachedNames.has(name);
    // The history has entries that the function has not asked for yet, so the run got further than
    // this point without the guarded step.
    const looksPassed = this.#unaskedNames.size > 0;
    if (isReached && looksPassed) this.#reachedGuards.add(name);
    const hasPassed =
      this.#assumedGuards?.get(name) ??
      (isReached ? this.#skippedGuards.get(name) === true : looksPassed);
    const isNew = !hasPassed && !isReached && !this.guards.has(name);
    if (isNew && name !== concurrencyWaitName && v.is(stepName, name))
      this.unnotedGuards.push(name);
    this.guards.set(name, hasPassed);
    return hasPassed;
  }

  #checkTaskLimits(name: string): void {
    const { countMax, openMax } = taskLimits;
    if (this.#names.has(name))
      throw invalid(
        `two steps or waits have the name "${name}"; in a loop, add a number or an id to the name`,
      );
    if (this.records.has(name)) return;
    if (this.open.size >= openMax && this.#wantedCount() >= openMax)
      throw invalid(
        `a run may have ${openMax} steps and waits at one time; begin fewer at once, as flow.map does`,
      );
    if (this.#names.size >= countMax || this.records.size > limits.runSizeMax)
      throw invalid(
        `a run may have ${countMax} steps and waits, with ${limits.runSizeMax} bytes together; divide the work among several runs, or let a loop call flow.continueAsNew`,
      );
  }

  /**
   * A loop of races leaves sleeps and waits behind, which need no work when the run ends. So they
   * do not count towards `openMax`.
   */
  #wantedCount(): number {
    const isWanted = (asked: RequestedTask): boolean => hasEffect(asked.task) || !hasLost(asked);
    return [...this.open.values()].filter(isWanted).length;
  }

  #checkNew(task: Task): void {
    const { name, kind, wait, undo } = task;
    if (kind === 'child' && undo !== undefined)
      this.#requireServiceVersion(2, `the undo of the child "${name}"`);
    if (kind !== 'signal') return;
    if (wait?.signals !== undefined) this.#requireServiceVersion(3, 'flow.waitForAny');
    if (this.#signalWaits.checkNew(task))
      this.#requireServiceVersion(2, `the wait "${name}", which follows one that has lost a race,`);
  }

  #requireServiceVersion(version: number, title: string): void {
    if (version >= (this.newFeature?.version ?? 0)) this.newFeature = { title, version };
  }

  #continueAsNew(input: unknown): Promise<unknown> {
    const nextInput = storableCopy('the input of continueAsNew', input);
    this.#checkAwaited();
    this.nextInput ??= nextInput;
    this.#requireServiceVersion(2, 'flow.continueAsNew');
    return this.#tracer.newPendingResult().promise;
  }

  #publish(value: unknown): void {
    try {
      this.progress = storableCopy('the published value', value);
      this.onUpdate?.();
    } catch (error) {
      this.fail(error);
    }
  }

  /**
   * Fails the run if the function ends without awaiting something. What has lost a race counts as
   * awaited; an effect that the last round has begun does not.
   */
  #checkAwaited(): void {
    const isUnused = ({ pendingResult }: RequestedTask): boolean =>
      pendingResult.trace.lastRound === undefined;
    const isForgotten = (asked: RequestedTask): boolean =>
      (isUnused(asked) || (asked.round === this.#tracer.round && hasEffect(asked.task))) &&
      !hasLost(asked);
    const forgotten = this.#unawaited.find(isUnused) ?? [...this.open.values()].find(isForgotten);
    if (forgotten !== undefined)
      this.fail(
        `the function has returned without awaiting "${forgotten.task.name}"; write await before it`,
      );
  }

  /** For an outcome of `flow.waitForAny`: whether the code still lists the signal that arrived. */
  #isListed({ name, kind, target }: Change): boolean {
    const signals = kind === 'signal' ? this.open.get(name)?.task.wait?.signals : undefined;
    if (target === undefined || signals === undefined || signals.includes(target)) return true;
    this.#kindMismatch = `"${name}" has got the signal "${target}", which the code no longer lists there`;
    return false;
  }

  #nextOutcome(): Change | undefined {
    for (const entry of this.#undelivered.values()) if (this.open.has(entry.name)) return entry;
    return undefined;
  }

  /**
   * Begins one more item of a `flow.map`, beyond its limit. If a deployment has lowered the
   * concurrency, the history has items that the code has not begun yet.
   */
  async #tryBeginExtraItem(): Promise<boolean> {
    let hasBegun = false;
    await this.#tracer.runRound(() => {
      hasBegun = this.#fanOuts.toReversed().some((fanOut) => fanOut.tryBegin());
    });
    return hasBegun;
  }

  #deliver(outcome: Change, error?: Error): Promise<void> {
    const { name } = outcome;
    const asked = must(this.open.get(name), 'only what is open gets an outcome');
    const { pendingResult } = asked;
    const { position } = must(this.records.get(name), 'an outcome is in the history');
    this.#seenLength = Math.max(this.#seenLength, position + 1);
    this.open.delete(name);
    this.#undelivered.delete(name);
    // If the function throws because a wait has timed out, a retry is to wait again.
    const hasTimedOut = asked.task.wait?.signals !== undefined && outcome.target === undefined;
    this.#lastFailed = error !== undefined || hasTimedOut ? name : undefined;
    if (pendingResult.trace.lastRound === undefined && !hasLost(asked)) this.#unawaited.push(asked);
    return this.#tracer.runRound(() => {
      const value = this.#signalWaits.noteOutcome(asked, outcome);
      this.outcomeRounds.set(name, this.#tracer.round);
      if (error === undefined) pendingResult.fulfil(value);
      else pendingResult.fail(error);
    });
  }

  /**
   * Gives the function an error. If the function leaves the rejection unhandled, only this run
   * fails, instead of the process ending with all its runs.
   */
  async #deliverError(entry: Change): Promise<void> {
    const { name, kind, value } = entry;
    const cause = kind === 'child' && value !== undefined ? errorOf(value as Problem) : value;
    const error = errorOf(entry.error ?? problemOf(undefined), cause);
    this.#errors.set(error, name);
    const release = catchUnhandled(error, () => this.#failUnawaited(name, error));
    await this.#deliver(entry, error);
    await release();
  }
}

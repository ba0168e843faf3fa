// One call of a workflow's function against its history. Each call such as `flow.step` opens a
// task, and returns a pending promise. `deliverOutcomes` settles these promises one at a time, in
// the order of the history, and lets the function run until it waits again; so races end as they
// first did. Each such reaction is a round. The tasks that have yet to begin collect in
// `tasksToStart`: nothing here runs a step or writes.

import { types } from 'node:util';
import { must } from '../../base/assert.ts';
import { LazyMap, LazySet } from '../../base/lazy-collections.ts';
import type { Workflow } from '../definition.ts';
import { errorOf, type Problem, problemLimits, problemOf } from '../problems.ts';
import {
  type Change,
  hasEffect,
  isFinal,
  isNote,
  isStop,
  isUndo,
  lacksResult,
} from '../service/entries.ts';
import { limits } from '../service/state.ts';
import { invalid, type StoredValue, storableCopy } from '../service/values.ts';
import type { Script } from '../service/views.ts';
import { ExtraItems } from './extra-items.ts';
import { Guards } from './guards.ts';
import { SignalWaits } from './races/signal-waits.ts';
import { Tracer } from './races/tracer.ts';
import type { HistoryEntry, Records } from './records.ts';
import { catchUnhandled } from './rounds.ts';
import { isUnderWay, RunSources } from './run-sources.ts';
import {
  checkName,
  concurrencyWaitName,
  concurrencyWaitOf,
  flowOf,
  hasLost,
  presentStep,
  type RequestedTask,
  type Task,
} from './tasks.ts';

/** Beyond these, a run fails. */
export const taskLimits = {
  /** The steps and waits of one run. */
  countMax: 10_000,
  /** Those that have begun and not ended. One command must be able to end them all. */
  openMax: 2_000,
} as const;

/** Why a run fails. */
export interface Failure {
  readonly error: Problem;
  /** The name that a retry runs again. */
  readonly target?: string | undefined;
  /** What was thrown, with its stack. Undefined if it is the error of a step or wait. */
  readonly cause?: unknown;
}

/** What outlasts an invocation (`replay.ts`). */
export interface Replayed {
  readonly workflow: Workflow;
  readonly script: Script;
  readonly records: Records;
  readonly usageError: Failure | undefined;
  readonly assumedGuards: ReadonlyMap<string, boolean>;
  fail(problem: unknown, target?: string): void;
  publish(value: unknown): void;
}

/** One call of a run's function, and how far it has come. */
export class Invocation {
  readonly records: Records;
  readonly guards: Guards;
  readonly extraItems: ExtraItems;
  readonly signalWaits: SignalWaits;
  /** All that has been asked for. */
  readonly names = new Set<string>();
  /** The names in the history that the function has yet to ask for. */
  readonly unaskedNames = new LazySet<string>();
  /** What has been asked for, and has had no outcome. */
  readonly open = new Map<string, RequestedTask>();
  /** The open tasks that have to begin, or to be tried again. Whoever begins one deletes it. */
  readonly tasksToStart = new Set<Task>();
  /** The steps, calls and children that the function has asked for, in that order. */
  readonly effects: RequestedTask[] = [];
  /** The round in which the function has got the outcome of each name. */
  readonly outcomeRounds = new Map<string, number>();
  result: StoredValue | undefined;
  /** The input with which the function wants to continue as new. */
  nextInput: StoredValue | undefined;
  thrown: Failure | undefined;
  /** Something that the function has done, and the version of the service that it needs. */
  newFeature: { readonly title: string; readonly version: number } | undefined;
  /** The length of the history up to the last outcome that the function has received. */
  seenLength = 0;

  readonly #replay: Replayed;
  /** Observes the function's promises, to tell which are awaited and which have lost a race. */
  readonly #tracer: Tracer;
  readonly #sources: RunSources;
  /** The outcomes in the history that the function has yet to get, in order. */
  readonly #undelivered = new Map<string, Change>();
  /** The errors that the function has been given, and the names of their steps. */
  readonly #errors = new LazyMap<unknown, string>();
  /** The tasks that nothing awaited when their outcomes came. */
  readonly #unawaited: RequestedTask[] = [];
  #kindMismatch: string | undefined;
  /** Why the run is stuck, if its function has drawn random bytes of `crypto`. */
  #refusedDraw: string | undefined;

  constructor(replay: Replayed, searched?: ExtraItems) {
    const { records } = replay;
    this.#replay = replay;
    this.records = records;
    this.#sources = new RunSources(replay, (error) => this.#refuseDraw(error));
    this.#tracer = new Tracer(() => this.#checkHandled(), this.#sources);
    this.extraItems = new ExtraItems(searched);
    this.guards = new Guards(this, replay.workflow, replay.assumedGuards);
    this.signalWaits = new SignalWaits(records, this.open, this.#tracer);
    const stopAt = records.entries.findIndex(isStop);
    for (const [at, entry] of records.entries.entries())
      this.expect(entry, stopAt !== -1 && at > stopAt);
  }

  /** Why the run fails, if the function has thrown or has misused `flow`. */
  get failure(): Failure | undefined {
    return this.#replay.usageError ?? this.thrown;
  }

  /** Whether the function has yet to be called. */
  get isUnstarted(): boolean {
    return this.#tracer.round === 0;
  }

  /** Whether the function has ended, in whatever way. */
  get isFinished(): boolean {
    return (this.result ?? this.nextInput ?? this.failure) !== undefined;
  }

  /** Whether the function has returned, or continues as new, and nothing has stopped the run. */
  get hasReturned(): boolean {
    const hasOutcome = (this.result ?? this.nextInput) !== undefined;
    return hasOutcome && (this.#replay.usageError ?? this.records.stop) === undefined;
  }

  /** Starts the function if need be, and delivers outcomes until none fits an open task. */
  async deliverOutcomes(): Promise<void> {
    const tracer = this.#tracer;
    if (this.isUnstarted) await tracer.runRound(() => tracer.start(() => this.#run()));
    while (!this.isFinished || this.#mayHaveEndedEarly()) {
      const entry = this.#nextOutcome();
      if (entry !== undefined && !this.#isListed(entry)) break;
      if (entry === undefined) {
        if (this.unaskedNames.size === 0 || this.extraItems.candidates.length === 0) break;
        await tracer.runRound(() => this.extraItems.beginNext());
      } else if (entry.state === 'failed') await this.#deliverError(entry);
      else if (entry.error !== undefined)
        this.#replay.fail(`"${entry.name}": ${entry.error.message}`);
      else if (lacksResult(entry))
        this.#replay.fail(`the result of the step "${entry.name}" could not be stored`, entry.name);
      else await this.#deliver(entry);
    }
    this.#checkHandled();
    if (this.open.size === 0 && !this.isFinished)
      this.#replay.fail(
        'the function awaits something other than a step or wait; put that into flow.step',
      );
  }

  /** Why this code cannot continue with the history. Call it after `deliverOutcomes`. */
  historyMismatch(): string | undefined {
    if (this.unaskedNames.size === 0 && this.#kindMismatch === undefined) return undefined;
    const [missing] = this.unaskedNames;
    const problem =
      this.#kindMismatch ??
      `the run has "${missing}" in its history, but the code ${this.#describeCodeAction()}`;
    return `${problem}. Either a deployment has changed the workflow: put the step or signal back, list the step in the option removed, or guard a new one with flow.hasPassed. A step that has moved, even under a new name, would then run twice or never: keep its old position for these runs, and choose by a new field of the input. Or the function depends on something outside of its steps, such as a variable or performance.now`;
  }

  /** Why the run must be stuck: the code does not fit the history, or the rules have no answer. */
  stuckReason(): string | undefined {
    const mismatch = this.#refusedDraw ?? this.historyMismatch();
    if (mismatch !== undefined || this.records.stop !== undefined) return mismatch;
    return this.signalWaits.stuckReason ?? this.guards.stuckReason();
  }

  /**
   * From when the duration of an open wait counts; undefined if from its write. A wait that begins
   * together with a step may limit it, as in a race, and the step begins only now. One that a retry
   * has dropped is to pass again, although the run's time may be that of the first try.
   */
  waitsFromMs(name: string): number | undefined {
    const { fromMs, round = 0 } = this.open.get(name) ?? {};
    if (fromMs === undefined || this.records.reachedNames.has(name)) return undefined;
    const effect = this.effects.findLast((each) => each.round <= round);
    return effect?.round === round ? undefined : fromMs;
  }

  /** Opens a task. The execution does so for undos. */
  add(task: Task): RequestedTask {
    const pendingResult = this.#tracer.newPendingResult();
    const asked = {
      task,
      pendingResult,
      round: this.#tracer.round,
      historyLength: this.seenLength,
      fromMs: task.wait?.afterMs ? this.#sources.waitsFromMs(task.kind) : undefined,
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
  expect(entry: HistoryEntry, hasStopped: boolean): void {
    const { name, state } = entry;
    if (entry.kind === 'unread') this.#undelivered.delete(entry.target ?? '');
    if (isStop(entry) || isNote(entry)) return;
    const task = this.open.get(name)?.task;
    if (task !== undefined && state === 'due') this.tasksToStart.add(task);
    else if (task !== undefined) this.tasksToStart.delete(task);
    if (isUndo(name)) return;
    const isOptional =
      entry.isOptional ||
      name === concurrencyWaitName ||
      this.#replay.workflow.removed?.includes(name);
    if (!isOptional && !this.names.has(name)) this.unaskedNames.add(name);
    if (isFinal(entry) && !hasStopped) this.#undelivered.set(name, entry);
  }

  /** Other branches may have got further with earlier code: with a removed step, or a wider map. */
  #mayHaveEndedEarly(): boolean {
    const { workflow, usageError } = this.#replay;
    const hasOwnError = usageError !== undefined || (this.thrown && !this.thrown.target);
    const mayDiffer = !!workflow.removed?.length || this.extraItems.candidates.length > 0;
    return this.unaskedNames.size > 0 && mayDiffer && !hasOwnError;
  }

  /** A failure would undo the work of a run that a corrected deployment can complete. */
  #refuseDraw(error: Error): void {
    if (!isUnderWay(this.#replay.script, this.records.entries)) this.#replay.fail(error);
    else
      this.#refusedDraw ??= `${error.message}. The run goes on after a deployment without this call. A new step needs flow.hasPassed, and a run that has passed it can use flow.id`;
  }

  /** Fails the run if a branch of its function has thrown, and nothing awaits that branch. */
  #checkHandled(): void {
    const unhandled = this.#tracer.unhandledRejection();
    if (unhandled === undefined || this.thrown !== undefined) return;
    const { error } = unhandled;
    const name = this.#sourceOf(error);
    if (name === undefined)
      this.#replay.fail(error instanceof Error ? error : new Error(String(error)));
    else this.#failUnawaited(name, error);
  }

  /** The step or wait whose error this is, or is caused by. */
  #sourceOf(error: unknown, depth = 1): string | undefined {
    const name = this.#errors.get(error);
    if (name !== undefined || depth === problemLimits.causesMax) return name;
    return this.#sourceOf((error as Error | undefined)?.cause, depth + 1);
  }

  #failUnawaited(name: string, error: unknown): void {
    this.#replay.fail(
      `"${name}" has failed (${problemOf(error).message}) while nothing awaited it; await parallel work with Promise.all`,
      name,
    );
  }

  #describeCodeAction(): string {
    if (this.failure !== undefined) return `fails (${this.failure.error.message})`;
    const asked = [...this.open.keys()].find((name) => !this.records.has(name));
    return asked === undefined ? 'does without' : `asks for "${asked}"`;
  }

  async #run(): Promise<void> {
    const { workflow, script } = this.#replay;
    const flow = flowOf({
      script,
      requestTask: (name, make) => this.#runFlowMethod(name, () => this.#requestTask(name, make)),
      map: (make) =>
        this.#runFlowMethod('flow.map', () => {
          const fanOut = make();
          const results = fanOut.run();
          this.extraItems.noteMap(fanOut);
          return results;
        }),
      continueAsNew: (input) =>
        this.#runFlowMethod('flow.continueAsNew', () => this.#continueAsNew(input)),
      publish: (value) => this.#replay.publish(value),
      hasPassed: (name) => this.guards.hasPassed(name),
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
      const cause = this.#errors.has(error) ? undefined : error;
      this.thrown = { error: problemOf(error), target: this.#sourceOf(error), cause };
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
      this.#replay.fail(error, outer?.name);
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
    this.names.add(name);
    this.extraItems.noteAsked(name, this.unaskedNames.delete(name));
    const asked = this.add(task);
    if (hasEffect(task)) this.effects.push(asked);
    this.signalWaits.noteAsked(asked);
    return asked.pendingResult.promise;
  }

  #checkTaskLimits(name: string): void {
    const { countMax, openMax } = taskLimits;
    if (this.names.has(name))
      throw invalid(
        `two steps or waits have the name "${name}"; in a loop, add a number or an id to the name`,
      );
    if (this.records.has(name)) return;
    if (this.open.size >= openMax && this.#wantedCount() >= openMax)
      throw invalid(
        `a run may have ${openMax} steps and waits at one time; begin fewer at once, as flow.map does`,
      );
    if (this.names.size >= countMax || this.records.size > limits.runSizeMax)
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
    if (this.signalWaits.checkNew(task))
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
      this.#replay.fail(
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

  #deliver(outcome: Change, error?: Error): Promise<void> {
    const { name } = outcome;
    const asked = must(this.open.get(name), 'only what is open gets an outcome');
    const { pendingResult } = asked;
    const { position } = must(this.records.get(name), 'an outcome is in the history');
    this.seenLength = Math.max(this.seenLength, position + 1);
    this.#sources.noteOutcome(outcome);
    this.open.delete(name);
    this.#undelivered.delete(name);
    if (pendingResult.trace.lastRound === undefined && !hasLost(asked)) this.#unawaited.push(asked);
    return this.#tracer.runRound(() => {
      const value = this.signalWaits.noteOutcome(asked, outcome);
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

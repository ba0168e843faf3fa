// Runs a workflow's function against its history. The function gets one outcome at a time, in the
// order of the history, and runs until it waits again; so races end as they first did. Nothing here
// runs a step or writes.

import { systemClock } from '../../index.ts';
import type { Workflow } from '../definition.ts';
import { type Change, isFinal, isStop, limits, undoPrefix } from '../service/state.ts';
import type { Script } from '../service/views.ts';
import { errorOf, invalid, type Problem, problemOf, type Stored, stored } from '../values.ts';
import { Answer, checkName, flowOf, placeName, placeOf, presentStep, type Task } from './tasks.ts';

export const taskLimits = {
  /** The steps and waits of one run. */
  countMax: 10_000,
  /** Those that have begun and not ended. One command must be able to end them all. */
  openMax: 2_000,
} as const;

/** The last entry of a name. */
interface Recorded {
  readonly entry: Change;
  readonly position: number;
  readonly failureCount: number;
}

interface Asked {
  readonly task: Task;
  readonly answer: Answer;
  /** How many outcomes the function had had when it asked. */
  readonly round: number;
}

export interface Failure {
  readonly error: Problem;
  /** The name that a retry runs again. */
  readonly target?: string | undefined;
}

export class Replay {
  readonly records = new Map<string, Recorded>();
  /** What has been asked for, and has had no outcome. */
  readonly open = new Map<string, Asked>();
  /** Those of them that have to begin, or to be tried again. Whoever begins one deletes it. */
  readonly fresh = new Set<Task>();
  readonly undoable: Task[] = [];
  /** The entries that have been noted, and their bytes. */
  length = 0;
  size = 0;
  /** The failure or cancellation in the history. The function gets nothing that follows it. */
  stop: Change | undefined;
  result: Stored | undefined;
  thrown: Failure | undefined;
  /** A wrong use of `flow`. The function is not told, so it cannot catch it. */
  mistake: Failure | undefined;
  onMistake: (() => void) | undefined;

  readonly #workflow: Workflow;
  #script: Script | undefined;
  readonly #names = new Set<string>();
  /** The names in the history that the function has yet to ask for. */
  readonly #unasked = new Set<string>();
  readonly #undelivered = new Map<string, Change>();
  /** The errors that the function has been given, and the names of their steps. */
  readonly #errors = new Map<unknown, string>();
  /** The outcomes for which nobody waited when they came. */
  readonly #forgotten: [name: string, answer: Answer | undefined][] = [];
  #lastFailed: string | undefined;
  #otherKind: string | undefined;
  #round = 0;
  /** The function may use `flow` only in answer to an outcome. */
  #isListening = false;

  constructor(workflow: Workflow, script: Script) {
    this.#workflow = workflow;
    this.#script = script;
  }

  get isOver(): boolean {
    return (this.result ?? this.thrown ?? this.mistake) !== undefined;
  }

  /** Takes the next entry of the history. */
  note(entry: Change & { readonly isOptional?: boolean }): void {
    const { name, state } = entry;
    const position = this.length++;
    this.size += entry.size;
    if (isStop(entry)) {
      this.stop ??= entry;
      return;
    }
    const failureCount =
      (this.records.get(name)?.failureCount ?? 0) + Number(entry.error !== undefined);
    this.records.set(name, { entry, position, failureCount });
    const task = this.open.get(name)?.task;
    if (task !== undefined) this.fresh[state === 'due' ? 'add' : 'delete'](task);
    if (name.startsWith(undoPrefix)) return;
    const isOptional =
      entry.isOptional || name === placeName || this.#workflow.removed?.includes(name);
    if (!isOptional && !this.#names.has(name)) this.#unasked.add(name);
    if (isFinal(entry) && this.stop === undefined) this.#undelivered.set(name, entry);
  }

  /** Gives the function all the outcomes that it waits for. */
  async advance(): Promise<void> {
    const script = this.#script;
    this.#script = undefined;
    if (script !== undefined) await this.#inRound(() => void this.#run(script));
    while (!this.isOver) {
      const entry = this.#nextOutcome();
      if (entry === undefined) break;
      if (entry.state === 'failed') await this.#deliverError(entry);
      else if (entry.error === undefined) await this.#deliver(entry);
      else this.fail(`"${entry.name}": ${entry.error.message}`);
    }
    if (this.open.size === 0 && !this.isOver)
      this.fail('the function awaits something other than a step or wait; put that into flow.step');
  }

  /** Why this code cannot go on with the history. Call it after `advance`. */
  mismatch(): string | undefined {
    const [missing] = this.#unasked;
    if (missing === undefined && this.#otherKind === undefined) return undefined;
    const asked = [...this.open.keys()].find((name) => !this.records.has(name));
    const problem = (this.mistake ?? this.thrown)?.error.message;
    const instead = problem ? `fails (${problem})` : asked ? `asks for "${asked}"` : 'does without';
    return `${this.#otherKind ?? `the run has "${missing}" in its history, but the code ${instead}`}. Either a deployment has changed the workflow: put the step back, list it in the option removed, or guard a new one with flow.hasPassed. Or the function depends on something outside of its steps, such as Date.now`;
  }

  fail(problem: unknown, target?: string): void {
    const error = problemOf(typeof problem === 'string' ? invalid(problem) : problem);
    this.mistake ??= { error, target };
    this.onMistake?.();
  }

  /** Opens a task. The execution does so for undos. */
  add(task: Task): Answer {
    const answer = new Answer();
    const { entry } = this.records.get(task.name) ?? {};
    this.open.set(task.name, { task, answer, round: this.#round });
    if (entry === undefined || entry.state === 'due') this.fresh.add(task);
    else if (entry.kind !== task.kind)
      this.#otherKind = `"${task.name}" is a ${entry.kind} in the history, but a ${task.kind} in the code`;
    if (task.undo !== undefined) this.undoable.push(task);
    return answer;
  }

  async #run(script: Script): Promise<void> {
    const workflow = this.#workflow;
    const flow = flowOf({
      script,
      ask: (name, make) => this.#ask(name, make),
      hasPassed: (name) => !this.records.has(name) && this.#unasked.size > 0,
    });
    try {
      const { value: input } = stored('the input', script.input);
      if (workflow.concurrency !== undefined && !flow.hasPassed(placeName))
        await this.#ask(placeName, () => placeOf(workflow, input));
      const result = await workflow.body(flow, input as never);
      this.#checkAwaited();
      this.result = stored('the result of the workflow', result);
    } catch (error) {
      const own = this.#errors.get(error) ?? this.#errors.get((error as Error | undefined)?.cause);
      this.thrown = { error: problemOf(error), target: own ?? this.#lastFailed };
    }
  }

  #ask(name: string, make: () => Task): Promise<never> {
    const outer = presentStep.getStore()?.task;
    try {
      checkName(name);
      if (outer !== undefined)
        throw invalid(`"${name}" is inside the step "${outer.name}"; use flow only between steps`);
      this.#checkRoom(name);
      const task = make();
      if (task.kind === 'signal' && !this.records.has(name)) this.#checkSoleWait(task);
      this.#names.add(name);
      this.#unasked.delete(name);
      return this.add(task);
    } catch (error) {
      this.fail(error, outer?.name);
      // The outer step must end. Elsewhere nobody might catch the error.
      const answer = new Answer();
      if (outer !== undefined) reject(answer, error);
      return answer;
    }
  }

  #checkRoom(name: string): void {
    const { countMax, openMax } = taskLimits;
    if (!this.#isListening)
      throw invalid(
        `before "${name}", the function has awaited something other than a step or wait; put that into flow.step`,
      );
    if (this.#names.has(name))
      throw invalid(
        `two steps or waits have the name "${name}"; in a loop, add a number or an id to the name`,
      );
    if (this.records.has(name)) return;
    if (this.open.size >= openMax)
      throw invalid(`a run may have ${openMax} steps and waits at one time; begin fewer at once`);
    if (this.#names.size >= countMax || this.size > limits.runSizeMax)
      throw invalid(
        `a run may have ${countMax} steps and waits, with ${limits.runSizeMax} bytes together; divide the work among several runs`,
      );
  }

  /**
   * A wait that has lost a race stays open, and would take a signal that comes before the next wait
   * begins. That is rare, so the pattern is refused in every run.
   */
  #checkSoleWait({ name, wait }: Task): void {
    for (const { task, round } of this.open.values())
      if (task.kind === 'signal' && task.wait?.target === wait?.target && round < this.#round)
        throw invalid(
          `"${name}" waits for the signal "${wait?.target}", which the earlier wait "${task.name}" could still take. After a race, await the earlier promise again, or use the option timeout instead; give parallel branches signals of their own`,
        );
  }

  /** A step that has lost a race was awaited, and asked for in an earlier round. */
  #checkAwaited(): void {
    for (const { task, answer, round } of this.open.values())
      if (
        !answer.isAwaited ||
        (round === this.#round && task.kind !== 'sleep' && task.kind !== 'signal')
      )
        this.#forgotten.push([task.name, undefined]);
    const [name] = this.#forgotten.find(([, answer]) => !answer?.isAwaited) ?? [];
    if (name !== undefined)
      this.fail(`the function has returned without awaiting "${name}"; write await before it`);
  }

  #nextOutcome(): Change | undefined {
    for (const entry of this.#undelivered.values()) if (this.open.has(entry.name)) return entry;
    return undefined;
  }

  #deliver(entry: Change, error?: Error): Promise<void> {
    const { name, value } = entry;
    const { answer } = this.open.get(name) as Asked;
    this.open.delete(name);
    this.#undelivered.delete(name);
    this.#lastFailed = error && name;
    if (!answer.isAwaited) this.#forgotten.push([name, answer]);
    return this.#inRound(() =>
      error ? reject(answer, error) : answer.settling.resolve(stored('the result', value).value),
    );
  }

  /** A rejection that the function leaves unhandled would end the process, and all its runs. */
  async #deliverError(entry: Change): Promise<void> {
    const error = errorOf(entry.error ?? problemOf(undefined), entry.value);
    const { name } = entry;
    this.#errors.set(error, name);
    const release = catchUnhandled(error, () =>
      this.fail(
        `"${name}" has failed (${error.message}) while nothing awaited it; await parallel work with Promise.all`,
        name,
      ),
    );
    await this.#deliver(entry, error);
    await release();
  }

  async #inRound(begin: () => void): Promise<void> {
    // What is under way must not pass for an answer to this round.
    await drained();
    this.#round += 1;
    this.#isListening = true;
    begin();
    await drained();
    this.#isListening = false;
  }
}

function reject({ settling }: Answer, error: unknown): void {
  settling.promise.catch(() => {});
  settling.reject(error);
}

/** Node.js runs a tick only when no microtask is left, unless it is in a tick already. */
async function drained(): Promise<void> {
  await Promise.resolve();
  await new Promise((resolve) => process.nextTick(resolve));
}

const caught = new Map<unknown, () => void>();

function onUnhandled(reason: unknown): void {
  const own = caught.get(reason) ?? caught.get((reason as Error | undefined)?.cause);
  if (own !== undefined) own();
  else if (process.listenerCount('unhandledRejection') === 1) throw reason;
}

/** @returns what ends it, after the turn in which Node.js reports such rejections */
function catchUnhandled(error: Error, onCaught: () => void): () => Promise<void> {
  if (caught.size === 0) process.on('unhandledRejection', onUnhandled);
  caught.set(error, onCaught);
  return async () => {
    await new Promise<void>((resolve) => systemClock.defer(resolve));
    caught.delete(error);
    if (caught.size === 0) process.off('unhandledRejection', onUnhandled);
  };
}

// Runs a workflow's function against a run's history, which grows. The function is called again
// (`invocation.ts`) if it has got a signal that has since returned to the queue, or if a guard (a
// call of `flow.hasPassed`) must answer otherwise.

import { LazySet } from '../../base/lazy-collections.ts';
import type { Workflow } from '../definition.ts';
import type { Link } from '../link.ts';
import { problemOf } from '../problems.ts';
import { hasRule } from '../service/earlier/rules.ts';
import { type Listening, type RunName, serviceVersion } from '../service/state.ts';
import { invalid, type StoredValue, storableCopy } from '../service/values.ts';
import type { Script } from '../service/views.ts';
import type { ExtraItems } from './extra-items.ts';
import { triedGuardsMax } from './guards.ts';
import { type Failure, Invocation, type Replayed } from './invocation.ts';
import { type HistoryEntry, Records } from './records.ts';
import { concurrencyWaitName, presentStep } from './tasks.ts';

type GuardAnswer = readonly [name: string, hasPassed: boolean];

/** One run's history, and the present call of its function. */
export class Replay implements Replayed {
  readonly workflow: Workflow;
  script: Script;
  readonly records = new Records();
  /** Answers of `hasPassed` that replace those which follow from the history. */
  readonly assumedGuards: Map<string, boolean>;
  /** `advance` may replace it. */
  invocation: Invocation;
  /** The version of the service that has the run. */
  version = serviceVersion;
  /** A wrong use of `flow`. The function is not told, so it cannot catch it. */
  usageError: Failure | undefined;
  /** The latest value of `flow.publish`, until the execution saves it. */
  progress: StoredValue | undefined;
  /** Called when a running step has misused `flow`, or has called `flow.publish`. */
  onUpdate: (() => void) | undefined;
  /** An outcome has since left the history, or another worker has begun a step that was skipped. */
  #isOutdated = false;
  /** The mistake of a running step, which the next call of the function would not make again. */
  #stepError: Failure | undefined;
  readonly #isTrial: boolean;
  readonly #checkedGuards = new LazySet<string>();

  constructor(workflow: Workflow, script: Script, assumed?: readonly GuardAnswer[]) {
    this.workflow = workflow;
    this.script = script;
    this.assumedGuards = new Map(assumed);
    this.invocation = new Invocation(this);
    this.#isTrial = assumed !== undefined;
  }

  /** Takes the next entry of the history. */
  addEntry(entry: HistoryEntry): void {
    const { kind, target = '' } = entry;
    const { outcomeRounds, guards } = this.invocation;
    this.#isOutdated ||= kind === 'unread' && outcomeRounds.has(target);
    this.#isOutdated ||= guards.answers.get(kind === 'reached' ? target : entry.name) === true;
    this.records.add(entry);
    this.invocation.expect(entry, this.records.stop !== undefined);
  }

  /** Gives the function all the outcomes that it waits for. */
  async advance(): Promise<void> {
    const hadAnswers = this.invocation.guards.answers.size > 0;
    await (this.#isOutdated ? this.#callAgain() : this.#deliverOutcomes());
    // The guards have answered for a shorter history, and another worker has since gone on.
    if (hadAnswers && this.invocation.unaskedNames.size > 0) {
      this.assumedGuards.clear();
      this.#checkedGuards.clear();
      await this.#callAgain();
    }
    if (this.invocation.unaskedNames.size > 0) await this.#skipPassedGuards();
    if (this.#isTrial || this.invocation.guards.answers.size === 0) return;
    if (this.workflow.removed?.length) await this.#checkGuards();
    if (this.records.begunSteps.size > 0) await this.#passBegunSteps();
  }

  /** What the function would do with another history, or with other answers of its guards. */
  async trial(entries: readonly HistoryEntry[], ...assumed: GuardAnswer[]): Promise<Invocation> {
    const other = new Replay(this.workflow, this.script, [...this.assumedGuards, ...assumed]);
    for (const entry of entries) other.addEntry(entry);
    await other.advance();
    return other.invocation;
  }

  /** The waits that may take a signal now; undefined if the run has never waited for one. */
  receivingWaits(): Listening | undefined {
    const { hasSignalWaits, stop } = this.records;
    const { isFinished, signalWaits } = this.invocation;
    if (!hasSignalWaits) return undefined;
    return isFinished || stop !== undefined
      ? { waits: [] }
      : signalWaits.receivingWaits(hasRule(this.version, 'requeuesSignals'));
  }

  /** Fails the run for a mistake, unless it has made one before. */
  fail(problem: unknown, target?: string, isOfStep = !!presentStep.getStore()?.task): void {
    const cause = typeof problem === 'string' ? invalid(problem) : problem;
    this.usageError ??= { error: problemOf(cause), target, cause };
    if (isOfStep) this.#stepError = this.usageError;
    this.onUpdate?.();
  }

  publish(value: unknown): void {
    try {
      this.progress = storableCopy('the published value', value);
      this.onUpdate?.();
    } catch (error) {
      this.fail(error);
    }
  }

  /**
   * During a deployment, a worker with older code may have taken the run past a guarded step that
   * newer code had already reached. The history then has entries that the function asks for only if
   * it skips that step, or several. So guards are set to true (skip) until the history fits. Then
   * each is reset to false, and stays so unless the history fits worse.
   */
  async #skipPassedGuards(): Promise<void> {
    const tried: string[] = [];
    const unaskedCount = (): number => this.invocation.unaskedNames.size;
    while (unaskedCount() > 0 && tried.length < triedGuardsMax) {
      const name = this.invocation.guards.firstContested;
      if (name === undefined) break;
      tried.push(name);
      await this.#assume(name, true);
    }
    const bestCount = unaskedCount();
    for (const name of tried) {
      await this.#assume(name, false);
      if (unaskedCount() > bestCount) await this.#assume(name, true);
    }
  }

  /**
   * An entry of a parallel branch makes a guard true, although the run may not have begun the step
   * that the guarded one replaces, and would do neither. So true stands only if an entry needs it.
   */
  async #checkGuards(): Promise<void> {
    const { records, invocation } = this;
    const isNew = ([name, hasPassed]: GuardAnswer) =>
      hasPassed && name !== concurrencyWaitName && !this.#checkedGuards.has(name);
    const passed = records.stop ? [] : [...invocation.guards.answers].filter(isNew);
    for (const [name] of passed) this.#checkedGuards.add(name);
    for (const [name] of passed.slice(-triedGuardsMax)) {
      const { names, extraItems } = await this.trial(records.entries, [name, false]);
      const fits = [...this.invocation.names].every((it) => names.has(it) || !records.has(it));
      const isWider = extraItems.begun.length > this.invocation.extraItems.begun.length;
      const guardsWork = [...names].some((it) => !this.invocation.names.has(it));
      if (fits && guardsWork && !isWider) await this.#assume(name, false);
    }
  }

  /** A step whose outcome is unknown has no entry, but the run has passed the guard before it. */
  async #passBegunSteps(): Promise<void> {
    for (const name of this.invocation.guards.unnoted.slice(0, triedGuardsMax)) {
      const { guards, open, seenLength } = this.invocation;
      // A later outcome may have led the run here for the first time.
      const foreign = guards.foreignSteps(open.get(name)?.historyLength ?? seenLength);
      if (foreign.length === 0 || this.records.begunSteps.has(name)) continue;
      const { names } = await this.trial(this.records.entries, [name, true]);
      if (!foreign.some((step) => names.has(step))) continue;
      this.#checkedGuards.add(name);
      await this.#assume(name, true);
    }
  }

  #assume(guard: string, hasPassed: boolean): Promise<void> {
    this.assumedGuards.set(guard, hasPassed);
    return this.#callAgain();
  }

  async #deliverOutcomes(): Promise<void> {
    const { extraItems, unaskedNames } = this.invocation;
    const count = extraItems.begun.length;
    await this.invocation.deliverOutcomes();
    const hasSurplus = extraItems.begun.slice(count).some(({ isNeeded }) => !isNeeded);
    if (hasSurplus && unaskedNames.size === 0) await this.#callAgain(extraItems);
  }

  /** The steps that the earlier invocation has begun must not begin again. */
  async #callAgain(searched?: ExtraItems): Promise<void> {
    const earlier = this.invocation;
    this.invocation = new Invocation(this, searched);
    this.#isOutdated = false;
    this.usageError = this.#stepError;
    await (searched ? this.invocation.deliverOutcomes() : this.#deliverOutcomes());
    const later = this.invocation;
    for (const task of later.tasksToStart) {
      const asked = earlier.open.get(task.name);
      if (asked !== undefined && !earlier.tasksToStart.has(asked.task))
        later.tasksToStart.delete(task);
    }
  }
}

/** Replays a stored run without a lease. Undefined if the run was removed or retried meanwhile. */
export async function replayOf(
  link: Link,
  workflow: Workflow,
  run: RunName,
): Promise<Replay | undefined> {
  const script = await link.service.script({ workflow: run.workflow, id: run.id });
  const entries = script && (await link.entriesOf(script, 0, script));
  if (script === undefined || entries === undefined) return undefined;
  const replay = new Replay(workflow, script);
  for (const entry of entries) replay.addEntry(entry);
  await replay.advance();
  return replay;
}

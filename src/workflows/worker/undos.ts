// Chooses the undos of a run that has failed or was cancelled: one at a time, last first, and each
// with what the history says was done. It only "opens" the next one: adds it to the tasks of the
// function's invocation, which the worker then runs like any other.

import { must } from '../../base/assert.ts';
import { problemOf } from '../problems.ts';
import { isFinal, lacksResult, sizeOf, undoPrefix } from '../service/entries.ts';
import { storableCopy } from '../service/values.ts';
import type { Replay } from './replay.ts';
import type { Task } from './tasks.ts';
import type { Unsaved } from './unsaved.ts';

/** The undos of one run on one worker. */
export class Undos {
  readonly #replay: Replay;
  readonly #unsaved: Pick<Unsaved, 'record'>;
  readonly #unstoredResults: Pick<Map<string, unknown>, 'has' | 'get'>;
  /** What remains to be undone, the next one last. */
  #pending: Task[] | undefined;
  /** Of how many successes `#pending` knows. A late result or another worker may add one. */
  #successCount = 0;

  /** @param unstored the results of steps that could not be stored, and that this worker has */
  constructor(
    replay: Replay,
    unsaved: Pick<Unsaved, 'record'>,
    unstored: Pick<Map<string, unknown>, 'has' | 'get'>,
  ) {
    this.#replay = replay;
    this.#unsaved = unsaved;
    this.#unstoredResults = unstored;
  }

  /** Whether every undo has succeeded, or has failed permanently. */
  get isFinished(): boolean {
    return this.#pending?.length === 0 && this.#successCount === this.#replay.records.successCount;
  }

  /**
   * A step whose undo needs a result that only this worker has, because it could not be stored. If
   * this worker loses the run, any other would run the step again.
   */
  stepAtRisk(): string | undefined {
    const { records, effects } = this.#replay.invocation;
    const isAtRisk = ({ name, undo }: Task): boolean =>
      undo !== undefined &&
      this.#unstoredResults.has(name) &&
      !records.successOf(undoPrefix + name);
    return effects.find(({ task }) => isAtRisk(task))?.task.name;
  }

  /** A sentence for each undo that has failed, in their order. */
  failures(): string[] {
    return this.#replay.records.entries
      .filter(({ name, state }) => name.startsWith(undoPrefix) && state === 'failed')
      .map(
        ({ name, error }) =>
          `the undo of "${name.slice(undoPrefix.length)}" has failed: ${error?.message}`,
      );
  }

  /** Opens the next undo, unless one is open. Nothing else of the run may be under way. */
  advance(): void {
    const { records, open } = this.#replay.invocation;
    if (this.#pending === undefined || this.#successCount !== records.successCount)
      this.#pending = this.#list();
    for (let task = this.#pending.at(-1); task !== undefined; task = this.#pending.at(-1)) {
      const name = undoPrefix + task.name;
      const entry = records.get(name)?.entry;
      const hasEnded = entry !== undefined && isFinal(entry);
      if (!hasEnded && (open.has(name) || this.#tryOpening(task))) return;
      open.delete(name);
      this.#pending.pop();
    }
  }

  /** The effects that have succeeded and have an undo, in the order of their success. */
  #list(): Task[] {
    const { records, effects } = this.#replay.invocation;
    this.#successCount = records.successCount;
    const positionOf = ({ name }: Task): number => {
      const entry = records.get(undoPrefix + name)?.entry;
      // An undo that has begun is finished before the undo of a late result begins.
      if (entry !== undefined && !isFinal(entry)) return Number.MAX_SAFE_INTEGER;
      return records.successOf(name)?.position ?? 0;
    };
    return effects
      .map(({ task }) => task)
      .filter(({ name, undo }) => undo !== undefined && records.successOf(name) !== undefined)
      .sort((one, other) => positionOf(one) - positionOf(other));
  }

  /** An undo that cannot be made is recorded as failed, so that a retry can make it. */
  #tryOpening({ name: taskName, kind, undo }: Task): boolean {
    const { records } = this.#replay;
    const { entry } = must(records.successOf(taskName), 'only what has succeeded is undone');
    const localResult = this.#unstoredResults.has(taskName)
      ? { value: this.#unstoredResults.get(taskName) }
      : undefined;
    try {
      const result = lacksResult(entry) ? localResult : storableCopy('the result', entry.value);
      const sentEntry = records.get(taskName)?.first ?? entry;
      this.#replay.invocation.add(must(undo, 'it was listed for its undo')({ sentEntry, result }));
      return true;
    } catch (thrown) {
      const [name, error] = [undoPrefix + taskName, problemOf(thrown)];
      this.#unsaved.record({ name, kind, state: 'failed', error, size: sizeOf(name, 0, error) });
      return false;
    }
  }
}

// A worker's write buffer for one run: the history entries that the workflow's function has seen,
// and that the service has not stored yet. They make up the next write, so their size is bounded.

import { hasRule } from '../service/earlier/rules.ts';
import { type Change, isOutcome, isUndo } from '../service/entries.ts';
import { limits } from '../service/state.ts';
import type { Hold } from './hold.ts';
import type { Replay } from './replay.ts';

/** The changes (new history entries) since the last write to the workflows service. */
export class Unsaved {
  readonly #hold: Hold;
  readonly #replay: Replay;
  #changes: Change[] = [];
  #size = 0;

  constructor(hold: Hold, replay: Replay) {
    this.#hold = hold;
    this.#replay = replay;
  }

  /** Oldest first. */
  get changes(): readonly Change[] {
    return this.#changes;
  }

  /** Whether the next write is still below its size limit, so another change may be added. */
  get hasCapacity(): boolean {
    return this.#size < limits.batchSize;
  }

  /** Adds a change to the history that the function sees, and to the next write. */
  record(original: Change): void {
    const change = this.#withTime(this.#asStored(original));
    this.#replay.addEntry(change);
    this.#changes.push(change);
    this.#size += change.size;
  }

  /** Begins a new list, because a write that is under way may still read the old one. */
  clear(): void {
    this.#changes = [];
    this.#size = 0;
  }

  /** The function gets an outcome before it is stored, and must see the same time in a replay. */
  #withTime(change: Change): Change {
    if (!isOutcome(change) || isUndo(change.name)) return change;
    return { ...change, dueMs: Math.floor(this.#hold.host.link.clock.wallMs()) };
  }

  #asStored(change: Change): Change {
    const { name, kind, error } = change;
    const { version } = this.#hold;
    // The function must get now what it will get in a replay, and version 1 of the service does not
    // store an error's `fields` and `causes`. So they are dropped here too.
    if (!hasRule(version, 'storesErrorDetails') && error !== undefined)
      return { ...change, error: { ...error, fields: undefined, causes: undefined } };
    if (!hasRule(version, 'checksFollowers') || kind !== 'step' || isUndo(name)) return change;
    // The start of a step is not recorded in the history, but a retry must know which outcomes
    // preceded it. So the step's entry stores `since`.
    const { open, records } = this.#replay.invocation;
    const { historyLength: since = Infinity } = open.get(name) ?? {};
    return since <= records.lastOutcomeAt ? { ...change, since } : change;
  }
}

// A run's history on its worker, indexed by the names of steps and waits. It knows no code.

import { LazyMap, LazySet } from '../../base/lazy-collections.ts';
import { type Change, type Entry, isFinal, isNote, isStop, isUndo } from '../service/entries.ts';

/** An entry as the service sends it, or a change that the worker is about to write. */
export type HistoryEntry = Change & Partial<Pick<Entry, 'atMs' | 'isOptional'>>;

/** The entries of one name. */
export interface NameRecord {
  /** The first entry. For a call or child, it has the input that was sent. */
  readonly first: HistoryEntry;
  readonly entry: HistoryEntry;
  /** The position of `entry`, the latest entry, in the history. */
  readonly position: number;
  readonly failureCount: number;
}

/** The history of one run. */
export class Records {
  readonly entries: HistoryEntry[] = [];
  /** Bytes of the entries. */
  size = 0;
  /** The failure or cancellation. The function gets nothing that follows it. */
  stop: Change | undefined;
  /** The steps whose last attempt has left no outcome. */
  readonly interruptedSteps = new LazySet<string>();
  /** The steps in doubt to which some worker has surely come, and where. `''` is an unknown one. */
  readonly begunSteps = new LazyMap<string, number>();
  /** The guards that were false in code with the option `removed`, and what that has listed. */
  readonly replacingSteps = new LazySet<string>();
  readonly removedSteps = new LazySet<string>();
  /** The results that came too late, as the entries that they would have had in time. */
  readonly lateResults = new LazyMap<string, Pick<NameRecord, 'entry' | 'position'>>();
  /** The calls and children that have not answered, without the undos (compensations). */
  readonly unansweredCalls = new LazyMap<string, Change>();
  /** The names for which `flow.hasPassed` has answered false, and where their notes are. */
  readonly reachedNames = new LazyMap<string, number>();
  /**
   * The waits that had lost a race, and whose signal was requeued because their code would have
   * begun a step or wait.
   */
  readonly declinedWaits = new LazySet<string>();
  /** The position of the latest outcome. */
  lastOutcomeAt = -1;
  /** How many steps and waits have succeeded, in time or not. */
  successCount = 0;
  hasSignalWaits = false;
  readonly #byName = new Map<string, NameRecord>();

  get(name: string): NameRecord | undefined {
    return this.#byName.get(name);
  }

  has(name: string): boolean {
    return this.#byName.has(name);
  }

  /** The entry by which a step, call or child has succeeded, in time or not. */
  successOf(name: string): Pick<NameRecord, 'entry' | 'position'> | undefined {
    const recorded = this.#byName.get(name);
    return recorded?.entry.state === 'done' ? recorded : this.lateResults.get(name);
  }

  /** Takes the next entry. */
  add(entry: HistoryEntry): void {
    const position = this.entries.push(entry) - 1;
    this.size += entry.size;
    if (isStop(entry)) this.stop ??= entry;
    else if (isNote(entry)) this.#addNote(entry, position);
    else this.#addNamed(entry, position);
  }

  /** Takes the steps that an expired lease has listed, before the history has their notes. */
  noteBegun(names: readonly string[], position: number): void {
    for (const name of names) this.begunSteps.set(name, position);
  }

  #addNote(note: HistoryEntry, position: number): void {
    const { kind, target: name, value, hasUndo, size } = note;
    const isSure = value === true || (name !== undefined && this.reachedNames.has(name));
    if (kind === 'lost' && isSure) this.begunSteps.set(name ?? '', position);
    if (name === undefined) return;
    if (kind === 'lost') this.interruptedSteps.add(name);
    if (kind === 'reached') this.reachedNames.set(name, position);
    if (kind === 'reached' && Array.isArray(value)) {
      this.replacingSteps.add(name);
      for (const each of value) this.removedSteps.add(String(each));
    }
    if (kind === 'unread') this.#reopen(name, note);
    if (kind !== 'late') return;
    if (!this.begunSteps.has(name)) this.begunSteps.set(name, position);
    const entry: Change = { name, kind: 'step', state: 'done', value, hasUndo, size };
    this.lateResults.set(name, { entry, position });
    this.successCount += 1;
  }

  /** Puts the note in place of the wait's outcome, as the service does (`reopenSignalWait`). */
  #reopen(name: string, note: HistoryEntry): void {
    const recorded = this.#byName.get(name);
    if (note.value === true) this.declinedWaits.add(name);
    if (recorded?.entry.state !== 'done') return;
    const { first, entry, position } = recorded;
    this.entries[position] = note;
    this.size += note.size - entry.size;
    this.#byName.set(name, { ...recorded, entry: first });
  }

  #addNamed(entry: HistoryEntry, position: number): void {
    const { name, kind, state, error } = entry;
    const { first = entry, failureCount: before = 0 } = this.#byName.get(name) ?? {};
    const failureCount = error === undefined ? before : before + 1;
    this.#byName.set(name, { first, entry, position, failureCount });
    if (isFinal(entry)) this.lastOutcomeAt = position;
    if (state === 'done' && !isUndo(name)) this.successCount += 1;
    if (kind === 'signal') this.hasSignalWaits = true;
    else if (kind === 'step') {
      if (state !== 'due') this.interruptedSteps.delete(name);
    } else if ((kind === 'call' || kind === 'child') && !isUndo(name)) {
      if (isFinal(entry)) this.unansweredCalls.delete(name);
      else this.unansweredCalls.set(name, entry);
    }
  }
}

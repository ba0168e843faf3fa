// Answers `flow.hasPassed`, the guard by which newer code skips an added step in the runs that are
// already past it. The rules are 7 to 9 of docs/internals/workflow-rules.md.

import * as v from 'valibot';
import { LazyMap } from '../../base/lazy-collections.ts';
import type { Workflow } from '../definition.ts';
import {
  type Change,
  hasEffect,
  isEffectNote,
  isUndo,
  noteOf,
  sizeOf,
} from '../service/entries.ts';
import { stepName } from '../service/inputs.ts';
import type { HistoryEntry, Records } from './records.ts';
import { concurrencyWaitName, type Task } from './tasks.ts';

/**
 * A worker with other code may have taken another way at a guard, so the function is also replayed
 * with the opposite answers. Each try costs a replay, so at most this many guards are flipped from
 * false to true, and as many from true to false.
 */
export const triedGuardsMax = 16;

/** How many of the last names of the option `removed` a history notes. */
export const notedRemovalsMax = 1_000;

/** How far the function has come. See `Invocation`. */
interface Position {
  readonly records: Records;
  readonly names: ReadonlySet<string>;
  readonly unaskedNames: { readonly size: number };
  readonly tasksToStart: ReadonlySet<Task>;
  readonly outcomeRounds: ReadonlyMap<string, number>;
}

/** The guards of one call of a function. */
export class Guards {
  /** The answers for names that the history lacks, in the order of the calls. */
  readonly answers = new LazyMap<string, boolean>();
  /** Those that have answered false and have no note `reached` yet. The planner writes it. */
  readonly unnoted: string[] = [];
  /** The first that looks passed, but has answered false because of its note `reached`. */
  firstContested: string | undefined;
  readonly #position: Position;
  readonly #removed: readonly string[];
  readonly #assumed: ReadonlyMap<string, boolean>;
  /** For each answer false: the position in the history from which entries came after it. */
  readonly #laterFrom = new LazyMap<string, number>();
  #stuckReason: string | undefined;

  constructor(position: Position, workflow: Workflow, assumed: ReadonlyMap<string, boolean>) {
    this.#position = position;
    this.#removed = workflow.removed ?? [];
    this.#assumed = assumed;
  }

  hasPassed(name: string): boolean {
    const { records, unaskedNames } = this.#position;
    if (records.has(name)) return false;
    const reachedAt = records.reachedNames.get(name);
    const isReached = reachedAt !== undefined;
    if (isReached && unaskedNames.size > 0 && !this.#assumed.has(name))
      this.firstContested ??= name;
    const given = this.answers.get(name) ?? this.#assumed.get(name);
    const hasPassed = given ?? (!isReached && this.#hasLaterEntry());
    const isNew = !hasPassed && !this.answers.has(name) && name !== concurrencyWaitName;
    if (isNew && !isReached && v.is(stepName, name)) this.unnoted.push(name);
    if (isNew && (this.#removed.length > 0 || records.begunSteps.has('')))
      this.#laterFrom.set(name, Math.max(this.#lengthBeforeGuard(), reachedAt ?? 0));
    this.answers.set(name, hasPassed);
    return hasPassed;
  }

  /** The note of an answer false. It tells older code which steps may have been replaced. */
  noteOf(name: string): Change {
    if (this.#removed.length === 0) return noteOf('reached', name);
    const { removedSteps } = this.#position.records;
    const value = this.#removed.slice(-notedRemovalsMax).filter((it) => !removedSteps.has(it));
    return { ...noteOf('reached', name), value, size: sizeOf(name, value.join().length) };
  }

  /** The steps in doubt, from a position of the history on, that this call has not asked for. */
  foreignSteps(from = 0): string[] {
    const { records, names } = this.#position;
    const begun = [...records.begunSteps].flatMap(([name, at]) => (at < from ? [] : name));
    return begun.filter((it) => it && !names.has(it) && !records.has(it));
  }

  /** Why the function must not go on: it might do both a step and its replacement. */
  stuckReason(): string | undefined {
    const { records, tasksToStart } = this.#position;
    if (this.#laterFrom.size + records.replacingSteps.size === 0) return undefined;
    for (const name of [...this.unnoted, ...Array.from(tasksToStart, (task) => task.name)])
      if (!records.has(name)) this.#stuckReason ??= this.#doubtOf(name) ?? this.#rivalOf(name);
    return this.#stuckReason;
  }

  #doubtOf(guard: string): string | undefined {
    const { entries } = this.#position.records;
    const later = entries.slice(this.#laterFrom.get(guard) ?? Infinity);
    const entry = later.find((each) => this.#mayBeRemoved(each));
    if (entry === undefined) return undefined;
    const subject = entry.name || entry.target;
    const what = subject ? `the removed "${subject}"` : 'a step of other code that is not known';
    const wouldPass = subject && entries.includes(entry, this.#lengthUpTo());
    const remedy = wouldPass
      ? 'Until such runs have ended, take that step out of the option removed, and keep it in its place; if it was replaced, run it when the guard is true'
      : 'Let a worker with the earlier code continue the run, or cancel it';
    return `flow.hasPassed("${guard}") has no answer, because the run may have done ${what}, which may lie before or behind that guard. ${remedy}`;
  }

  #rivalOf(name: string): string | undefined {
    const { removedSteps, replacingSteps } = this.#position.records;
    if (!removedSteps.has(name) || this.#removed.includes(name)) return undefined;
    const rival = this.foreignSteps().find((step) => replacingSteps.has(step));
    if (rival === undefined) return undefined;
    return `newer code may have done "${rival}" in place of "${name}", which it has removed. Let a worker with that code continue the run, or cancel it`;
  }

  /**
   * `unaskedNames` lacks the entries that a retry has kept. They count only if that retry has noted
   * which names it dropped, as it does from version 3 of the service on.
   */
  #hasLaterEntry(): boolean {
    const { records, names, unaskedNames } = this.#position;
    if (unaskedNames.size > 0 || records.reachedNames.size === 0) return unaskedNames.size > 0;
    return records.entries
      .slice(this.#lengthUpTo())
      .some(
        ({ name }) => name && !isUndo(name) && !names.has(name) && !this.#removed.includes(name),
      );
  }

  /** A guarded step, or one that a retry repeats, may end after steps that lie behind it. */
  #lengthBeforeGuard(): number {
    const { records, outcomeRounds } = this.#position;
    const isInPlace = (name: string): boolean => !records.reachedNames.has(name);
    // What a retry has kept of a parallel branch comes early, so only the last outcome tells.
    const last = [...outcomeRounds.keys()].at(-1) ?? '';
    const lastAt = isInPlace(last) ? (records.get(last)?.position ?? -1) : -1;
    const keptAt = records.entries.findIndex(
      ({ name, isOptional }, at) => at > lastAt && isOptional && this.#removed.includes(name),
    );
    return Math.min(this.#lengthUpTo(isInPlace), keptAt === -1 ? Infinity : keptAt);
  }

  /**
   * The length of the history up to the last outcome of some kind that the function has got. The
   * wait for a permit does not count, because it may come after steps that lie behind it.
   */
  #lengthUpTo(counts: (name: string) => boolean = () => true): number {
    const { records, outcomeRounds } = this.#position;
    const hasGot = (name: string) => name !== concurrencyWaitName && outcomeRounds.has(name);
    return records.entries.findLastIndex((it) => hasGot(it.name) && counts(it.name)) + 1;
  }

  /** Whether an entry shows that a removed step may have taken effect, or its wait a signal. */
  #mayBeRemoved(entry: HistoryEntry): boolean {
    const { name, kind, state, target } = entry;
    if (isEffectNote(entry)) return target === undefined || this.#removed.includes(target);
    const hasSignal = kind === 'signal' && state === 'done';
    return (hasEffect(entry) || hasSignal) && this.#removed.includes(name);
  }
}

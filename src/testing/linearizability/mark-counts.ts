// Prunes the linearizability search. A mark is a summary of the model's state, such as a register's
// value (`StateMarks`). This file counts the operations that still need each mark, and those that
// can still produce it. A branch of the search is hopeless when an operation that must be placed
// needs a mark that the state does not bear and that no operation is left to make.

import type { KommanderError } from '../../base/errors.ts';
import { invalidArgument } from '../../base/errors.ts';
import type { StateMarks } from './history.ts';
import type { StateTable } from './state-table.ts';
import type { Task } from './task.ts';

/** Marks are interned as numbers (see `numbers`); -1 means no mark. */
export interface MarkCounts<State> {
  /** How many of the operations must be placed; they come first. */
  readonly requiredCount: number;
  /** By operation: the mark that it requires, produces, or cannot run with. */
  readonly requiredMarks: Int32Array;
  readonly producedMarks: Int32Array;
  readonly forbiddenMarks: Int32Array;
  /** By mark: required operations that are not placed and need it. */
  readonly neededCount: number[];
  /** By mark: optional operations that are not placed and need the mark. */
  readonly wantedCount: number[];
  /** By mark: optional operations that are not placed and avoid it. */
  readonly avoidedCount: number[];
  /** By mark: operations that are not placed and make it. */
  readonly producerCount: number[];
  readonly numbers: Map<string, number>;
  readonly marks: StateMarks<State, unknown, unknown>;
  /** A cache of each state's mark, by the number of the state. */
  readonly markByState: number[];
}

/** Undefined when the model defines no `marks`. */
export function markCounts<State, Input, Output>(
  task: Task<State, Input, Output>,
): MarkCounts<State> | undefined {
  const { model, operations, requiredCount } = task;
  const { marks } = model;
  if (marks === undefined) return undefined;
  const counts: MarkCounts<State> = {
    requiredCount,
    requiredMarks: new Int32Array(operations.length),
    producedMarks: new Int32Array(operations.length),
    forbiddenMarks: new Int32Array(operations.length),
    ...{ neededCount: [], wantedCount: [], avoidedCount: [], producerCount: [] },
    ...{ numbers: new Map(), marks, markByState: [] },
  };
  for (const [at, { input, output }] of operations.entries()) {
    counts.requiredMarks[at] = numberOf(counts, marks.needs(input, output));
    counts.producedMarks[at] = numberOf(counts, marks.makes(input, output));
    counts.forbiddenMarks[at] = numberOf(counts, marks.avoids?.(input, output));
    add(counts, at, 1);
  }
  return counts;
}

/** The mark of the state with the number `state`. */
export function markOfState<State>(
  counts: MarkCounts<State>,
  state: number,
  { states }: StateTable<State>,
): number {
  counts.markByState[state] ??= numberOf(counts, counts.marks.of(states[state] as State));
  return counts.markByState[state];
}

/** Takes an operation that was placed out of the counts. */
export function countAsPlaced(counts: MarkCounts<unknown>, operation: number): void {
  add(counts, operation, -1);
}

/** Undoes `countAsPlaced`. */
export function countAsUnplaced(counts: MarkCounts<unknown>, operation: number): void {
  add(counts, operation, 1);
}

/** Whether a mark that is still needed cannot come at all, from a state with the mark `present`. */
export function isHopelessFrom(counts: MarkCounts<unknown>, present: number): boolean {
  return counts.neededCount.some(
    (_, mark) => mark !== present && isNeededButUnreachable(counts, mark),
  );
}

/** Like `isHopelessFrom`, after `operation` has changed the mark from `before` to `present`. */
export function isHopelessAfter(
  counts: MarkCounts<unknown>,
  operation: number,
  marks: { readonly before: number; readonly present: number },
): boolean {
  const { before, present } = marks;
  const made = counts.producedMarks[operation] as number;
  if (present !== before && present !== made) {
    throw marksError(
      'an operation led to a mark that it does not make and that was not there before',
    );
  }
  const needed = counts.requiredMarks[operation] as number;
  if (needed >= 0 && needed !== before) {
    throw marksError('an operation was possible without the mark that it needs');
  }
  if (before !== present && isNeededButUnreachable(counts, before)) return true;
  return made >= 0 && made !== present && isNeededButUnreachable(counts, made);
}

/** For a model that says one thing in `marks` and does another in `step`. */
export function marksError(what: string): KommanderError {
  return invalidArgument(
    'model.marks',
    `The model's marks do not agree with its steps: ${what}. Fix them.`,
  );
}

function isNeededButUnreachable(
  { neededCount, producerCount }: MarkCounts<unknown>,
  mark: number,
): boolean {
  return (neededCount[mark] as number) > 0 && producerCount[mark] === 0;
}

function add(counts: MarkCounts<unknown>, operation: number, by: number): void {
  if (operation < counts.requiredCount) {
    addTo(counts.neededCount, counts.requiredMarks[operation] as number, by);
  } else {
    addTo(counts.wantedCount, counts.requiredMarks[operation] as number, by);
    addTo(counts.avoidedCount, counts.forbiddenMarks[operation] as number, by);
  }
  addTo(counts.producerCount, counts.producedMarks[operation] as number, by);
}

function addTo(byMark: number[], mark: number, by: number): void {
  if (mark >= 0) byMark[mark] = (byMark[mark] as number) + by;
}

function numberOf(counts: MarkCounts<unknown>, mark: string | undefined): number {
  if (mark === undefined) return -1;
  const { numbers } = counts;
  let number = numbers.get(mark);
  if (number === undefined) {
    number = numbers.size;
    numbers.set(mark, number);
    const { neededCount, wantedCount, avoidedCount, producerCount } = counts;
    for (const each of [neededCount, wantedCount, avoidedCount, producerCount]) each.push(0);
  }
  return number;
}

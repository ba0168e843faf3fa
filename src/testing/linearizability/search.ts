// The linearizability search: a depth-first search for an order of the operations in which a single
// copy would have answered as the clients saw (Wing and Gong 1993, with the memo of Lowe 2017).
//
// To "place" an operation is to append it to that order. Required operations must be placed;
// optional ones, such as those of unknown outcome, may be left out (`task.ts`). An operation may be
// placed next if two things hold: it was called before any unplaced required operation returned,
// and it "fits", that is, the model gives its recorded output in the present state. When there is
// none, the search backtracks.
//
// Two things prune the search. The memo remembers each set of placed operations with its resulting
// state, so that none is explored twice. And a model may give each state a mark, such as the value
// of a register. A branch is hopeless once a required operation needs a mark that the state lacks
// and no unplaced operation can make (`mark-counts.ts`).
//
// Each step tries read-only operations first, then changing operations, and optional ones last. A
// read-only operation that fits is placed without trying alternatives: it leaves the state as it
// is, so placing it early rules nothing out. Operations and states are represented by numbers. All
// progress is in one struct, so a search can be paused and resumed. This file never reads the
// clock.

import { assert, must } from '../../base/assert.ts';
import {
  type EventList,
  eventList,
  firstCall,
  firstReturn,
  Kind,
  kindOf,
  lift,
  putBack,
} from './event-list.ts';
import type { HistoryOperation } from './history.ts';
import {
  countAsPlaced,
  countAsUnplaced,
  isHopelessAfter,
  isHopelessFrom,
  type MarkCounts,
  markCounts,
  markOfState,
  marksError,
} from './mark-counts.ts';
import { type Configuration, type Memo, memoBytes, mix, openMemo, tryRemember } from './memo.ts';
import { numberOfState, type StateTable, stateTable } from './state-table.ts';
import type { Task } from './task.ts';

export interface Search<State, Input, Output> {
  readonly task: Task<State, Input, Output>;
  /** The calls and returns of the unplaced operations, as linked lists in the order of time. */
  readonly events: EventList;
  readonly states: StateTable<State>;
  readonly marks: MarkCounts<State> | undefined;
  readonly memo: Memo;
  /** What is placed now, as bit sets of 32-bit words, and the state that it led to. */
  readonly current: Configuration;
  /** How many of the required operations are placed. */
  placedRequiredCount: number;
  /** The number of placed operations, which is the used length of the three arrays of the stack. */
  depth: number;
  /** The operations that are placed, in their order. */
  readonly stack: Int32Array;
  /** By depth, from before the operation was placed: the state, and `lastWord`. */
  readonly stackStates: Int32Array;
  readonly stackLastWords: Int32Array;
  /** The kind of operations that is being tried; undefined if no order continues from here. */
  kind: Kind | undefined;
  /** The operation to try next, or the sentinel of the list. */
  cursor: number;
  /** A cutoff (a number of returns) up to which the history is known to be linearizable. */
  legalCutoff: number;
  /** The most required operations that were placed at once. */
  placedCountMax: number;
  /** Operations that were looked at and records of the memo that were compared, so far. */
  workCount: number;
}

export type SearchOutcome = 'linearizable' | 'illegal' | 'running';

/** How many unplaced operations of each required kind are checked with `model.canStillCome`. */
const operationsAskedMax = 16;

/** Prepares a search; nothing is tried yet. */
export function openSearch<State, Input, Output>(
  task: Task<State, Input, Output>,
): Search<State, Input, Output> {
  const { model, operations, requiredCount } = task;
  const events = eventList(task);
  const states = stateTable<State>(model);
  const state = numberOfState(states, model.init());
  const marks = markCounts(task);
  const array = () => new Int32Array(operations.length);
  const search: Search<State, Input, Output> = {
    ...{ task, events, states, marks, memo: openMemo() },
    current: {
      ...{ hash: 0, state, firstWord: 0, lastWord: -1 },
      required: new Uint32Array(Math.ceil(requiredCount / 32)),
      optional: new Uint32Array(Math.ceil((operations.length - requiredCount) / 32)),
    },
    ...{ placedRequiredCount: 0, depth: 0 },
    ...{ stack: array(), stackStates: array(), stackLastWords: array() },
    ...{ kind: Kind.readOnly, cursor: firstCall(events, Kind.readOnly) },
    ...{ legalCutoff: 0, placedCountMax: 0, workCount: 0 },
  };
  tryRemember(search.memo, search.current);
  if (marks !== undefined && isHopelessFrom(marks, markOfState(marks, state, states))) {
    search.kind = undefined;
  }
  return search;
}

/** Continues the search for about `workMax` more steps. */
export function runSearch<State, Input, Output>(
  search: Search<State, Input, Output>,
  workMax: number,
): SearchOutcome {
  const { memo, task } = search;
  const workEnd = search.workCount + workMax;
  while (search.workCount < workEnd) {
    if (search.placedRequiredCount === task.requiredCount) return 'linearizable';
    const comparedBefore = memo.comparedCount;
    if (!tryPlaceNext(search) && !tryBacktrack(search)) return 'illegal';
    search.workCount += memo.comparedCount - comparedBefore;
  }
  return 'running';
}

/** Bytes that a search keeps, about. */
export function searchBytes({ memo, states }: Search<unknown, unknown, unknown>): number {
  return memoBytes(memo) + states.bytes;
}

/** The operations that are placed, in their order. */
export function placedOrder<State, Input, Output>({
  task,
  stack,
  depth,
}: Search<State, Input, Output>): readonly HistoryOperation<Input, Output>[] {
  const operationAt = (at: number) => must(task.operations[at], 'a search places its operations');
  return Array.from(stack.subarray(0, depth), operationAt);
}

/** Places the next operation from the cursor on that fits and leads somewhere new, if any. */
function tryPlaceNext<State, Input, Output>(search: Search<State, Input, Output>): boolean {
  const { events } = search;
  const { next, position } = events;
  const returnNode = firstReturn(events);
  const returnPosition = position[returnNode] as number;
  while (search.kind !== undefined) {
    const operation = search.cursor;
    // The sentinel of a list comes after all events.
    if ((position[operation] as number) > returnPosition) {
      if (search.kind === Kind.optional) break;
      search.kind = search.kind === Kind.readOnly ? Kind.changing : Kind.optional;
      search.cursor = firstCall(events, search.kind);
      continue;
    }
    if (tryPlace(search, operation)) return true;
    search.cursor = next[operation] as number;
  }
  const rank = search.task.returnRank[returnNode - events.returnOffset] as number;
  search.legalCutoff = Math.max(search.legalCutoff, rank);
  return false;
}

/** Places `operation` if it fits and leads somewhere new. */
function tryPlace<State, Input, Output>(
  search: Search<State, Input, Output>,
  operation: number,
): boolean {
  const { task, current } = search;
  search.workCount += 1;
  const isOptional = operation >= task.requiredCount;
  if (isOptional && !isWorthTrying(search, operation)) return false;
  const state = stateAfter(search, operation);
  // An optional operation that changes nothing can as well be left out.
  if (state < 0 || (isOptional && state === current.state)) return false;
  const before = current.state;
  push(search, operation, state);
  if (search.placedRequiredCount === task.requiredCount) return true;
  if (!isHopeless(search, operation, before) && tryRemember(search.memo, current)) return true;
  pop(search);
  // A read-only operation that fits is always the best choice. If it leads nowhere, no other does.
  if (search.kind === Kind.readOnly) search.kind = undefined;
  return false;
}

/** The number of the state after `operation`, or -1 when it does not fit. */
function stateAfter<State, Input, Output>(
  search: Search<State, Input, Output>,
  operation: number,
): number {
  const { task, states, current } = search;
  const { input, output } = task.operations[operation] as HistoryOperation<Input, Output>;
  const stepped = task.model.step(states.states[current.state] as State, input, output);
  return stepped === undefined ? -1 : numberOfState(states, stepped.state);
}

/** Whether placing `operation` in the state `before` has ruled out another operation. */
function isHopeless<State, Input, Output>(
  search: Search<State, Input, Output>,
  operation: number,
  before: number,
): boolean {
  const { task, states, marks, current } = search;
  const isUnchanged = current.state === before;
  if (!isUnchanged && task.isReadOnly[operation] === 1) {
    throw marksError('an operation makes no mark and changed the state');
  }
  if (marks !== undefined) {
    const change = {
      before: markOfState(marks, before, states),
      present: markOfState(marks, current.state, states),
    };
    if (isHopelessAfter(marks, operation, change)) return true;
  }
  return !isUnchanged && task.model.canStillCome !== undefined && !areNextOutputsPossible(search);
}

/** Asks the model whether the outputs of the next unplaced operations are still possible. */
function areNextOutputsPossible<State, Input, Output>(
  search: Search<State, Input, Output>,
): boolean {
  const { task, events, states, current } = search;
  const state = states.states[current.state] as State;
  for (const kind of [Kind.readOnly, Kind.changing]) {
    let operation = firstCall(events, kind);
    for (let i = 0; i < operationsAskedMax && operation !== events.callEnds[kind]; i++) {
      const { input, output } = task.operations[operation] as HistoryOperation<Input, Output>;
      assert(output !== undefined, 'a required operation has an output');
      if (task.model.canStillCome?.(state, input, output) === false) return false;
      operation = events.next[operation] as number;
    }
  }
  return true;
}

/**
 * Whether to try an optional operation now. Of several with equal input and output ("twins"), it
 * suffices to try the one that was called first, so each waits until its earlier twin is placed. If
 * the model defines `forbiddenMarks`, the operation must also help another one.
 */
function isWorthTrying(search: Search<unknown, unknown, unknown>, operation: number): boolean {
  const { task, current, marks } = search;
  const earlierTwin = task.earlierEqual[operation - task.requiredCount] as number;
  if (earlierTwin >= 0) {
    const bit = earlierTwin - task.requiredCount;
    if ((((current.optional[bit >>> 5] as number) >>> (bit & 31)) & 1) === 0) return false;
  }
  return marks?.marks.avoids === undefined || isMarkNeededNext(search, marks, operation);
}

/**
 * Whether placing an optional operation now can help, for an object whose mark is its whole state.
 * For example, a write of 5 with unknown outcome helps a read that has returned 5, or a failed
 * compare-and-set that expected the present value. In general, an operation that may come next must
 * need the new mark or avoid the present one. Any other would overwrite the new mark, since all
 * read-only operations that fit without it are placed already.
 */
function isMarkNeededNext<State>(
  { events, current, states }: Search<State, unknown, unknown>,
  marks: MarkCounts<State>,
  operation: number,
): boolean {
  const { next, position } = events;
  const { requiredMarks, forbiddenMarks } = marks;
  const made = marks.producedMarks[operation] as number;
  const present = markOfState(marks, current.state, states);
  const endPosition = position[firstReturn(events)] as number;
  const isAnyEnabled = (kind: Kind): boolean => {
    let other = firstCall(events, kind);
    while ((position[other] as number) < endPosition) {
      const isEnabled = requiredMarks[other] === made || forbiddenMarks[other] === present;
      if (isEnabled && other !== operation) return true;
      other = next[other] as number;
    }
    return false;
  };
  if (isAnyEnabled(Kind.readOnly) || isAnyEnabled(Kind.changing)) return true;
  // There may be many optional operations, so check the counts before scanning their list.
  const isWanted =
    (marks.wantedCount[made] as number) > 0 || (marks.avoidedCount[present] as number) > 0;
  return isWanted && isAnyEnabled(Kind.optional);
}

function push(search: Search<unknown, unknown, unknown>, operation: number, state: number): void {
  const { current, events, marks, depth } = search;
  search.stack[depth] = operation;
  search.stackStates[depth] = current.state;
  search.stackLastWords[depth] = current.lastWord;
  search.depth = depth + 1;
  current.state = state;
  lift(events, operation);
  togglePlaced(search, operation);
  if (marks !== undefined) countAsPlaced(marks, operation);
  if (operation < search.task.requiredCount) {
    search.placedRequiredCount += 1;
    search.placedCountMax = Math.max(search.placedCountMax, search.placedRequiredCount);
    current.lastWord = Math.max(current.lastWord, operation >>> 5);
  }
  search.kind = Kind.readOnly;
  search.cursor = firstCall(events, Kind.readOnly);
}

/** Undoes the last `push`, and leaves the cursor at the operation that was removed. */
function pop(search: Search<unknown, unknown, unknown>): number {
  const { current, events, marks, task } = search;
  const depth = search.depth - 1;
  const operation = search.stack[depth] as number;
  search.depth = depth;
  current.state = search.stackStates[depth] as number;
  current.lastWord = search.stackLastWords[depth] as number;
  putBack(events, operation);
  togglePlaced(search, operation);
  if (marks !== undefined) countAsUnplaced(marks, operation);
  if (operation < task.requiredCount) search.placedRequiredCount -= 1;
  search.kind = kindOf(task, operation);
  search.cursor = operation;
  return operation;
}

/** Toggles an operation in the set of placed ones. The events must be up to date already. */
function togglePlaced(
  { current, events, task }: Search<unknown, unknown, unknown>,
  operation: number,
): void {
  if (operation >= task.requiredCount) {
    const bit = operation - task.requiredCount;
    current.optional[bit >>> 5] = (current.optional[bit >>> 5] as number) ^ (1 << (bit & 31));
    return;
  }
  const word = operation >>> 5;
  current.required[word] = (current.required[word] as number) ^ (1 << (operation & 31));
  current.hash ^= mix(operation + 1);
  const first = Math.min(firstCall(events, Kind.readOnly), firstCall(events, Kind.changing));
  current.firstWord = first >>> 5;
}

/**
 * Takes back the last operation that has an alternative, and continues after it.
 * @returns false if none is left
 */
function tryBacktrack(search: Search<unknown, unknown, unknown>): boolean {
  while (search.depth > 0) {
    const operation = pop(search);
    if (search.kind === Kind.readOnly) continue;
    search.cursor = search.events.next[operation] as number;
    return true;
  }
  return false;
}

// Decides whether a history is linearizable. For each key, `search.ts` looks for a legal order by
// "placing" one operation after the other, and remembers in a memo what it has tried. The keys take
// turns, so a hard key does not delay the verdict on an easy one that is illegal. For an illegal
// key, `narrow` then finds the first operation that cannot be placed.
//
// Time and memory are bounded, and a history that is not decided within the bounds is reported as
// unknown.

import { must } from '../../base/assert.ts';
import { invalidArgument } from '../../base/errors.ts';
import type { Clock } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import {
  checkHistory,
  type HistoryOperation,
  type KeyHistory,
  keyHistories,
  type SequentialModel,
} from './history.ts';
import { narrow } from './narrow.ts';
import { openSearch, runSearch, type Search, searchBytes } from './search.ts';
import { operationsByReturn, taskOf } from './task.ts';

/** Bounds of a check. */
export interface LinearizabilityOptions {
  /** Milliseconds for the whole history, 0 or more (default 10,000). */
  readonly timeLimitMs?: number;
  /**
   * The approximate bytes for remembering what was tried, 0 or more (default 268,435,456). The size
   * of the model's states is estimated.
   */
  readonly memoBytesMax?: number;
  /** Measures the time (default: the system clock). */
  readonly clock?: Clock;
}

/** The verdict on a history. */
export type LinearizabilityResult<Input, Output> =
  { readonly verdict: 'linearizable' } | UndecidedHistory | IllegalHistory<Input, Output>;

/** The bounds were reached before there was an answer: the history may be linearizable or not. */
export interface UndecidedHistory {
  readonly verdict: 'unknown';
  readonly reason: 'timeLimit' | 'memoLimit';
  /**
   * The key that is not decided, the first one in the history if there are several; undefined for a
   * model without keys.
   */
  readonly key: string | undefined;
  /** The most operations of known outcome that any tried order of the key could place. */
  readonly placedCount: number;
  /** How many of the key's operations have a known outcome. */
  readonly operationCount: number;
  /** How many keys are not decided; the others are linearizable. */
  readonly undecidedKeyCount: number;
}

/** No order exists in which one copy would have answered as the clients saw it. */
export interface IllegalHistory<Input, Output> {
  readonly verdict: 'illegal';
  /** Undefined for a model without keys. */
  readonly key: string | undefined;
  /**
   * The longest linearizable part of the key's history, in a legal order. It has every operation
   * that returned before `stuck` did, and some that were under way then.
   */
  readonly prefix: readonly HistoryOperation<Input, Output>[];
  /**
   * The operation that cannot be placed. The key's history is not linearizable if it is cut just
   * after this operation's return, so the error happened here or earlier.
   */
  readonly stuck: HistoryOperation<Input, Output>;
  /**
   * False if time or memory ran out during the search for the first illegal return. Then an earlier
   * operation than `stuck` may be the first that cannot be placed, and `prefix` may end earlier.
   */
  readonly isNarrowed: boolean;
  /** All operations of that key, in the order of the history. */
  readonly operations: readonly HistoryOperation<Input, Output>[];
}

/**
 * Steps of a search between two checks of the clock. The number is small, because a step of the
 * model may take long.
 */
const stepsPerSlice = 256;

/** When to give up. */
interface Bounds {
  readonly clock: Clock;
  readonly endMs: number;
  readonly memoBytesMax: number;
}

/** The progress of one key's check. */
interface KeyCheck<State, Input, Output> extends KeyHistory<Input, Output> {
  status: 'open' | 'linearizable' | UndecidedHistory['reason'];
  /** Present only while the key is being searched, so that its memory is freed afterwards. */
  search: Search<State, Input, Output> | undefined;
  /** The memory that the search uses. */
  bytes: number;
  placedCount: number;
}

/**
 * Decides whether `history` is linearizable: whether every operation can be given one instant
 * between its call and its return, such that a single copy of the object would give the same
 * answers in that order. If one operation returns at the time at which another is called, the two
 * count as concurrent. An error of the model is rethrown.
 *
 * @throws INVALID_ARGUMENT an option or the history is invalid (`details.argument` names the
 * operation)
 */
export function checkLinearizability<State, Input, Output>(
  model: SequentialModel<State, Input, Output>,
  history: readonly HistoryOperation<Input, Output>[],
  options: LinearizabilityOptions = {},
): LinearizabilityResult<Input, Output> {
  const bounds = boundsOf(options);
  const { clock, endMs, memoBytesMax } = bounds;
  checkHistory(history);
  const keys = keyHistories(model, history).map(openKey<State, Input, Output>);
  let bytes = 0;
  for (let open = keys; open.length > 0; open = keys.filter(isOpen)) {
    for (const key of open) {
      if (clock.monotonicMs() >= endMs) return undecided(keys, 'timeLimit');
      key.search ??= openSearch(taskOf(model, key.operations, knownCountOf(key.operations)));
      const outcome = runSearch(key.search, stepsPerSlice);
      if (outcome === 'illegal') return illegal(model, key, key.search, bounds);
      const bytesBefore = key.bytes;
      key.bytes = searchBytes(key.search);
      bytes += key.bytes - bytesBefore;
      if (outcome === 'linearizable') bytes -= close(key, 'linearizable');
      else if (bytes > memoBytesMax) bytes -= close(key, 'memoLimit');
    }
  }
  return keys.every(({ status }) => status === 'linearizable')
    ? { verdict: 'linearizable' }
    : undecided(keys, 'memoLimit');
}

function boundsOf(options: LinearizabilityOptions): Bounds {
  const { clock = systemClock } = options;
  const timeLimitMs = checkedBound('timeLimitMs', options.timeLimitMs ?? 10_000);
  const memoBytesMax = checkedBound('memoBytesMax', options.memoBytesMax ?? 268_435_456);
  return { clock, endMs: clock.monotonicMs() + timeLimitMs, memoBytesMax };
}

function checkedBound(option: keyof LinearizabilityOptions, value: number): number {
  if (value >= 0) return value;
  throw invalidArgument(option, `${option} is ${value}. Give a number that is not negative.`);
}

function openKey<State, Input, Output>(
  history: KeyHistory<Input, Output>,
): KeyCheck<State, Input, Output> {
  return { ...history, status: 'open', search: undefined, bytes: 0, placedCount: 0 };
}

function isOpen({ status }: KeyCheck<unknown, unknown, unknown>): boolean {
  return status === 'open';
}

/** @returns the bytes that are free now */
function close(
  key: KeyCheck<unknown, unknown, unknown>,
  standing: 'linearizable' | UndecidedHistory['reason'],
): number {
  const { bytes } = key;
  key.status = standing;
  key.placedCount = key.search?.placedCountMax ?? 0;
  key.search = undefined;
  key.bytes = 0;
  return bytes;
}

/** @param reason why the open keys are undecided */
function undecided(
  keys: readonly KeyCheck<unknown, unknown, unknown>[],
  reason: UndecidedHistory['reason'],
): UndecidedHistory {
  for (const key of keys.filter(isOpen)) close(key, reason);
  const [first, ...others] = keys.filter(({ status }) => status !== 'linearizable');
  const { key, placedCount, operations, status: standing } = must(first, 'a key is not decided');
  return {
    verdict: 'unknown',
    reason: standing === 'memoLimit' ? 'memoLimit' : 'timeLimit',
    ...{ key, placedCount },
    operationCount: knownCountOf(operations),
    undecidedKeyCount: 1 + others.length,
  };
}

function illegal<State, Input, Output>(
  model: SequentialModel<State, Input, Output>,
  { key, operations }: KeyCheck<State, Input, Output>,
  search: Search<State, Input, Output>,
  bounds: Bounds,
): IllegalHistory<Input, Output> {
  const tryRun = (cut: Search<State, Input, Output>) => tryRunToEnd(cut, bounds);
  return { verdict: 'illegal', key, ...narrow(model, operations, search, tryRun), operations };
}

/** Whether it is linearizable; undefined when a bound was reached. */
function tryRunToEnd(
  search: Search<unknown, unknown, unknown>,
  { clock, endMs, memoBytesMax }: Bounds,
): boolean | undefined {
  while (clock.monotonicMs() < endMs && searchBytes(search) <= memoBytesMax) {
    const outcome = runSearch(search, stepsPerSlice);
    if (outcome !== 'running') return outcome === 'linearizable';
  }
  return undefined;
}

function knownCountOf(operations: readonly HistoryOperation<unknown, unknown>[]): number {
  return operationsByReturn(operations).length;
}

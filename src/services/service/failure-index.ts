// Finds the failed timers of a table by their failures, and in order, without reading the table. It
// is derived from the timers, and is in no snapshot or digest.

import { assert } from '../../base/assert.ts';

export interface TimerFailure {
  /** Each failure has another one. */
  readonly id: string;
  readonly timeMs: number;
  /** When the timer was due. Absent if it failed before the header had `ordersFailedTimers`. */
  readonly dueMs?: number;
}

/** Timers fire in the order of their places. */
export interface TimerPlace {
  readonly dueMs: number;
  readonly key: string;
  readonly id: string;
}

/** A failed timer, at the place that a retry gives it. */
export interface IndexedFailure extends TimerPlace {
  readonly failure: TimerFailure;
}

interface IndexedTimer extends TimerPlace {
  readonly input: string;
  readonly failure?: TimerFailure;
}

export function comparePlaces(one: TimerPlace, other: TimerPlace): number {
  if (one.dueMs !== other.dueMs) return one.dueMs - other.dueMs;
  if (one.key !== other.key) return one.key < other.key ? -1 : 1;
  return Number(one.id > other.id) - Number(one.id < other.id);
}

export function indexedFailure({ key, id, failure }: Required<IndexedTimer>): IndexedFailure {
  return { dueMs: failure.dueMs ?? failure.timeMs, key, id, failure };
}

/** The failed timers of a table. */
export interface Failures {
  readonly count: number;
  /** Entries before the step `transact` depend on this size. After it, a table need not know it. */
  readonly bytes: number | undefined;
  get(failureId: string): IndexedFailure | undefined;
  /**
   * The oldest first, by the time at which they were due or have failed.
   * @param fromMs those before this time may be left out
   */
  oldest(order: 'due' | 'failed', fromMs?: number): Iterable<IndexedFailure>;
}

export class FailureIndex implements Failures {
  bytes = 0;
  readonly #byId = new Map<string, IndexedFailure>();
  /** Descending, and made on demand. They may still have timers that were deleted since. */
  #sorted: { due?: IndexedFailure[]; failed?: IndexedFailure[] } = {};

  get count(): number {
    return this.#byId.size;
  }

  /** Ignores a timer that has not failed, as `delete` does. */
  add(timer: IndexedTimer): void {
    const { failure } = timer;
    if (failure === undefined) return;
    assert(!this.#byId.has(failure.id), 'a failure belongs to one timer');
    this.#byId.set(failure.id, indexedFailure({ ...timer, failure }));
    this.bytes += bytesOf(timer);
    this.#sorted = {};
  }

  delete(timer: IndexedTimer | undefined): void {
    if (timer?.failure === undefined || !this.#byId.delete(timer.failure.id)) return;
    this.bytes -= bytesOf(timer);
    if (this.count === 0) this.#sorted = {};
  }

  get(failureId: string): IndexedFailure | undefined {
    return this.#byId.get(failureId);
  }

  *oldest(order: 'due' | 'failed'): Iterable<IndexedFailure> {
    this.#sorted[order] ??= [...this.#byId.values()].sort(
      (one, other) =>
        (order === 'failed' && other.failure.timeMs - one.failure.timeMs) ||
        comparePlaces(other, one),
    );
    const sorted = this.#sorted[order];
    for (let at = sorted.length - 1; at >= 0; at--) {
      const each = sorted[at] as IndexedFailure;
      if (this.#byId.has(each.failure.id)) yield each;
      else if (at === sorted.length - 1) sorted.pop();
    }
  }
}

function bytesOf({ key, id, input }: IndexedTimer): number {
  return 256 + key.length + id.length + input.length;
}

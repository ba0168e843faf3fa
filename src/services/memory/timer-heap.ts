// The timers of a state in memory: a binary heap, and an index by key and id. The heap is part of
// the snapshot, so all replicas have the same one; the index is rebuilt from it.

import { growthBytesOf } from '../data/growth.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';
import { FailureIndex } from '../service/failure-index.ts';
import type { Timer, TimerTable } from '../service/store.ts';

/** Invariant: `heap[timer.at] === timer`. */
export interface HeapTimer extends Timer {
  at: number;
}

export class TimerHeap implements TimerTable {
  readonly heap: HeapTimer[];
  readonly #bySlot = new Map<string, HeapTimer>();
  readonly #failures = new FailureIndex();

  /** A heap that is not empty needs `buildIndex`. */
  constructor(heap: HeapTimer[] = []) {
    this.heap = heap;
  }

  *buildIndex(): Steps {
    for (const timer of this.heap) {
      this.#bySlot.set(slotOf(timer.key, timer.id), timer);
      if (timer.failure) this.#failures.add(timer);
      if (this.#bySlot.size % stepWork === 0) yield pause;
    }
  }

  /** The memory that the index may need at once when it grows. */
  growthBytes(commandCount: number): number {
    return growthBytesOf(this.#bySlot, commandCount);
  }

  set({ key, id, dueMs, command, input, failure }: Timer): void {
    const slot = slotOf(key, id);
    const former = this.#bySlot.get(slot);
    const at = former?.at ?? this.heap.length;
    const timer = { key, id, dueMs, command, input, at };
    if (former?.failure) this.#failures.delete(former);
    // Other timers must not have the field, or their digest would differ between releases.
    if (failure) this.#failures.add(Object.assign(timer, { failure }));
    this.#bySlot.set(slot, timer);
    this.#settle(timer, at);
  }

  delete(key: string, id: string): void {
    const slot = slotOf(key, id);
    const timer = this.#bySlot.get(slot);
    if (timer === undefined) return;
    this.#bySlot.delete(slot);
    if (timer.failure) this.#failures.delete(timer);
    const last = this.heap.pop() as HeapTimer;
    if (last !== timer) this.#settle(last, timer.at);
  }

  first(): Timer | undefined {
    return this.heap[0]?.failure ? undefined : this.heap[0];
  }

  get(key: string, id: string): Timer | undefined {
    return this.#bySlot.get(slotOf(key, id));
  }

  failures(): FailureIndex {
    return this.#failures;
  }

  count(): number {
    return this.heap.length;
  }

  all(): Iterable<Timer> {
    return this.heap.slice();
  }

  /** Puts a timer into the free position `from`, and moves it up or down to where it belongs. */
  #settle(timer: HeapTimer, from: number): void {
    const { heap } = this;
    let at = from;
    for (;;) {
      const [parent, left, right] = [
        at > 0 ? heap[(at - 1) >> 1] : undefined,
        heap[2 * at + 1],
        heap[2 * at + 2],
      ];
      const child = left && right && firesBefore(right, left) ? right : left;
      const isUp = parent !== undefined && firesBefore(timer, parent);
      const other = isUp ? parent : child && firesBefore(child, timer) ? child : undefined;
      if (other === undefined) break;
      heap[at] = other;
      [other.at, at] = [at, other.at];
    }
    heap[at] = timer;
    timer.at = at;
  }
}

function slotOf(key: string, id: string): string {
  return `${key.length}:${key}${id}`;
}

export function firesBefore(one: Timer, other: Timer): boolean {
  if (one.dueMs !== other.dueMs) return one.dueMs < other.dueMs;
  return one.key === other.key ? one.id < other.id : one.key < other.key;
}

// Iterators that hand out views. They are classes, because V8 optimizes a loop over one far better
// than a loop over a generator.

import { viewOf } from './views.ts';

/** Gives an iterator the methods such as `filter` and `take`, which native ones have. */
export const NativeIterator: new () => object = (
  globalThis as unknown as { Iterator: new () => object }
).Iterator;

export class ViewIterator extends NativeIterator {
  readonly #values: Iterator<unknown, unknown>;

  constructor(values: Iterator<unknown, unknown>) {
    super();
    this.#values = values;
  }

  next(): IteratorResult<unknown> {
    const { done, value } = this.#values.next();
    return { done, value: viewOf(value) } as IteratorResult<unknown>;
  }
}

/** Two iterators are quicker than one that makes a pair for each entry. */
export class PairIterator extends NativeIterator {
  readonly #keys: Iterator<unknown, unknown>;
  readonly #values: Iterator<unknown, unknown>;

  constructor(raw: { keys(): Iterator<unknown, unknown>; values(): Iterator<unknown, unknown> }) {
    super();
    this.#keys = raw.keys();
    this.#values = raw.values();
  }

  next(): IteratorResult<unknown> {
    const { done, value: key } = this.#keys.next();
    const pair = done ? undefined : [viewOf(key), viewOf(this.#values.next().value)];
    return { done, value: pair } as IteratorResult<unknown>;
  }
}

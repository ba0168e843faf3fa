// Long work is a generator that yields after each bounded step, so that its caller decides whether
// other work runs in between. A node reads chunks of bytes from such generators, so a step that has
// no bytes to give yields an empty chunk.

import { nextTurn } from '../../base/sleep.ts';
import { systemClock } from '../../time/system-clock.ts';

/** Work that ends with a `Result`. */
export type Steps<Result = void> = Generator<Uint8Array, Result, undefined>;

/** Ends a step that has no bytes to give. */
export const pause: Uint8Array = new Uint8Array(0);

/** The cells, rows or references that one step looks at. Each takes less than a microsecond. */
export const stepWork = 8_192;

/** Does all steps at once. */
export function runSteps<Result>(steps: Steps<Result>): Result {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

/** Does the steps with a turn of the event loop between them. A single step needs no turn. */
export async function runStepsYielding<Result>(steps: Steps<Result>): Promise<Result> {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    // A machine does not know its node's clock, and needs only a turn here, not a time.
    await nextTurn(systemClock);
  }
}

/** Visits the items, which must not change meanwhile. */
export function* visitInSteps<Item>(items: Iterable<Item>, visit: (item: Item) => void): Steps {
  let count = 0;
  for (const item of items) {
    visit(item);
    if (++count % stepWork === 0) yield pause;
  }
}

/** A stable merge sort, because `Array.sort` cannot pause. It consumes `items`. */
export function* sortInSteps<Item>(
  items: Item[],
  isBefore: (one: Item, other: Item) => boolean,
): Steps<Item[]> {
  const { length } = items;
  let [runs, merged] = [items, items.slice()];
  for (let width = 1; width < length; width *= 2) {
    for (let start = 0; start < length; start += 2 * width) {
      const [middle, end] = [Math.min(start + width, length), Math.min(start + 2 * width, length)];
      for (let at = start, left = start, right = middle; at < end; at++) {
        const isRight =
          left === middle || (right < end && isBefore(runs[right] as Item, runs[left] as Item));
        merged[at] = runs[isRight ? right++ : left++] as Item;
        if ((at + 1) % stepWork === 0) yield pause;
      }
    }
    [runs, merged] = [merged, runs];
  }
  return runs;
}

/** The same steps without their bytes. */
export function* withoutBytes<Result>(steps: Steps<Result>): Steps<Result> {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    yield pause;
  }
}

/** Drops the generator at its end, which would otherwise keep a replaced state alive. */
export function releasedAtEnd(steps: Steps): IterableIterator<Uint8Array> {
  let open: Steps | undefined = steps;
  const end = (): IteratorReturnResult<undefined> => {
    open?.return();
    open = undefined;
    return { done: true, value: undefined };
  };
  const pieces: IterableIterator<Uint8Array> = {
    [Symbol.iterator]: () => pieces,
    next() {
      const step = open?.next();
      return step === undefined || step.done === true ? end() : step;
    },
    return: end,
  };
  return pieces;
}

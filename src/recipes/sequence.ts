// A sequence gives the numbers 1, 2, 3, … once each. Writes take effect once, so it has a gap only
// where a caller has died or given up before its answer came.

import { ask, type Context, type RecipeWriteOptions, send } from './calls/context.ts';
import { KommanderError, type ReadOptions } from './library.ts';
import { aName, aNumber, type Operation, type Operations, operation } from './operation.ts';
import { reserveSize, type State, sizeOf } from './state.ts';

/**
 * Gives the numbers 1, 2, 3, … once each in the whole cluster. It has a gap only where a caller has
 * died or given up before its answer came.
 */
export interface Sequence {
  /**
   * A number above all that were given before the call, on any node.
   * @throws STATE_FULL, and as `replicate`
   */
  next(options?: RecipeWriteOptions): Promise<number>;
  /** Takes `count` consecutive numbers with one write, and resolves with the first. */
  reserve(count: number, options?: RecipeWriteOptions): Promise<number>;
  /** The highest number that was given, or 0. */
  last(options?: ReadOptions): Promise<number>;
}

export const reserve: Operation<{ name: string; count: number }, number> = operation(
  'sequence.reserve',
  { name: aName, count: aNumber(1) },
  reserveNumbers,
);
const last = operation(
  'sequence.last',
  { name: aName },
  (state, { name }) => state.sequences.get(name) ?? 0,
);

export const sequenceOperations: Operations = { commands: [reserve], freeing: [], queries: [last] };

function reserveNumbers(state: State, { name, count }: { name: string; count: number }): number {
  const lastIssued = state.sequences.get(name) ?? 0;
  const restCount = Number.MAX_SAFE_INTEGER - lastIssued;
  if (count > restCount) {
    throw new KommanderError(`the sequence "${name}" has only ${restCount} numbers left`, {
      code: 'INVALID_ARGUMENT',
      details: { argument: 'count' },
    });
  }
  if (lastIssued === 0) reserveSize(state, sizeOf(name));
  state.sequences.set(name, lastIssued + count);
  return lastIssued + 1;
}

/** @throws INVALID_ARGUMENT */
export function sequenceOf(context: Context, name: string): Sequence {
  last.check({ name });
  return {
    next: (options) => send(context, reserve, { name, count: 1 }, options),
    reserve: (count, options) => send(context, reserve, { name, count }, options),
    last: (options) => ask(context, last, { name }, options),
  };
}

// How much the tests do, and from which seed. `npm test` is the quick run of every change;
// `npm run soak` runs the same files at full size. Two variables decide, and are read here alone:
// KOMMANDER_TEST_SIZE=full and KOMMANDER_SEED=42.

import process from 'node:process';

/** What random tests begin with: always the same, unless another one is asked for. */
export const testSeed = Number(process.env.KOMMANDER_SEED ?? 20_261_123);

const isFullSize = process.env.KOMMANDER_TEST_SIZE === 'full';

/** `quick` in `npm test`, `full` in `npm run soak`: a count of seeds, rounds or cases. */
export function sized<Value>(quick: Value, full: Value): Value {
  return isFullSize ? full : quick;
}

/**
 * Seeds for that many random runs: 1, 2, 3 … in `npm test`, and at full size from the seed of the
 * run on.
 */
export function seedsOf(quickCount: number, fullCount: number): readonly number[] {
  const first = isFullSize ? testSeed : 1;
  return Array.from({ length: sized(quickCount, fullCount) }, (_, at) => first + at);
}

/** Options of a slow test whose subject quicker ones cover too. */
export const onlyInSoak: { readonly skip: string | false } = {
  skip: !isFullSize && 'it is slow: npm run soak',
};

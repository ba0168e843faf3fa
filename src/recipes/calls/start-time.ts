// Carries, in the options of a call with an idempotency key, the time at which the call began.

import { type ClockReading, elapsedMs, momentOf } from '../leases/moments.ts';
import type { Clock } from '../library.ts';
import type { RecipeWriteOptions } from './context.ts';
import { copyable } from './copyable.ts';

/** When a call with an idempotency key began, on the clocks of its link. */
const began: unique symbol = Symbol('began');

interface DatedOptions extends RecipeWriteOptions {
  readonly [began]?: ClockReading;
}

/**
 * Records in the options when a call began. A call that does something else before it writes needs
 * this, because its idempotency key may expire meanwhile. The record survives a spread, and the
 * validation of options ignores it.
 */
export function withStartTime<Options extends RecipeWriteOptions | undefined>(
  clock: Clock,
  options: Options,
): Options {
  if (options?.idempotencyKey === undefined) return options;
  return { [began]: momentOf(clock), ...copyable(options) };
}

/** Milliseconds since `withStartTime` was first called for these options; 0 if it was not. */
export function waitedMsOf(clock: Clock, options: DatedOptions | undefined): number {
  const since = options?.[began];
  return since === undefined ? 0 : elapsedMs(clock, since);
}

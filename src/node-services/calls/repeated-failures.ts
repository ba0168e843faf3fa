// Runs a command again whose idempotency key has the result STATE_FULL, or an exception after which
// the command was undone. Nothing was changed then. But a partition keeps these like any other
// result, so every retry would get them for a day, long after there is room or the bug is mended.

import type { CommitResult, HandleOptions, WriteOptions } from '../../node/shared/index.ts';
import type { Clock } from '../../ports/clock.ts';
import { Failure } from '../../services/commands/outcome.ts';

/** What the second write needs of a call. Every call with a key makes one, so it is small. */
export interface KeyedCall {
  readonly options: WriteOptions;
  /** The caller may reuse its options for another key. */
  readonly idempotencyKey: string;
  readonly clock: Clock;
  readonly deadlineMs: number | undefined;
}

/** Undefined also if the caller numbers its writes: it has the next `sequence` for another try. */
export function keyedCallOf(
  clock: Clock,
  options: WriteOptions | undefined,
): KeyedCall | undefined {
  const idempotencyKey = options?.idempotencyKey;
  if (idempotencyKey === undefined || options?.sequence !== undefined) return undefined;
  const deadlineMs = options?.timeoutMs && clock.monotonicMs() + options.timeoutMs;
  return { options: options as WriteOptions, idempotencyKey, clock, deadlineMs };
}

/** The options of a second write, if the first has only found such a failure of an earlier call. */
export function replacingOptions(
  { options, idempotencyKey, clock, deadlineMs }: KeyedCall,
  { repeated, result, index }: CommitResult,
): HandleOptions | undefined {
  if (!repeated || !(result instanceof Failure)) return undefined;
  if (result.error.code !== 'STATE_FULL' && !result.error.isUndone) return undefined;
  const timeout = deadlineMs && { timeoutMs: Math.max(1, deadlineMs - clock.monotonicMs()) };
  return { ...options, ...timeout, idempotencyKey, _replacedIndex: index };
}

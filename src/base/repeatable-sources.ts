// The clock and the random numbers of code that runs again in a replay: a command, or the function
// of a workflow. `crypto` is refused rather than seeded, because its callers count on values that
// nobody else has, and a package that keeps a pool of random bytes would still differ.

import { type Random, randomFrom } from './random.ts';
import type { Reader, Sources } from './sources.ts';

/**
 * The clock stands still for `stillCount` readings, and then gains a millisecond in `countPerMs`.
 * Otherwise a loop that waits for the clock would hang every replica, at every start.
 */
export const clockReadings = { stillCount: 1_000_000, countPerMs: 50_000 } as const;

/** Logs and runs are replayed with these values, so they must never change. */
export abstract class RepeatableSources implements Sources {
  /** How often the clock was read since `presentMs` last changed. */
  protected readingCount = 0;
  protected random: Random | undefined;

  protected abstract presentMs(): number;
  /** At least 16 bytes. Asked for once, and only if `Math.random` is called. */
  protected abstract seed(): Uint8Array;
  abstract secret(
    name: string,
    reader: Reader,
    draw: () => unknown,
    args: readonly unknown[],
  ): unknown;

  timeMs(_name: string, _reader: Reader): number | undefined {
    const excessCount = ++this.readingCount - clockReadings.stillCount;
    const gainedMs = excessCount > 0 ? Math.ceil(excessCount / clockReadings.countPerMs) : 0;
    return this.presentMs() + gainedMs;
  }

  /** Has 53 random bits, because programs make ids of it. */
  fraction(_name: string, _reader: Reader): number | undefined {
    this.random ??= randomFrom(this.seed());
    return (this.random.below(2 ** 26) * 2 ** 27 + this.random.below(2 ** 27)) / 2 ** 53;
  }
}

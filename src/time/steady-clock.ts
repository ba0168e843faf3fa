// A wall clock that does not jump. This clock follows the host's wall clock while that keeps
// pace with the monotonic clock, and continues from its own time when the host's clock jumps.
// Its user decides whether a jump was a correction, and then adopts it with `set`.

import type { Clock } from '../ports/clock.ts';
import { timestampEpochMs } from './timestamp.ts';

/**
 * Clocks that differ by no more than this many milliseconds count as agreeing. A jump of the host's
 * clock up to this size is followed.
 */
export const clockToleranceMs = 1_000;

/**
 * Timestamps end in 2089. A node that starts just before this limit must still have enough
 * timestamps for its life.
 */
const plausibleMsMax = Date.UTC(2080, 0, 1);

export interface SteadyClock {
  /** Milliseconds since 1970. */
  wallMs(): number;
  /** What `wallMs` returned last. */
  readonly lastMs: number;
  /**
   * How far this clock is ahead of the host's wall clock: 0, or more than `clockToleranceMs` in
   * either direction.
   */
  readonly leadMs: number;
  /** Moves this clock to `wallMs`, or to the host's wall clock if the two agree. */
  set(wallMs: number): void;
}

interface SteadyClockOptions {
  readonly clock: Pick<Clock, 'wallMs' | 'monotonicMs'>;
  /**
   * The time at which this clock starts if the host's wall clock is earlier, or cannot be
   * right.
   */
  readonly floorMs: number;
  /** Called when the host's wall clock has jumped. It must not read this clock. */
  readonly onJump: (byMs: number) => void;
}

export function steadyClock({ clock, floorMs, onJump }: SteadyClockOptions): SteadyClock {
  let hostMs = clock.wallMs();
  let originMs = hostMs - clock.monotonicMs();

  /**
   * Updates `hostMs`. Returns what the wall clock has gained on the monotonic clock since the last
   * `wallMs`.
   */
  function readHostClock(): number {
    hostMs = clock.wallMs();
    return hostMs - clock.monotonicMs() - originMs;
  }

  const steady = {
    lastMs: 0,
    leadMs: 0,
    wallMs(): number {
      let gainMs = readHostClock();
      // A pause of the process between reading the two clocks looks like a jump, so read them
      // again.
      if (Math.abs(gainMs) > clockToleranceMs) gainMs = readHostClock();
      originMs += gainMs;
      if (Math.abs(gainMs) > clockToleranceMs) {
        steady.leadMs = significant(steady.leadMs - Math.round(gainMs));
        onJump(Math.round(gainMs));
      }
      steady.lastMs = hostMs + steady.leadMs;
      return steady.lastMs;
    },
    set(wallMs: number): void {
      steady.wallMs();
      steady.leadMs = significant(Math.round(wallMs) - hostMs);
      steady.lastMs = hostMs + steady.leadMs;
    },
  };
  steady.set(Math.max(isPlausible(hostMs) ? hostMs : timestampEpochMs, floorMs));
  return steady;
}

/** Whether a wall clock that shows this time can be right. */
export function isPlausible(wallMs: number): boolean {
  return wallMs >= timestampEpochMs && wallMs < plausibleMsMax;
}

function significant(differenceMs: number): number {
  return Math.abs(differenceMs) > clockToleranceMs ? differenceMs : 0;
}

// The hybrid logical clock of a node (Kulkarni et al. 2014): every timestamp is greater than all
// that the node has created or received, and close to the wall clock. It orders events and never
// drives a timer. In the packed integer, a full counter carries over into the next millisecond.

import { assert } from '../base/assert.ts';
import { KommanderError } from '../base/errors.ts';
import type { Clock, HybridClock, Timestamp } from '../ports/clock.ts';
import { isTimestamp, timestampEpochMs, timestampsPerMs, timestampWallMs } from './timestamp.ts';

export interface HybridClockOptions {
  /** A time before 2020 counts as 2020. */
  readonly clock: Pick<Clock, 'wallMs'>;
  /** How far a peer's timestamp may be ahead of our wall clock, in milliseconds; 0 or more. */
  readonly driftMsMax: number;
  /**
   * The highest timestamp that this node may have used before (default 0); new ones are greater. A
   * node may persist this bound ahead of its wall clock, but by far less than its peers'
   * `driftMsMax`, or they would reject its timestamps after a restart.
   */
  readonly floor?: Timestamp;
}

export interface NodeHybridClock extends HybridClock {
  /** Abandons the timestamps above `floor`, which came from a wrong wall clock. */
  setBack(floor: Timestamp): void;
}

/** Creates the clock of one node. */
export function hybridClock(options: HybridClockOptions): NodeHybridClock {
  const { clock, driftMsMax, floor = 0 } = options;
  assert(driftMsMax >= 0, 'a drift bound is not negative');
  assert(isTimestamp(floor), 'a floor is a timestamp');
  /** The highest timestamp created or accepted. Only `setBack` decreases it. */
  let highest = floor;

  return {
    now(count = 1) {
      const wall = (clock.wallMs() - timestampEpochMs) * timestampsPerMs;
      const first = wall > highest ? wall : highest + 1;
      highest = first + (count - 1);
      assert(Number.isSafeInteger(highest), 'the wall clock is before 2089-09-06');
      return first;
    },

    /** A timestamp at or below the highest one is neither merged nor rejected. */
    observe(remote) {
      if (!isTimestamp(remote)) {
        throw new KommanderError(
          `a peer sent ${remote} as a timestamp, which is not a safe integer`,
          {
            code: 'MALFORMED_MESSAGE',
            details: { timestamp: remote },
          },
        );
      }
      if (remote <= highest) return;
      const aheadMs = timestampWallMs(remote) - clock.wallMs();
      if (aheadMs > driftMsMax) throw driftError(aheadMs, driftMsMax);
      highest = remote;
    },

    setBack(to) {
      highest = to;
    },
  };
}

export function driftError(aheadMs: number, driftMsMax: number): KommanderError {
  return new KommanderError(
    `a peer's clock is ${aheadMs} ms ahead of ours, more than ${driftMsMax} ms: check time synchronisation on both`,
    { code: 'CLOCK_DRIFT', details: { aheadMs, driftMsMax } },
  );
}

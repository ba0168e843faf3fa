// Remembers when a feed from `'end'` was asked for. The end of the log is learnt a round trip
// later, so the timestamps of the entries must tell which of them were written after the call.

import type { Timestamp } from '../../../ports/clock.ts';
import { clockToleranceMs } from '../../../time/steady-clock.ts';
import { timestampEpochMs, timestampsPerMs } from '../../../time/timestamp.ts';
import { nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

export interface CallTime {
  readonly timestamp: Timestamp;
  readonly monotonicMs: number;
  /** How often the node had corrected its time. */
  readonly stepCount: number;
}

export function callTimeOf(api: Api): CallTime {
  const { hybridClock, highestTimestamp, stepCount } = api.time;
  return {
    timestamp: Math.max(hybridClock.now(), highestTimestamp),
    monotonicMs: nowMs(api),
    stepCount,
  };
}

/**
 * A timestamp below those of the writes that this node has begun after the call. A leader does not
 * follow a clock that is far ahead, so a correction since then applies to the call too.
 */
export function timestampOfCall(api: Api, call: CallTime): Timestamp {
  if (api.time.stepCount === call.stepCount) return call.timestamp;
  const wallMs = api.time.steadyClock.wallMs() - (nowMs(api) - call.monotonicMs);
  // This node and the leader may be on different sides of the median.
  const earliestMs = Math.floor(wallMs - 2 * clockToleranceMs);
  return Math.min(call.timestamp, (earliestMs - timestampEpochMs) * timestampsPerMs);
}

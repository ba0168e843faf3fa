// Timestamps that never fall. The hybrid clock goes back when a wrong time is corrected, so that
// timers and schedules keep running. But a program without timers or schedules may order its writes
// by their timestamps. Its timestamps therefore count up from the highest that this node knows,
// until the clock has caught up.

import { MalformedBytesError } from '../../../base/bytes.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import { type Entry, EntryKind } from '../../../raft/types.ts';
import { isPlausible } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { payloadTimestamp } from '../formats/payload.ts';
import type { Timekeeping } from './state.ts';

/** The first of `count` consecutive timestamps. */
export function risingTimestamp(time: Timekeeping, count = 1): Timestamp {
  const now = time.hybridClock.now(count);
  const first = Math.max(now, time.highestTimestamp + 1);
  // After a start, the clock may be hours off. So its time is kept as the highest only once a peer
  // has confirmed that time, or an entry has been stamped with it.
  const isTrusted = time.start === undefined || time.start.usage === 'stamped';
  if (isTrusted || first > now) time.highestTimestamp = first + count - 1;
  return first;
}

/**
 * Notes the timestamps of the entries that this node stores, because it may become their
 * partition's next leader.
 */
export function noteTimestamps(time: Timekeeping, entries: readonly Entry[]): void {
  let { highestTimestamp } = time;
  try {
    for (const entry of entries)
      if (entry.kind === EntryKind.normal && entry.start < entry.end)
        highestTimestamp = Math.max(highestTimestamp, payloadTimestamp(entry));
  } catch (error) {
    // A malformed entry is reported when it is applied.
    if (!(error instanceof MalformedBytesError)) throw error;
  }
  if (isPlausible(timestampWallMs(highestTimestamp))) time.highestTimestamp = highestTimestamp;
}

// Timestamps that never fall. The hybrid clock goes back when a wrong time is corrected, so that
// timers and schedules go on. Programs without those order their writes by timestamps, so theirs
// count on from the highest that this node knows, until the time has caught up.

import { MalformedBytesError } from '../../../base/bytes.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import { type Entry, EntryKind } from '../../../raft/types.ts';
import { isPlausible } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { payloadTimestamp } from '../formats/payload.ts';
import type { Timekeeping } from './state.ts';

/** The first of `count` consecutive timestamps. */
export function risingTimestamp(time: Timekeeping, count = 1): Timestamp {
  const now = time.hybrid.now(count);
  const first = Math.max(now, time.highest + 1);
  // The time of a start may be hours off until a peer confirms it or an entry has it.
  const isTrusted = time.start === undefined || time.start.use === 'stamped';
  if (isTrusted || first > now) time.highest = first + count - 1;
  return first;
}

/**
 * Notes the timestamps of entries that this node stores, because it may lead after their leader.
 */
export function noteTimestamps(time: Timekeeping, entries: readonly Entry[]): void {
  let { highest } = time;
  try {
    for (const entry of entries)
      if (entry.kind === EntryKind.normal && entry.start < entry.end)
        highest = Math.max(highest, payloadTimestamp(entry));
  } catch (error) {
    // Applying the entry reports that.
    if (!(error instanceof MalformedBytesError)) throw error;
  }
  if (isPlausible(timestampWallMs(highest))) time.highest = highest;
}

// Keeps a stored high-water mark of a node's time. The node writes a mark (under the key
// `clockFloor`) with every write to its log store. Marks never go back, even across restarts: they
// distinguish an older copy of a data directory from the newest one, and request ids start above
// them.
//
// A mark is normally the present timestamp, and the next start resumes its clock above the last
// mark. In two cases that would be wrong, so the store also keeps a second, lower timestamp
// (`clockSetBack`), from which the clock resumes instead:
//
// - The clock was ahead, and its correction has set the timestamps back. The marks cannot follow,
//   so they lead the clock (`leadingMark`) until the timestamps have caught up with them.
// - No peer has yet confirmed the clock with which the node has started. That clock may be far
//   ahead, and the next start must not mistake its time for one that the log has reached.

import type { Clock, HybridClock, Timestamp } from '../../../ports/clock.ts';
import { timestampsPerMs, timestampWallMs } from '../../../time/timestamp.ts';
import { decodeNumber, encodeNumber, metaKeys } from '../formats/meta.ts';

/**
 * While the clock is behind the last mark, new marks count up from this one, not from the clock.
 */
export interface LeadingMark {
  mark: Timestamp;
  /** On the monotonic clock. */
  readonly sinceMs: number;
}

export interface StoredTime {
  /** New timestamps are above this one. */
  readonly floor: Timestamp;
  /** The last mark, if it is above `floor`. */
  readonly leadingMark: Timestamp | undefined;
  /**
   * The highest timestamp of an entry, as of the last write at which that was ahead of the time.
   */
  readonly highestTimestamp: Timestamp;
}

/** The fields of `Timekeeping` that marks need; `state.ts` describes them. */
interface Marking {
  readonly clock: Clock;
  readonly hybridClock: HybridClock;
  readonly highestTimestamp: Timestamp;
  leadingMark: LeadingMark | undefined;
  hasSetBackKey: boolean;
  readonly start: { readonly floor: Timestamp; readonly usage: string } | undefined;
}

/**
 * How fast marks advance while they are ahead of the clock: slower than the clock, so that
 * timestamps catch up, but faster than a node can use request ids.
 */
const leadingMarksPerMs = timestampsPerMs / 4;
/** Added at a restart, to skip the request ids that the last process used after its last write. */
const restartMarks = 2 ** 32;

/**
 * @param snapshotsFloor the highest timestamp in the stored snapshots
 * @throws WAL_CORRUPT
 */
export function storedTime(
  meta: ReadonlyMap<string, Uint8Array>,
  snapshotsFloor: Timestamp = 0,
): StoredTime {
  const mark = decodeNumber(meta.get(metaKeys.clockFloor));
  const setBack = meta.get(metaKeys.clockSetBack);
  const highestTimestamp = decodeNumber(meta.get(metaKeys.clockHighest));
  // Snapshots may be from before the timestamps were set back.
  if (setBack !== undefined)
    return { floor: decodeNumber(setBack), leadingMark: mark, highestTimestamp };
  return { floor: Math.max(mark, snapshotsFloor), leadingMark: undefined, highestTimestamp };
}

/** Where the marks continue after a start; undefined if they can follow the clock. */
export function startingMark(clock: Clock, { leadingMark }: StoredTime): LeadingMark | undefined {
  if (leadingMark === undefined || timestampWallMs(leadingMark) < clock.wallMs()) return undefined;
  return { mark: leadingMark + restartMarks, sinceMs: clock.monotonicMs() };
}

/** Takes the next mark, and adds it to the metadata of a write. */
export function writeMark(time: Marking, meta: Map<string, Uint8Array | undefined>): Timestamp {
  const now = time.hybridClock.now();
  const mark = time.leadingMark === undefined ? now : Math.max(now, nextLeadingMark(time));
  meta.set(metaKeys.clockFloor, encodeNumber(mark));
  if (time.highestTimestamp > now)
    meta.set(metaKeys.clockHighest, encodeNumber(time.highestTimestamp));
  if (mark === now) time.leadingMark = undefined;
  const { start } = time;
  // `start` is present until a peer has confirmed the clock. Until then, store the clock's time as
  // the floor only if an entry has been stamped with it.
  const floor = start === undefined || start.usage === 'stamped' ? now : Math.min(start.floor, now);
  // `clockSetBack` is stored while it is below the mark, and deleted afterwards.
  if (floor < mark) {
    meta.set(metaKeys.clockSetBack, encodeNumber(floor));
    time.hasSetBackKey = true;
  } else if (time.hasSetBackKey) meta.set(metaKeys.clockSetBack, undefined);
  return mark;
}

/** Called when the metadata of `writeMark` is stored. */
export function noteMarkStored(
  time: Marking,
  meta: ReadonlyMap<string, Uint8Array | undefined>,
): void {
  time.hasSetBackKey = meta.get(metaKeys.clockSetBack) !== undefined;
}

/** Keeps the marks from going back. Call it before timestamps are set back. */
export function keepMarksRising(time: Marking): void {
  const mark = Math.max(time.hybridClock.now(), nextLeadingMark(time));
  time.leadingMark = { mark, sinceMs: time.clock.monotonicMs() };
}

function nextLeadingMark({ clock, leadingMark }: Marking): Timestamp {
  if (leadingMark === undefined) return 0;
  leadingMark.mark += 1;
  const passedMs = clock.monotonicMs() - leadingMark.sinceMs;
  return leadingMark.mark + Math.floor(passedMs * leadingMarksPerMs);
}

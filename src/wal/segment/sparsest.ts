// Finds the segment that costs least to free: the one with the lowest share of live records. The
// question comes after every batch, so the answer is kept until a run dies or the segments change.

import { recordBytes } from './record.ts';
import { nextNumber, type Segment, type SegmentStore } from './store.ts';

/** About the size of a hard state or a compaction mark in a segment. */
const markBytes = recordBytes(32);

/** A segment that could be freed. */
export interface Candidate {
  readonly segment: Segment;
  /** The share of its bytes that would have to be copied. */
  readonly liveShare: number;
}

/** The last search, and the state of the store at that time. */
export interface Search {
  readonly nextNumber: number;
  readonly segmentCount: number;
  readonly deadRunCount: number;
  readonly endNumber: number;
  /** By the number of the segment, the size of the live records that are no runs. */
  readonly pinnedBytes: ReadonlyMap<number, number>;
  readonly found: Candidate | undefined;
}

/**
 * Searches the segments before `endNumber`, except the last one. The oldest wins a tie.
 * @param excluded segments that cannot be freed now
 */
export function searchSparsest(
  store: SegmentStore,
  before: Search | undefined,
  { endNumber, excluded }: { readonly endNumber: number; readonly excluded: readonly Segment[] },
): Search {
  const { segments, deadRunCount } = store;
  const hasSameSegments =
    before?.nextNumber === nextNumber(store) && before.segmentCount === segments.length;
  const isSame = hasSameSegments && before.deadRunCount === deadRunCount;
  if (isSame && before.endNumber === endNumber && excluded.length === 0) return before;
  const pinnedBytes = hasSameSegments ? before.pinnedBytes : pinnedBytesOf(store);
  let found: Candidate | undefined;
  for (const segment of segments.slice(0, -1)) {
    if (segment.number >= endNumber || excluded.includes(segment)) continue;
    const copiedBytes = segment.liveBytes + (pinnedBytes.get(segment.number) ?? 0);
    const liveShare = copiedBytes / segment.byteLength;
    if (found === undefined || liveShare < found.liveShare) found = { segment, liveShare };
  }
  return {
    nextNumber: nextNumber(store),
    segmentCount: segments.length,
    // A search with exclusions answers no later one.
    deadRunCount: excluded.length === 0 ? deadRunCount : -1,
    endNumber,
    pinnedBytes,
    found,
  };
}

/** Without these, a segment full of metadata would look empty, and be chosen again and again. */
function pinnedBytesOf({ partitions, metadata }: SegmentStore): Map<number, number> {
  const sums = new Map<number, number>();
  const add = (number: number | undefined, bytes: number): void => {
    if (number !== undefined) sums.set(number, (sums.get(number) ?? 0) + bytes);
  };
  // The footer has all metadata a second time.
  for (const [name, { record, segmentNumber }] of metadata)
    add(segmentNumber, 2 * recordBytes(name.length + record.byteLength));
  for (const { hardStateAt, compactionAt, base } of partitions.values()) {
    add(hardStateAt, markBytes);
    add(compactionAt, markBytes);
    add(base?.segmentNumber, recordBytes(base?.byteLength ?? 0));
  }
  return sums;
}

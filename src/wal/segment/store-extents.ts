// Makes extents (`extents.ts`) in the index of an open store when a segment is sealed, and turns
// them into runs again before the cleaner empties that segment.

import { must } from '../../base/assert.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { positionsOf, type Replacement, replaceRuns } from '../engine/run-index.ts';
import {
  decodeFolded,
  type ExtentPlace,
  extentRow,
  type Footer,
  isExtent,
  isIndexLarge,
} from './extents.ts';
import type { PlacedRuns, RunLocation } from './places.ts';
import { noteDead, noteLive, type Segment, type SegmentStore } from './store.ts';
import type { SummaryRun } from './summary.ts';

/** Replaces the live runs of a segment by extents, if the index is large. Its footer is written. */
export function foldSegment(store: SegmentStore, segment: Segment, footer: Footer): void {
  let count = 0;
  for (const { runs } of store.partitions.values())
    count += runs.columns.firstIndex.length - runs.head;
  if (!isIndexLarge(count, segment.byteLength)) return;
  const { summary, extents } = decodeFolded(footer, segment.byteLength);
  const segmentNumber = segment.number;
  segment.extents = extents;
  for (const [partitionId, { movedRuns, runs: ownRuns }] of summary.partitions) {
    const { runs } = must(store.partitions.get(partitionId), 'partitions stay');
    const replacements: Replacement<RunLocation>[] = [];
    for (const { firstIndex, offset, byteLength } of movedRuns.concat(ownRuns).filter(isExtent)) {
      const { runCount: count } = extentRow(extents, offset);
      const position = positionOf(runs, firstIndex);
      // Its first runs may be compacted, and a run of another segment may lie between two copies.
      if (position === undefined) continue;
      const numbers = runs.columns.segmentNumber.slice(position, position + count);
      if (numbers.length < count || numbers.some((number) => number !== segmentNumber)) continue;
      replacements.push({
        position,
        count,
        runs: [{ firstIndex, segmentNumber, offset, byteLength }],
      });
    }
    replace(store, runs, replacements);
  }
}

/** The position of the live run or extent that begins at this index. */
function positionOf(runs: PlacedRuns, firstIndex: LogIndex): number | undefined {
  const { from } = positionsOf(runs, { fromIndex: firstIndex, endIndex: firstIndex + 1 });
  return runs.columns.firstIndex[from] === firstIndex ? from : undefined;
}

function replace(
  store: SegmentStore,
  runs: PlacedRuns,
  replacements: readonly Replacement<RunLocation>[],
): void {
  const { segmentNumber, byteLength } = runs.columns;
  for (const { position, count, runs: added } of replacements) {
    for (const run of added) noteLive(store, run);
    for (let at = position; at < position + count; at++)
      noteDead(store, [
        { segmentNumber: segmentNumber[at] as number, byteLength: byteLength[at] as number },
      ]);
  }
  replaceRuns(runs, replacements);
}

/** The live extents of a segment, in the order of its footer. */
export function extentsIn(store: SegmentStore, segment: Segment): ExtentPlace[] {
  const found: ExtentPlace[] = [];
  if (segment.extents === undefined || segment.liveBytes === 0) return found;
  for (const [partitionId, { runs }] of store.partitions) {
    const { firstIndex, segmentNumber, offset } = runs.columns;
    for (let at = runs.head; at < offset.length; at++) {
      if (segmentNumber[at] !== segment.number) continue;
      const place = {
        partitionId,
        firstIndex: firstIndex[at] as number,
        offset: offset[at] as number,
      };
      if (isExtent(place)) found.push(place);
    }
  }
  return found.sort((a, b) => b.offset - a.offset);
}

/** An extent, and what `runsOfExtent` has returned for it. */
export interface ReadExtent extends ExtentPlace {
  readonly runs: readonly SummaryRun[];
}

/** Replaces those of a segment's extents that are still live by their live runs. */
export function unfoldExtents(
  store: SegmentStore,
  segmentNumber: number,
  extents: readonly ReadExtent[],
): void {
  for (const [partitionId, own] of Map.groupBy(extents, (each): PartitionId => each.partitionId)) {
    const { runs, stored } = must(store.partitions.get(partitionId), 'partitions stay');
    const { columns } = runs;
    const replacements: Replacement<RunLocation>[] = [];
    for (const extent of own) {
      const position = positionOf(runs, extent.firstIndex);
      if (position === undefined || columns.segmentNumber[position] !== segmentNumber) continue;
      const endIndex = columns.firstIndex[position + 1] ?? stored.lastIndex + 1;
      const live = extent.runs
        .filter(({ firstIndex }) => firstIndex < endIndex)
        .filter(({ firstIndex, entryCount }) => firstIndex + entryCount > stored.compactedIndex + 1)
        .map(({ firstIndex, offset, byteLength }) => ({
          firstIndex,
          segmentNumber,
          offset,
          byteLength,
        }));
      replacements.push({ position, count: 1, runs: live });
    }
    replace(store, runs, replacements);
  }
}

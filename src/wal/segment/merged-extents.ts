// Prepares the summaries of segments for the merge at opening (`merge.ts`), with extents
// (`extents.ts`) once the index is large. The merge treats an extent as a run. That is right unless
// copies meet their originals, as they do if the cleaner was stopped before it had removed a
// segment. There, both sides become runs again.

import { countBefore } from '../../base/binary-search.ts';
import { ByteReader } from '../../base/bytes.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import {
  decodeFolded,
  type ExtentPlace,
  type ExtentTable,
  extentRow,
  type Footer,
  isExtent,
  isIndexLarge,
} from './extents.ts';
import { type MergedPartition, type MergedRun, mergedRun } from './merge.ts';
import { decodeFooter, decodeFooterRuns, type SegmentSummary, type SummaryRun } from './summary.ts';

type Partitions = ReadonlyMap<PartitionId, MergedPartition>;

/** The summary in the footer of the next segment. @throws MalformedBytesError */
export function summaryToMerge(
  partitions: Partitions,
  footer: Footer,
  segmentBytes: number,
): { readonly summary: SegmentSummary; readonly extents: ExtentTable | undefined } {
  const { body, offset } = footer;
  // The footer begins with its number of runs.
  let count = new ByteReader(body).varint();
  for (const { runs } of partitions.values()) count += runs.length;
  if (!isIndexLarge(count, segmentBytes))
    return { summary: decodeFooter(body, offset), extents: undefined };
  const { summary, extents } = decodeFolded(footer, segmentBytes);
  for (const [partitionId, changes] of summary.partitions) {
    const runs = partitions.get(partitionId)?.runs ?? [];
    changes.movedRuns = changes.movedRuns.flatMap((copy) => {
      const isAlone = endOf(lastBefore(runs, endOf(copy))) <= copy.firstIndex;
      if (isAlone || !isExtent(copy)) return copy;
      const { position, byteLength } = extentRow(extents, copy.offset);
      return decodeFooterRuns(body.subarray(position - offset).subarray(0, byteLength), offset);
    });
  }
  return { summary, extents };
}

/** The last run that begins before `index`. */
function lastBefore(runs: readonly MergedRun[], index: LogIndex): MergedRun | undefined {
  return runs[countBefore(runs, (run) => run.firstIndex < index) - 1];
}

function endOf(run: SummaryRun | undefined): LogIndex {
  return run === undefined ? 0 : run.firstIndex + run.entryCount;
}

/** Turns those merged extents into runs again of which the next segment has a copy. */
export async function unfoldCopied(
  partitions: Partitions,
  summary: SegmentSummary,
  runsOf: (segmentNumber: number, extent: ExtentPlace) => Promise<readonly SummaryRun[]>,
): Promise<void> {
  for (const [partitionId, { movedRuns }] of summary.partitions) {
    const partition = partitions.get(partitionId);
    if (partition === undefined) continue;
    const replacements = new Map<MergedRun, MergedRun[]>();
    for (const extent of extentsAround(partition.runs, movedRuns)) {
      const { segmentNumber, firstIndex, offset } = extent;
      const runs = await runsOf(segmentNumber, { partitionId, firstIndex, offset });
      replacements.set(extent, partsOf(extent, runs));
    }
    if (replacements.size > 0)
      partition.runs = partition.runs.flatMap((run) => replacements.get(run) ?? run);
  }
}

function extentsAround(runs: readonly MergedRun[], copies: readonly SummaryRun[]): Set<MergedRun> {
  const found = new Set<MergedRun>();
  for (const { firstIndex } of copies) {
    const run = lastBefore(runs, firstIndex + 1);
    if (run !== undefined && isExtent(run) && firstIndex < endOf(run)) found.add(run);
  }
  return found;
}

/** The runs of an extent, without the entries that were cut from its end. */
function partsOf(extent: MergedRun, runs: readonly SummaryRun[]): MergedRun[] {
  const endIndex = endOf(extent);
  return runs
    .filter(({ firstIndex }) => firstIndex < endIndex)
    .map((run) => {
      const entryCount = Math.min(run.entryCount, endIndex - run.firstIndex);
      return mergedRun({ ...run, entryCount }, extent.segmentNumber);
    });
}

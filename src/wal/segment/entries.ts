// Reads entries from an open segment store: finds their runs (contiguous entries of one term,
// stored as one record) in the index or through an extent (`extents.ts`), fetches neighbouring runs
// with one read, and checks every run.

import { must } from '../../base/assert.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId, ReadRange } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import type { CollectedEntries } from '../engine/collected-entries.ts';
import { collectRun } from '../engine/collected-entries.ts';
import { corrupt, decodeOrThrowCorrupt, missingEntryError } from '../engine/damage.ts';
import { positionsOf } from '../engine/run-index.ts';
import { partitionToRead } from '../engine/stored-partition.ts';
import { isExtent, runsOfExtent } from './extents.ts';
import { segmentName } from './names.ts';
import type { PlacedRun, PlacedRuns } from './places.ts';
import { endRead, readFrom, type Segment, type SegmentStore, segmentAt } from './store.ts';

/** Runs of a partition with at most so many bytes between them are read together. */
const gapBytesMax = 4_096;
const groupBytesMax = 1_048_576;
/** Maximum number of runs that are read at a time. */
const runsMax = 64;

/** Reads from the run that contains `fromIndex` on. */
export async function readEntries(store: SegmentStore, range: ReadRange): Promise<Entry[]> {
  const { partitionId, endIndex, bytesMax } = range;
  const { runs } = partitionToRead(store.partitions, range);
  const found: CollectedEntries = { entries: [], bytes: 0 };
  let fromIndex = range.fromIndex;
  while (found.bytes <= bytesMax) {
    const need = { partitionId, fromIndex, endIndex, bytesMax: bytesMax - found.bytes };
    const wanted = runsFrom(store, runs, need);
    // The rest was compacted or dropped while the first entries were read.
    if (wanted.length === 0 && found.entries.length > 0) break;
    if (wanted.length === 0) throw missingEntryError(partitionId, fromIndex);
    const read = await (wanted.some(isExtent)
      ? readExtents(store, wanted, need)
      : readGroups(store, groupNeighbours(wanted)));
    for (const { run, bytes } of read.flat()) {
      const runEndIndex = Math.min(run.endIndex, endIndex);
      const entries = decodedEntries(partitionId, run, bytes);
      if (collectRun(found, entries, range, runEndIndex)) return found.entries;
      fromIndex = range.fromIndex + found.entries.length;
      if (fromIndex < runEndIndex) throw missingEntryError(partitionId, fromIndex);
    }
  }
  return found.entries;
}

/** A run, and the index at which the next one begins. */
interface WantedRun extends Omit<PlacedRun, 'segmentNumber'> {
  readonly segment: Segment;
  readonly endIndex: LogIndex;
}

/** The runs that one read has fetched. */
type ReadGroup = readonly { readonly run: WantedRun; readonly bytes: Uint8Array }[];

/**
 * The next runs to read, about as many as needed. Their locations are copied, because the index may
 * change meanwhile.
 */
function runsFrom(store: SegmentStore, runs: PlacedRuns, need: ReadRange): WantedRun[] {
  const { firstIndex, segmentNumber, offset, byteLength } = runs.columns;
  const { from, end } = positionsOf(runs, need);
  const wanted: WantedRun[] = [];
  let bytes = 0;
  for (let at = from; at < end && bytes <= need.bytesMax && wanted.length < runsMax; at++) {
    const run = {
      firstIndex: firstIndex[at] as number,
      segment: segmentAt(store, segmentNumber[at] as number),
      offset: offset[at] as number,
      byteLength: byteLength[at] as number,
      endIndex: firstIndex[at + 1] ?? need.endIndex,
    };
    wanted.push(run);
    // The range may begin anywhere in the first extent.
    if (at > from || !isExtent(run)) bytes += run.byteLength;
  }
  return wanted;
}

function readGroups(store: SegmentStore, groups: readonly WantedRun[][]): Promise<ReadGroup[]> {
  return Promise.all(groups.map((group) => readGroup(store, group)));
}

/** Reads the needed runs if some are extents. The segments stay until both steps have ended. */
async function readExtents(
  store: SegmentStore,
  wanted: readonly WantedRun[],
  need: ReadRange,
): Promise<ReadGroup[]> {
  for (const { segment } of wanted) segment.readerCount += 1;
  try {
    const parts = await Promise.all(wanted.map((each) => partsOf(store, need.partitionId, each)));
    const runs: WantedRun[] = [];
    let bytes = 0;
    for (const run of parts.flat()) {
      if (run.firstIndex >= need.endIndex || bytes > need.bytesMax) break;
      if (run.endIndex <= need.fromIndex) continue;
      runs.push(run);
      bytes += run.byteLength;
    }
    if (runs.length === 0) throw missingEntryError(need.partitionId, need.fromIndex);
    const groups = groupNeighbours(runs);
    const read: ReadGroup[] = [];
    // An extent may have hundreds of runs, and a sync would wait behind all their reads.
    for (let at = 0; at < groups.length; at += runsMax)
      read.push(...(await readGroups(store, groups.slice(at, at + runsMax))));
    return read;
  } finally {
    for (const { segment } of wanted) endRead(segment);
  }
}

/** The runs of an extent that were not replaced; or the run itself. */
async function partsOf(
  store: SegmentStore,
  partitionId: PartitionId,
  wanted: WantedRun,
): Promise<WantedRun[]> {
  if (!isExtent(wanted)) return [wanted];
  const { segment } = wanted;
  const all = await runsOfExtent(segment, { ...wanted, partitionId }, (range) =>
    readFrom(store, segment, range),
  );
  const runs = all.filter(({ firstIndex }) => firstIndex < wanted.endIndex);
  return runs.map(({ firstIndex, offset, byteLength }, at) => {
    const endIndex = runs[at + 1]?.firstIndex ?? wanted.endIndex;
    return { firstIndex, segment, offset, byteLength, endIndex };
  });
}

/** Groups runs that are close to each other in a file. */
function groupNeighbours(wanted: readonly WantedRun[]): WantedRun[][] {
  const groups: WantedRun[][] = [];
  for (const run of wanted) {
    const group = groups.at(-1);
    const first = group?.[0];
    const last = group?.at(-1);
    const isNear =
      first !== undefined &&
      last !== undefined &&
      last.segment === run.segment &&
      run.offset >= last.offset + last.byteLength &&
      run.offset <= last.offset + last.byteLength + gapBytesMax &&
      run.offset + run.byteLength <= first.offset + groupBytesMax;
    if (isNear) group?.push(run);
    else groups.push([run]);
  }
  return groups;
}

async function readGroup(store: SegmentStore, group: readonly WantedRun[]): Promise<ReadGroup> {
  const first = must(group[0], 'a piece has a run');
  const last = must(group.at(-1), 'a piece has a run');
  const byteLength = last.offset + last.byteLength - first.offset;
  const bytes = await readFrom(store, first.segment, { position: first.offset, byteLength });
  return group.map((run) => {
    const from = run.offset - first.offset;
    return { run, bytes: bytes.subarray(from, from + run.byteLength) };
  });
}

function decodedEntries(partitionId: number, run: WantedRun, bytes: Uint8Array): Entry[] {
  const { firstIndex: index, segment, offset } = run;
  const where = { partitionId, index, record: 'run', file: segmentName(segment.number), offset };
  const entries = decodeOrThrowCorrupt(where, () => decodeRun(bytes));
  if (entries[0]?.index !== index) throw corrupt(`run of index ${entries[0]?.index}`, where);
  return entries;
}

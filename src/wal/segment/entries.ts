// Reads entries from an open segment store: finds their runs (contiguous entries of one term,
// stored as one record) in the index, fetches neighbouring runs with one read, and checks every
// run.

import { must } from '../../base/assert.ts';
import { decodeRun } from '../../ports/run.ts';
import type { ReadRange } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import type { CollectedEntries } from '../engine/collected-entries.ts';
import { collectRun } from '../engine/collected-entries.ts';
import { corrupt, decodeOrThrowCorrupt, missingEntryError } from '../engine/damage.ts';
import { positionsOf } from '../engine/run-index.ts';
import { partitionToRead } from '../engine/stored-partition.ts';
import { segmentName } from './names.ts';
import type { PlacedRun, PlacedRuns } from './places.ts';
import { readFrom, type SegmentStore } from './store.ts';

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
    const wanted = runsFrom(runs, { fromIndex, endIndex, bytesMax: bytesMax - found.bytes });
    if (wanted.length === 0) throw missingEntryError(partitionId, fromIndex);
    const read = await Promise.all(groupNeighbours(wanted).map((group) => readGroup(store, group)));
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
interface WantedRun extends PlacedRun {
  readonly endIndex: LogIndex;
}

/**
 * The next runs to read, about as many as needed. Their locations are copied, because the index may
 * change meanwhile.
 */
function runsFrom(
  runs: PlacedRuns,
  need: { readonly fromIndex: LogIndex; readonly endIndex: LogIndex; readonly bytesMax: number },
): WantedRun[] {
  const { firstIndex, segmentNumber, offset, byteLength } = runs.columns;
  const { from, end } = positionsOf(runs, need);
  const wanted: WantedRun[] = [];
  let bytes = 0;
  for (let at = from; at < end && bytes <= need.bytesMax && wanted.length < runsMax; at++) {
    const run = {
      firstIndex: firstIndex[at] as number,
      segmentNumber: segmentNumber[at] as number,
      offset: offset[at] as number,
      byteLength: byteLength[at] as number,
      endIndex: firstIndex[at + 1] ?? need.endIndex,
    };
    wanted.push(run);
    bytes += run.byteLength;
  }
  return wanted;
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
      last.segmentNumber === run.segmentNumber &&
      run.offset >= last.offset + last.byteLength &&
      run.offset <= last.offset + last.byteLength + gapBytesMax &&
      run.offset + run.byteLength <= first.offset + groupBytesMax;
    if (isNear) group?.push(run);
    else groups.push([run]);
  }
  return groups;
}

async function readGroup(
  store: SegmentStore,
  group: readonly WantedRun[],
): Promise<{ readonly run: WantedRun; readonly bytes: Uint8Array }[]> {
  const first = must(group[0], 'a piece has a run');
  const last = must(group.at(-1), 'a piece has a run');
  const byteLength = last.offset + last.byteLength - first.offset;
  const bytes = await readFrom(store, first.segmentNumber, { position: first.offset, byteLength });
  return group.map((run) => {
    const from = run.offset - first.offset;
    return { run, bytes: bytes.subarray(from, from + run.byteLength) };
  });
}

function decodedEntries(partitionId: number, run: WantedRun, bytes: Uint8Array): Entry[] {
  const { firstIndex: index, segmentNumber, offset } = run;
  const where = { partitionId, index, record: 'run', file: segmentName(segmentNumber), offset };
  const entries = decodeOrThrowCorrupt(where, () => decodeRun(bytes));
  if (entries[0]?.index !== index) throw corrupt(`run of index ${entries[0]?.index}`, where);
  return entries;
}

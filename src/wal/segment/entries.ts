// Reads entries from an open segment store: finds their runs in the index, reads neighbours in one piece, and checks
// every run.

import { must } from '../../base/assert.ts';
import { decodeRun } from '../../ports/run.ts';
import type { ReadRange } from '../../ports/wal.ts';
import { type Entry, type LogIndex, payloadBytes } from '../../raft/types.ts';
import { corrupt, decoded, missing } from '../engine/damage.ts';
import { positionsOf } from '../engine/run-index.ts';
import { checkReadRange } from '../engine/stored-partition.ts';
import { type PlacedRun, type PlacedRuns, segmentName } from './open.ts';
import { readFrom, type SegmentStore } from './store.ts';

/** Runs of a partition with at most so many bytes between them are read together. */
const gapBytesMax = 4_096;
const pieceBytesMax = 1_048_576;
/** Maximum number of runs that are read at a time. */
const runsMax = 64;

/** Reads from the run that contains `fromIndex` on. */
export async function readEntries(store: SegmentStore, range: ReadRange): Promise<Entry[]> {
  const { partitionId, endIndex, bytesMax } = range;
  const partition = store.partitions.get(partitionId);
  checkReadRange(partition?.stored, range);
  const { runs } = must(partition, 'a checked range is of a stored partition');
  const entries: Entry[] = [];
  let bytes = 0;
  let nextIndex = range.fromIndex;
  // The first entry is taken even if it exceeds the limit.
  while (nextIndex < endIndex && bytes <= bytesMax) {
    const wanted = runsFrom(runs, { fromIndex: nextIndex, endIndex, bytesMax: bytesMax - bytes });
    if (wanted.length === 0) throw missing(partitionId, nextIndex);
    const read = await Promise.all(piecesOf(wanted).map((piece) => readPiece(store, piece)));
    for (const { run, bytes: runBytes } of read.flat()) {
      for (const entry of decodedEntries(partitionId, run, runBytes)) {
        if (entry.index < nextIndex) continue;
        if (entry.index === endIndex) return entries;
        // The next run has replaced the entries from its first index on.
        if (entry.index >= run.endIndex) break;
        if (entry.index > nextIndex) throw missing(partitionId, nextIndex);
        bytes += payloadBytes(entry);
        if (bytes > bytesMax && entries.length > 0) return entries;
        entries.push(entry);
        nextIndex += 1;
      }
      if (nextIndex < Math.min(run.endIndex, endIndex)) throw missing(partitionId, nextIndex);
    }
  }
  return entries;
}

/** A run, and the index at which the next one begins. */
interface WantedRun extends PlacedRun {
  readonly endIndex: LogIndex;
}

/** The next runs to read, about as many as needed. They are copied, because the index may change meanwhile. */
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
function piecesOf(wanted: readonly WantedRun[]): WantedRun[][] {
  const pieces: WantedRun[][] = [];
  for (const run of wanted) {
    const piece = pieces.at(-1);
    const first = piece?.[0];
    const last = piece?.at(-1);
    const isNear =
      first !== undefined &&
      last !== undefined &&
      last.segmentNumber === run.segmentNumber &&
      run.offset >= last.offset + last.byteLength &&
      run.offset <= last.offset + last.byteLength + gapBytesMax &&
      run.offset + run.byteLength <= first.offset + pieceBytesMax;
    if (isNear) piece?.push(run);
    else pieces.push([run]);
  }
  return pieces;
}

async function readPiece(
  store: SegmentStore,
  piece: readonly WantedRun[],
): Promise<{ readonly run: WantedRun; readonly bytes: Uint8Array }[]> {
  const first = must(piece[0], 'a piece has a run');
  const last = must(piece.at(-1), 'a piece has a run');
  const byteLength = last.offset + last.byteLength - first.offset;
  const bytes = await readFrom(store, first.segmentNumber, { position: first.offset, byteLength });
  return piece.map((run) => {
    const from = run.offset - first.offset;
    return { run, bytes: bytes.subarray(from, from + run.byteLength) };
  });
}

function decodedEntries(partitionId: number, run: WantedRun, bytes: Uint8Array): Entry[] {
  const { firstIndex: index, segmentNumber, offset } = run;
  const where = { partitionId, index, record: 'run', file: segmentName(segmentNumber), offset };
  const entries = decoded(where, () => decodeRun(bytes));
  if (entries[0]?.index !== index) throw corrupt(`run of index ${entries[0]?.index}`, where);
  return entries;
}

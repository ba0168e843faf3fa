// Reads runs from an open RocksDB store. Every run is checked, and must follow the previous one.

import { decodeRun } from '../../ports/run.ts';
import type { PartitionId, ReadRange } from '../../ports/wal.ts';
import { type Entry, type LogIndex, payloadBytes } from '../../raft/types.ts';
import { decoded, missing } from '../engine/damage.ts';
import { type RunIndex, runOf } from '../engine/run-index.ts';
import { runKey } from './keys.ts';
import type { RocksDbHandle } from './library.ts';

const readChunkBytesMin = 4_096;
const readChunkBytesMax = 262_144;

/** Reads from the run that contains `fromIndex` on. Accepts only contiguous entries. */
export async function readEntries(
  handle: RocksDbHandle,
  runs: RunIndex,
  range: ReadRange,
): Promise<Entry[]> {
  const { partitionId, fromIndex, endIndex, bytesMax } = range;
  const run = runOf(runs, fromIndex);
  if (run === undefined) throw missing(partitionId, fromIndex);
  const scan = handle.scan({
    from: runKey(partitionId, run.firstIndex),
    end: runKey(partitionId, endIndex),
    chunkBytes: Math.min(Math.max(bytesMax, readChunkBytesMin), readChunkBytesMax),
  });
  try {
    const found: Found = { entries: [], bytes: 0 };
    for (let rows = await scan.next(); rows.length > 0; rows = await scan.next()) {
      if (rows.some(({ value }) => collect(found, value, range))) return found.entries;
    }
    throw missing(partitionId, fromIndex + found.entries.length);
  } finally {
    await scan.close();
  }
}

/** The same from runs in memory. */
export function entriesIn(runs: readonly Uint8Array[], range: ReadRange): Entry[] {
  const found: Found = { entries: [], bytes: 0 };
  if (runs.some((run) => collect(found, run, range))) return found.entries;
  throw missing(range.partitionId, range.fromIndex + found.entries.length);
}

interface Found {
  readonly entries: Entry[];
  bytes: number;
}

/** Adds the entries of the next run. @returns whether the read is complete */
function collect(found: Found, run: Uint8Array, range: ReadRange): boolean {
  const { partitionId, fromIndex, endIndex, bytesMax } = range;
  const { entries } = found;
  let nextIndex = fromIndex + entries.length;
  for (const entry of decodedRun(run, { partitionId, index: nextIndex })) {
    if (entry.index < nextIndex) continue;
    if (entry.index > nextIndex) throw missing(partitionId, nextIndex);
    found.bytes += payloadBytes(entry);
    if (found.bytes > bytesMax && entries.length > 0) return true;
    entries.push(entry);
    nextIndex += 1;
    if (nextIndex === endIndex) return true;
  }
  return false;
}

/** The value under `key`. */
export async function readValue(
  handle: RocksDbHandle,
  key: Uint8Array,
): Promise<Uint8Array | undefined> {
  const end = new Uint8Array(key.byteLength + 1);
  end.set(key);
  const scan = handle.scan({ from: key, end, chunkBytes: readChunkBytesMax });
  try {
    const [row] = await scan.next();
    return row?.value;
  } finally {
    await scan.close();
  }
}

/** @throws WAL_CORRUPT */
export function decodedRun(
  bytes: Uint8Array,
  { partitionId, index }: { readonly partitionId: PartitionId; readonly index: LogIndex },
): Entry[] {
  return decoded({ partitionId, index, record: 'run' }, () => decodeRun(bytes));
}

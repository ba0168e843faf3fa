// Reads runs (contiguous entries of one term, stored as one value) from an open RocksDB store.
// Every run is checked, and must follow the previous one.

import { decodeRun } from '../../ports/run.ts';
import type { PartitionId, ReadRange } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import type { CollectedEntries } from '../engine/collected-entries.ts';
import { collectRun } from '../engine/collected-entries.ts';
import { decodeOrThrowCorrupt, missingEntryError } from '../engine/damage.ts';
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
  if (run === undefined) throw missingEntryError(partitionId, fromIndex);
  const scan = handle.scan({
    from: runKey(partitionId, run.firstIndex),
    end: runKey(partitionId, endIndex),
    chunkBytes: Math.min(Math.max(bytesMax, readChunkBytesMin), readChunkBytesMax),
  });
  try {
    const found: CollectedEntries = { entries: [], bytes: 0 };
    for (let rows = await scan.next(); rows.length > 0; rows = await scan.next()) {
      if (rows.some(({ value }) => collect(found, value, range))) return found.entries;
    }
    throw missingEntryError(partitionId, fromIndex + found.entries.length);
  } finally {
    await scan.close();
  }
}

/** Like `readEntries`, but from runs in memory. */
export function entriesIn(runs: readonly Uint8Array[], range: ReadRange): Entry[] {
  const found: CollectedEntries = { entries: [], bytes: 0 };
  if (runs.some((run) => collect(found, run, range))) return found.entries;
  throw missingEntryError(range.partitionId, range.fromIndex + found.entries.length);
}

function collect(found: CollectedEntries, run: Uint8Array, range: ReadRange): boolean {
  const index = range.fromIndex + found.entries.length;
  return collectRun(found, decodedRun(run, { partitionId: range.partitionId, index }), range);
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
  return decodeOrThrowCorrupt({ partitionId, index, record: 'run' }, () => decodeRun(bytes));
}

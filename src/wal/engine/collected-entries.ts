// Collects the result of a read from the runs (contiguous entries of one term, stored as one
// record) that a storage engine has fetched. The entries must be contiguous, and their payloads
// stay within the limit of the read. The first entry is taken even if it exceeds that limit.

import type { ReadRange } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import { payloadBytes } from '../../raft/types.ts';
import { missingEntryError } from './damage.ts';

export interface CollectedEntries {
  readonly entries: Entry[];
  /** Size of their payloads. */
  bytes: number;
}

/**
 * Adds the entries of the next run.
 *
 * @param runEndIndex the entries of this run from that index on were replaced by a later run
 * @returns whether the read is complete
 * @throws WAL_CORRUPT the run begins after the next entry
 */
export function collectRun(
  found: CollectedEntries,
  run: readonly Entry[],
  { partitionId, fromIndex, endIndex, bytesMax }: ReadRange,
  runEndIndex: LogIndex = endIndex,
): boolean {
  const { entries } = found;
  let nextIndex = fromIndex + entries.length;
  for (const entry of run) {
    if (entry.index < nextIndex) continue;
    if (entry.index >= runEndIndex) break;
    if (entry.index > nextIndex) throw missingEntryError(partitionId, nextIndex);
    found.bytes += payloadBytes(entry);
    if (found.bytes > bytesMax && entries.length > 0) return true;
    entries.push(entry);
    nextIndex += 1;
  }
  return nextIndex === endIndex;
}

// Records the events and refusals of a partition, and keeps the journal within its bound.

import type { LogIndex } from '../../raft/types.ts';
import type { JournalRecord, ServiceStore } from './store.ts';

const keptBytesMax = 1_048_576;

/** What a record counts towards the bound. */
export function recordBytes({ key, name, data }: JournalRecord): number {
  return 64 + key.length + name.length + data.length;
}

/** Appends a record of the entry at `_index`. */
export function addRecord(
  store: ServiceStore,
  _index: LogIndex,
  { key, kind, name, data }: Omit<JournalRecord, 'position' | 'timeMs'>,
): void {
  const { header, journal } = store;
  header.lastPosition += 1;
  journal.append({ position: header.lastPosition, key, timeMs: header.timeMs, kind, name, data });
  if (journal.byteCount <= keptBytesMax) return;
  let excess = journal.byteCount - 0.875 * keptBytesMax;
  let through = 0;
  for (const record of journal.after(0)) {
    through = record.position;
    excess -= recordBytes(record);
    if (excess <= 0) break;
  }
  journal.dropThrough(through);
}

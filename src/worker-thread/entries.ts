// A batch of committed entries as one flat list, which is sent to the other thread without the
// names of the fields.

import { plainConstructor, type Unfinished } from '../base/plain-object.ts';
import type { CommittedEntry } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';

export type FlatEntries = readonly unknown[];

const fieldCount = 6;

export function flatEntries(entries: readonly CommittedEntry[]): FlatEntries {
  const flat: unknown[] = [];
  for (const { index, term, timestamp, type, data, restored } of entries)
    flat.push(index, term, timestamp, type, data, restored);
  return flat;
}

export function entriesOf(partitionId: PartitionId, flat: FlatEntries): CommittedEntry[] {
  const entries: CommittedEntry[] = [];
  for (let at = 0; at < flat.length; at += fieldCount)
    entries.push(new PlainEntry(partitionId, flat, at));
  return entries;
}

const PlainEntry = plainConstructor(function (
  this: Unfinished<CommittedEntry>,
  partitionId: PartitionId,
  flat: FlatEntries,
  at: number,
) {
  this.partitionId = partitionId;
  this.index = flat[at] as number;
  this.term = flat[at + 1] as number;
  this.timestamp = flat[at + 2] as number;
  this.type = flat[at + 3] as string;
  this.data = flat[at + 4] as Uint8Array;
  this.restored = flat[at + 5] as boolean;
});

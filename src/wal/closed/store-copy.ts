// Fills a new log store with the content of another one, which a `StoreReader` gives as a stream of
// items. For each partition, its records come first: the hard state, the compaction mark (the last
// removed index) and the base (the index, term, members and state from which the log is replayed).
// Its entries follow, in runs (contiguous entries of one term).
//
// The copy works partition by partition, so that memory does not grow with the log. The base may
// lie above the mark, and the entries in between must be copied too. So if old entries were
// removed, the new log is first reset to begin at the mark, then gets its entries, and only then
// its real base. The metadata of the node is written last.

import { KommanderError } from '../../base/errors.ts';
import {
  type LogBase,
  type PartitionId,
  type PartitionWrite,
  partitionWrite,
  type Wal,
} from '../../ports/wal.ts';
import { type Entry, emptyConfState, type HardState, payloadBytesOf } from '../../raft/types.ts';
import type { CompactionMark } from '../engine/record.ts';
import { partitionIn } from '../engine/stored-partition.ts';
import type { StoreItem } from './store-reader.ts';

/** Maximum size of the payloads in one batch. */
const batchBytesMax = 1_048_576;

/** Records of a partition whose entries are not all written yet. */
interface PendingPartition {
  readonly partitionId: PartitionId;
  hardState: HardState | undefined;
  base: LogBase | undefined;
  mark: CompactionMark | undefined;
  /** `begin` has set the start of the partition's log. */
  isBegun: boolean;
}

interface Copy {
  readonly wal: Wal;
  readonly pending: Map<PartitionId, PendingPartition>;
  readonly metadata: Map<string, Uint8Array>;
  /** Entries of the current partition. */
  entries: Entry[];
  entryBytes: number;
  partition: PendingPartition | undefined;
}

/**
 * Writes all `items` to `wal`, which is open and empty. They are durable when this resolves.
 *
 * @throws WAL_CORRUPT the source is damaged; copying it would hide the damage
 */
export async function copyStore(items: AsyncIterable<StoreItem>, wal: Wal): Promise<void> {
  const copy: Copy = {
    wal,
    pending: new Map(),
    metadata: new Map(),
    entries: [],
    entryBytes: 0,
    partition: undefined,
  };
  for await (const item of items) {
    if (item.kind === 'damage') throw damaged(item.damage.what);
    if (item.kind === 'metadata') copy.metadata.set(item.name, item.value.slice());
    else if (item.kind === 'run') await takeRun(copy, item.partitionId, item.entries);
    else {
      const partition = partitionIn(copy.pending, item.partitionId, newPending);
      if (item.kind === 'hardState') partition.hardState = item.hardState;
      else if (item.kind === 'base') partition.base = item.base;
      else partition.mark = item.mark;
    }
  }
  await endPartition(copy);
  for (const partition of copy.pending.values()) {
    copy.partition = partition;
    await endPartition(copy);
  }
  await wal.write({ writes: [], meta: copy.metadata, sync: true });
}

function damaged(what: string): KommanderError {
  return new KommanderError(`the log store is damaged (${what}): repair it first`, {
    code: 'WAL_CORRUPT',
  });
}

function newPending(partitionId: PartitionId): PendingPartition {
  return { partitionId, hardState: undefined, base: undefined, mark: undefined, isBegun: false };
}

async function takeRun(
  copy: Copy,
  partitionId: PartitionId,
  entries: readonly Entry[],
): Promise<void> {
  if (copy.partition?.partitionId !== partitionId) {
    await endPartition(copy);
    copy.partition = partitionIn(copy.pending, partitionId, newPending);
    await begin(copy, copy.partition);
  }
  const compactedIndex = copy.partition.mark?.index ?? 0;
  for (const entry of entries) if (entry.index > compactedIndex) copy.entries.push(entry);
  copy.entryBytes += payloadBytesOf(entries);
  if (copy.entryBytes >= batchBytesMax) await flush(copy);
}

/** If the source log was compacted, resets the new log to start at the compaction mark. */
async function begin(copy: Copy, partition: PendingPartition): Promise<void> {
  partition.isBegun = true;
  const { mark, base } = partition;
  if (mark === undefined) return;
  const confState = base?.confState ?? emptyConfState;
  await writePart(copy, partition.partitionId, {
    base: { ...mark, confState, data: undefined },
    resetLog: true,
  });
}

async function flush(copy: Copy): Promise<void> {
  const { partition, entries } = copy;
  copy.entries = [];
  copy.entryBytes = 0;
  if (partition === undefined || entries.length === 0) return;
  await writePart(copy, partition.partitionId, { entries });
}

async function endPartition(copy: Copy): Promise<void> {
  await flush(copy);
  const { partition } = copy;
  copy.partition = undefined;
  if (partition === undefined) return;
  if (!partition.isBegun) await begin(copy, partition);
  const { partitionId, hardState, base } = partition;
  await writePart(copy, partitionId, { hardState, base });
  copy.pending.delete(partitionId);
}

function writePart(
  copy: Copy,
  partitionId: PartitionId,
  part: Partial<PartitionWrite>,
): Promise<void> {
  const writes = [partitionWrite(partitionId, part)];
  return copy.wal.write({ writes, meta: new Map(), sync: false });
}

// The log store in the memory of the process, for tests, the simulator and caches. Its content
// survives `close` and is there when the same object is opened again, as if it were on a disk. It
// does not survive the process.

import { assert } from '../base/assert.ts';
import { KommanderError } from '../base/errors.ts';
import { knownOptions } from '../ports/known-options.ts';
import {
  noWalStats,
  type PartitionId,
  type PartitionWrite,
  type ReadRange,
  type StoredPartition,
  statsAfter,
  type Wal,
  type WalBatch,
  type WalContents,
} from '../ports/wal.ts';
import { type Entry, payloadBytes } from '../raft/types.ts';
import { contentBytes } from './engine/reserve.ts';
import {
  afterBatch,
  afterWrite,
  dropsLog,
  emptyPartition,
  isEmptyWrite,
  partitionIn,
  partitionToRead,
} from './engine/stored-partition.ts';
import { memoryFiles } from './files/memory-files.ts';
import { fileSnapshots } from './snapshots/snapshot-files.ts';

interface MemoryPartition {
  stored: StoredPartition;
  /** Entries `stored.compactedIndex + 1 … stored.lastIndex`. */
  entries: Entry[];
}

/**
 * Creates a store; `open` opens it. It is not durable. A second `open` without `close` is
 * WAL_LOCKED.
 */
export function memoryWal(): Wal;
export function memoryWal(options?: unknown): Wal {
  knownOptions('memoryWal', options, []);
  const partitions = new Map<PartitionId, MemoryPartition>();
  const meta = new Map<string, Uint8Array>();
  let stats = noWalStats;
  let isOpen = false;

  function checkOpen(): void {
    if (isOpen) return;
    throw new KommanderError('the log store is not open', { code: 'NODE_CLOSED' });
  }

  async function open(): Promise<WalContents> {
    if (isOpen) throw new KommanderError('the log store is already open', { code: 'WAL_LOCKED' });
    isOpen = true;
    stats = noWalStats;
    return {
      partitions: [...partitions.values()]
        .map(({ stored }) => stored)
        .sort((a, b) => a.partitionId - b.partitionId),
      meta: new Map(meta),
    };
  }

  async function write(batch: WalBatch): Promise<void> {
    checkOpen();
    afterBatch((id) => partitions.get(id)?.stored, batch);
    for (const part of batch.writes) applyWrite(partitions, part);
    for (const [key, value] of batch.meta) {
      if (value === undefined) meta.delete(key);
      else meta.set(key, value.slice());
    }
    stats = statsAfter(stats, batch, contentBytes(batch));
  }

  async function read(range: ReadRange): Promise<readonly Entry[]> {
    checkOpen();
    const { stored, entries } = partitionToRead(partitions, range);
    const from = range.fromIndex - stored.compactedIndex - 1;
    const end = range.endIndex - stored.compactedIndex - 1;
    return entries.slice(from, endWithin(entries, { from, end, bytesMax: range.bytesMax }));
  }

  return {
    durable: false,
    snapshots: fileSnapshots(memoryFiles()),
    open,
    write,
    read,
    stats: () => stats,
    async close() {
      isOpen = false;
    },
  };
}

function applyWrite(partitions: Map<PartitionId, MemoryPartition>, write: PartitionWrite): void {
  if (isEmptyWrite(write)) return;
  const partition = partitionIn(partitions, write.partitionId, (id) => ({
    stored: emptyPartition(id),
    entries: [],
  }));
  const before = partition.stored;
  const after = afterWrite(before, write);
  if (dropsLog(before, write)) partition.entries = [];
  const logStart = dropsLog(before, write) ? after.base.index : before.compactedIndex;
  const [first] = write.entries;
  if (first !== undefined) {
    partition.entries.length = first.index - logStart - 1;
    for (const entry of write.entries) partition.entries.push(entry);
  }
  const removedCount = after.compactedIndex - logStart;
  if (removedCount > 0) partition.entries.splice(0, removedCount);
  partition.stored = after;
  assert(
    partition.entries.length === after.lastIndex - after.compactedIndex,
    'the entries reach from the compaction mark to the last index',
  );
}

/**
 * End of the longest part of `entries[from, end)` whose payloads fit into `bytesMax`. It has at
 * least one entry.
 */
function endWithin(
  entries: readonly Entry[],
  range: { readonly from: number; readonly end: number; readonly bytesMax: number },
): number {
  let bytes = 0;
  for (let i = range.from; i < range.end; i++) {
    bytes += payloadBytes(entries[i] as Entry);
    if (bytes > range.bytesMax && i > range.from) return i;
  }
  return range.end;
}

// Entries and batches for the tests of the RocksDB engine.

import type { PartitionWrite, WalBatch } from '../../src/ports/wal.ts';
import type { Entry } from '../../src/raft/types.ts';
import { EntryKind } from '../../src/raft/types.ts';
import { laidOut, numbered } from '../../src/testing/contracts/wal/model.ts';

export function entriesFrom(index: number, term: number, count: number): Entry[] {
  const payloads = Array.from({ length: count }, (_, i) => ({
    kind: EntryKind.normal,
    bytes: Uint8Array.from(Buffer.from(`entry ${index + i};`)),
  }));
  return numbered(laidOut(payloads), { index, term });
}

export function batchOf(write: Partial<PartitionWrite>, sync = false): WalBatch {
  const part: PartitionWrite = {
    partitionId: 1,
    hardState: undefined,
    base: undefined,
    resetLog: false,
    entries: [],
    compactThroughIndex: undefined,
    ...write,
  };
  return { writes: [part], meta: new Map(), sync };
}

// The memory that a node uses for applied entries, independent of the number of partitions.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RaftLog } from '../../../raft/log.ts';
import { type Entry, EntryKind, Role } from '../../../raft/types.ts';
import type { Partition } from '../state/partition.ts';
import { trimCache } from './tail-cache.ts';

/** Entries that stay in memory of a log whose `count` entries of `bytes` are all applied. */
function keptOf(
  partitions: number,
  { count, bytes }: { count: number; bytes: number },
  matchIndex = 0,
): RaftLog {
  const payload = new Uint8Array(bytes);
  const tail = Array.from({ length: count }, (_, at): Entry => {
    return { index: at + 1, term: 1, kind: EntryKind.normal, bytes: payload, start: 0, end: bytes };
  });
  const log = { tail, tailFirstIndex: 1, tailBytes: count * bytes };
  const raft = {
    log: { ...log, appliedIndex: count, stableIndex: count },
    role: Role.leader,
    progress: new Map([[2, { matchIndex }]]),
  };
  trimCache({ raft } as unknown as Partition, partitions + 1);
  return raft.log as unknown as RaftLog;
}

test('the applied entries in memory are limited over all partitions of a node', () => {
  const few = keptOf(1, { count: 6_000, bytes: 16 });
  assert.equal(few.tail.length, 4_096);
  for (const partitions of [1_000, 10_000, 65_535]) {
    const small = keptOf(partitions, { count: 6_000, bytes: 16 });
    assert.ok(small.tail.length * partitions <= 10_000_000, `${small.tail.length} entries of each`);
    const large = keptOf(partitions, { count: 3_000, bytes: 1_024 });
    assert.ok(large.tailBytes * partitions <= 1_100_000_000, `${large.tailBytes} bytes of each`);
  }
});

test('a leader keeps the entries that a follower lacks, and only 16 otherwise', () => {
  assert.equal(keptOf(1, { count: 1_000, bytes: 16 }, 700).tail.length, 300);
  assert.equal(keptOf(1, { count: 1_000, bytes: 16 }, 1_000).tail.length, 16);
});

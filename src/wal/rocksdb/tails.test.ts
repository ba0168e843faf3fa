// A store with many partitions answers the first reads from what `open` has read, within limits and
// never with old entries.

import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { partitionWrite } from '../../node/replica/storage/queue.ts';
import type { PartitionWrite } from '../../ports/wal.ts';
import { type Entry, EntryKind, emptyConfState } from '../../raft/types.ts';
import { laidOut, numbered } from '../../testing/contracts/wal/model.ts';
import { rocksdbWal } from '../rocksdb.ts';
import { importRocksDb, type RocksDbLibrary } from './library.ts';
import { tailLimits } from './tails.ts';

const { partitionsMin, tailBytesMax, totalBytesMax } = tailLimits;
const base = { index: 1, term: 1, confState: emptyConfState, data: undefined };

function runOf(index: number, term: number, byteLength = 1): Entry[] {
  const bytes = new Uint8Array(byteLength);
  return numbered(laidOut([{ kind: EntryKind.normal, bytes }]), { index, term });
}

/**
 * Each partition has entries of the terms 1 … 4, and its base at the first. `bytesOf` is the size
 * of the third.
 */
async function reopened(t: TestContext, count: number, bytesOf = (_id: number): number => 1) {
  const path = await mkdtemp(join(tmpdir(), 'kommander-tails-'));
  let scanCount = 0;
  const library: RocksDbLibrary = {
    async open() {
      const handle = await (await importRocksDb()).open(path);
      return {
        ...handle,
        scan(range) {
          scanCount += 1;
          return handle.scan(range);
        },
      };
    },
  };
  const wal = rocksdbWal({ path, library });
  t.after(() => wal.close().then(() => rm(path, { recursive: true })));
  const write = (writes: PartitionWrite[]) => wal.write({ writes, meta: new Map(), sync: false });
  const logOf = (id: number) =>
    [1, 2, 3, 4].flatMap((at) => runOf(at, at, at === 3 ? bytesOf(id) : 1));
  await wal.open();
  await write(Array.from({ length: count }, (_, id) => partitionWrite(id, { entries: logOf(id) })));
  await write(Array.from({ length: count }, (_, id) => partitionWrite(id, { base })));
  await wal.close();
  await wal.open();
  async function terms(partitionId: number, fromIndex = 2, endIndex = 5): Promise<string> {
    scanCount = 0;
    const entries = await wal.read({ partitionId, fromIndex, endIndex, bytesMax: totalBytesMax });
    return `${entries.map(({ term }) => term).join()} from ${scanCount === 0 ? 'memory' : 'disk'}`;
  }
  return { write, terms };
}

test('the entries after a base are kept for one read, until the logs change', {
  skip: lacks('RocksDB'),
}, async (t) => {
  const { write, terms } = await reopened(t, partitionsMin);
  assert.equal(await terms(1, 1), '1,2,3,4 from disk');
  assert.equal(await terms(1), '2,3,4 from memory');
  assert.equal(await terms(1), '2,3,4 from disk');
  await write([partitionWrite(2, { compactThroughIndex: 1 })]);
  assert.equal(await terms(2, 3, 4), '3 from memory');
  await write([partitionWrite(3, { entries: runOf(4, 9) })]);
  assert.equal(await terms(3), '2,3,9 from disk');
  assert.equal(await terms(4), '2,3,4 from disk');
});

test('neither a long log is kept, nor more than the limit of all (slow)', async (t) => {
  const count = (2 * totalBytesMax) / tailBytesMax + 1;
  const { terms } = await reopened(t, count, (id) => (id === 0 ? tailBytesMax : tailBytesMax / 2));
  assert.equal(await terms(0), '2,3,4 from disk');
  assert.equal(await terms(1), '2,3,4 from memory');
  assert.equal(await terms(count - 1), '2,3,4 from disk');
});

// The part of the log store's contract (`contract.ts`) that concerns reads: their ranges and their
// limit of bytes.

import assert from 'node:assert/strict';
import { partitionWrite } from '../../../ports/wal.ts';
import { type LogIndex, payloadBytes } from '../../../raft/types.ts';
import type { Rule } from '../runner.ts';
import {
  batchOf,
  entriesFrom,
  factsOfLog,
  isInvalid,
  type Store,
  write,
  writeThreeRuns,
} from './bench.ts';
import { entryText } from './model.ts';

export function defineReads(define: Rule<Store>): void {
  define('a read gives at least one entry, and then as many as fit', async (store) => {
    const entries = entriesFrom(1, 1, ['12345', '123', '', '12', '1234567890']);
    await write(store, { entries });
    const lengths = async (fromIndex: LogIndex, bytesMax: number): Promise<number[]> => {
      const range = { partitionId: 1, fromIndex, endIndex: 6, bytesMax };
      return (await store.wal.read(range)).map(payloadBytes);
    };
    assert.deepEqual(await lengths(1, 0), [5]);
    assert.deepEqual(await lengths(1, 7), [5]);
    assert.deepEqual(await lengths(1, 8), [5, 3, 0]);
    assert.deepEqual(await lengths(2, 5), [3, 0, 2]);
    assert.deepEqual(await lengths(3, 1), [0]);
    assert.deepEqual(await lengths(5, 1), [10]);
    assert.deepEqual(await lengths(1, Number.POSITIVE_INFINITY), [5, 3, 0, 2, 10]);
  });

  define('a read ends at its limit wherever the batches ended', async (store) => {
    const entries = entriesFrom(1, 1, ['12345', '123', '', '12', '1234567890', '1']);
    for (const entry of entries) await write(store, { entries: [entry] });
    const counts = async (bytesMax: number): Promise<number[]> => {
      const reads = entries.map(({ index: fromIndex }) =>
        store.wal.read({ partitionId: 1, fromIndex, endIndex: 7, bytesMax }),
      );
      return (await Promise.all(reads)).map(({ length }) => length);
    };
    assert.deepEqual(await counts(0), [1, 1, 1, 1, 1, 1]);
    assert.deepEqual(await counts(4), [1, 2, 2, 1, 1, 1]);
    assert.deepEqual(await counts(11), [4, 3, 2, 1, 2, 1]);
  });

  define('every range within and across runs can be read', async (store) => {
    await writeThreeRuns(store);
    const entryTexts = (store.model.partitions.get(1)?.entries ?? []).map(entryText);
    for (let from = 1; from <= 15; from++) {
      for (let end = from + 1; end <= 16; end++) {
        const read = await factsOfLog(store.wal, 1, { from, end });
        assert.deepEqual(read, entryTexts.slice(from - 1, end - 1));
      }
    }
  });

  define('a long log is read in pieces that join', async (store) => {
    const payload = 'x'.repeat(1_000);
    for (let index = 1; index < 3_000; index += 100) {
      const entries = entriesFrom(index, 1, Array<string>(100).fill(payload));
      await write(store, { entries });
    }
    for (let fromIndex = 1; fromIndex <= 3_000;) {
      const range = { partitionId: 1, fromIndex, endIndex: 3_001, bytesMax: 700_500 };
      const read = await store.wal.read(range);
      assert.equal(read.length, Math.min(700, 3_001 - fromIndex));
      assert.equal(read[0]?.index, fromIndex);
      fromIndex += read.length;
    }
  });

  define('a read outside of what is stored is refused', async (store) => {
    await writeThreeRuns(store);
    const ranges = [
      { partitionId: 1, fromIndex: 0, endIndex: 2 },
      { partitionId: 1, fromIndex: 3, endIndex: 3 },
      { partitionId: 1, fromIndex: 15, endIndex: 17 },
      { partitionId: 2, fromIndex: 1, endIndex: 2 },
    ];
    for (const range of ranges) {
      await assert.rejects(store.wal.read({ ...range, bytesMax: 100 }), isInvalid);
    }
  });

  define('reads work while a batch is being written', async (store) => {
    await writeThreeRuns(store);
    const entries = entriesFrom(12, 9, ['n', 'o']);
    const writing = store.wal.write({ ...batchOf(partitionWrite(1, { entries })), sync: true });
    const entryTexts = (store.model.partitions.get(1)?.entries ?? []).map(entryText);
    assert.deepEqual(await factsOfLog(store.wal, 1, { from: 1, end: 12 }), entryTexts.slice(0, 11));
    await writing;
  });
}

// The part of the log store's contract (`contract.ts`) that concerns opening and closing a store,
// and the statistics that it counts while it is open.

import assert from 'node:assert/strict';
import { isKommanderError } from '../../../base/errors.ts';
import { partitionWrite, type Wal } from '../../../ports/wal.ts';
import type { Rule } from '../runner.ts';
import {
  batchOf,
  checkAll,
  entriesFrom,
  type Store,
  vote,
  type WalPlace,
  writeThreeRuns,
} from './bench.ts';
import { writeToModel } from './model.ts';

export function defineLifecycle(define: Rule<Store>, definePlace: Rule<WalPlace>): void {
  define('figures count one sync per synced batch and none for the others', async (store) => {
    assert.equal(store.wal.stats().syncCount, 0);
    const parts = [1, 2, 3].map((id) =>
      partitionWrite(id, { entries: entriesFrom(1, 1, ['abc', 'def']) }),
    );
    await store.wal.write({ ...batchOf(...parts), sync: false });
    assert.deepEqual(countsOf(store.wal), { writeCount: 1, syncCount: 0, entryCount: 6 });
    assert.ok(store.wal.stats().bytesWritten >= 18);
    await store.wal.write({ ...batchOf(partitionWrite(1, { hardState: vote(1) })), sync: true });
    assert.deepEqual(countsOf(store.wal), { writeCount: 2, syncCount: 1, entryCount: 6 });
    await store.wal.write({ ...batchOf(), sync: true });
    assert.deepEqual(countsOf(store.wal), { writeCount: 3, syncCount: 2, entryCount: 6 });
    await store.reopen();
    assert.deepEqual(countsOf(store.wal), { writeCount: 0, syncCount: 0, entryCount: 0 });
  });

  define('a closed store refuses reads and writes with a typed error', async (store) => {
    await writeThreeRuns(store);
    await store.wal.close();
    await store.wal.close();

    const range = { partitionId: 1, fromIndex: 1, endIndex: 2, bytesMax: 1 };
    await assert.rejects(
      store.wal.write(batchOf(partitionWrite(1, { hardState: vote(9) }))),
      isClosed,
    );
    await assert.rejects(store.wal.read(range), isClosed);
  });

  define('a write that was handed over before the close is finished', async (store) => {
    await writeThreeRuns(store);
    const batch = batchOf(partitionWrite(1, { entries: entriesFrom(12, 9, ['late']) }));
    writeToModel(store.model, batch);
    const writing = store.wal.write(batch);
    await store.wal.close();
    await writing;
    await store.reopen();
    await checkAll(store);
  });

  definePlace('a store that is open cannot be opened a second time', async (place) => {
    const first = place.wal();
    const second = place.wal();
    await first.open();
    try {
      await assert.rejects(second.open(), (error) => isKommanderError(error, 'WAL_LOCKED'));
      await first.write(batchOf(partitionWrite(1, { hardState: vote(1) })));
    } finally {
      await first.close();
    }
    assert.deepEqual((await second.open()).partitions[0]?.hardState, vote(1));
    await second.close();
  });

  definePlace('a store that was never opened refuses writes and can be closed', async (place) => {
    const wal = place.wal();
    await assert.rejects(wal.write(batchOf(partitionWrite(1, { hardState: vote(1) }))), isClosed);
    await wal.close();
  });

  definePlace(
    'an open that follows the close of a store that was not open is closed as any other',
    async (place) => {
      const wal = place.wal();
      const closing = wal.close();
      await wal.open();
      await closing;
      await wal.write(batchOf(partitionWrite(1, { hardState: vote(1) })));
      await wal.close();
      const again = place.wal();
      assert.deepEqual((await again.open()).partitions[0]?.hardState, vote(1));
      await again.close();
    },
  );
}

const isClosed = (error: unknown): boolean => isKommanderError(error, 'NODE_CLOSED');

function countsOf(wal: Wal): { writeCount: number; syncCount: number; entryCount: number } {
  const { writeCount, syncCount, entryCount } = wal.stats();
  return { writeCount, syncCount, entryCount };
}

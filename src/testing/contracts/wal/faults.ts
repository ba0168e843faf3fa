// The part of the log store's contract (`contract.ts`) that concerns syncs and failed writes. The
// port alone shows little of these, so the author of a store supplies the faults.

import assert from 'node:assert/strict';
import { partitionWrite, type WalBatch } from '../../../ports/wal.ts';
import { type Rule, withCleanUp } from '../runner.ts';
import {
  baseAt,
  batchOf,
  checkAll,
  entriesFrom,
  metaBatch,
  type Store,
  vote,
  type WalPlace,
  writeBoth,
  writeThreeRuns,
} from './bench.ts';

/** Faults that the suite cannot cause by itself. Each adds its tests. */
export interface WalFaults<Place extends WalPlace = WalPlace> {
  /**
   * Drops at once all that the open store has not synced, as by killing its database server, and
   * resolves when the place can be opened again. Only then is the old store closed.
   */
  readonly losePower?: (place: Place) => void | Promise<void>;
  /** Makes the medium fail every write, other than for lack of space, or work again. */
  readonly failWrites?: (place: Place, isFailing: boolean) => void | Promise<void>;
}

export function defineFaults(define: Rule<Store>, { losePower, failWrites }: WalFaults): void {
  const append = batchOf(partitionWrite(1, { entries: entriesFrom(16, 3, ['last']) }));
  define('a synced write can be read as soon as it has resolved', async (store) => {
    for (let term = 1; term <= 20; term++) {
      const part = partitionWrite(1, { entries: entriesFrom(1, term, [`term ${term}`]) });
      await writeBoth(store, { ...batchOf(part), sync: true });
      await checkAll(store);
    }
  });

  const batches: Readonly<Record<string, WalBatch>> = {
    entries: append,
    'a vote': batchOf(partitionWrite(1, { hardState: vote(4) })),
    'a base': batchOf(partitionWrite(1, { base: baseAt(8, 2) })),
    metadata: metaBatch({ a: 'one' }),
  };
  if (losePower !== undefined)
    for (const [name, batch] of Object.entries(batches))
      define(`a synced write of ${name} and all before it survive a power loss`, async (store) => {
        await writeThreeRuns(store);
        await writeBoth(store, { ...batch, sync: true });
        await losePower(store.place);
        await store.reopen({ isBroken: true });
        await checkAll(store);
      });

  if (failWrites !== undefined)
    define('a failed write is WAL_FAILED, and so is every later one', async (store) => {
      const assertFails = (): Promise<void> =>
        assert.rejects(store.wal.write({ ...append, sync: true }), { code: 'WAL_FAILED' });
      await writeThreeRuns(store);
      await failWrites(store.place, true);
      await withCleanUp(assertFails, async () => await failWrites(store.place, false));
      await assertFails();
      await store.reopen({ isBroken: true });
    });
}

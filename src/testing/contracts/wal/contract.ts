// The contract of a log store, as tests for any runner: `walContract({ test }, factory)`. The tests
// use only the port. The random tests repeat exactly for a seed, which their names show.

import assert from 'node:assert/strict';
import { seededRandom } from '../../../base/random.ts';
import { type ContractRunner, type Rule, rulesOf, withCleanUp } from '../runner.ts';
import { checkAll, openStore, type Store, type WalPlace, writeBoth } from './bench.ts';
import { defineFaults, type WalFaults } from './faults.ts';
import { defineLifecycle } from './life.ts';
import { contentsOf, randomBatch } from './model.ts';
import { defineReads } from './reads.ts';
import { defineSnapshots } from './snapshots.ts';
import {
  defineBase,
  defineCompaction,
  definePartitions,
  defineRecords,
  defineTruncation,
} from './writes.ts';

export interface WalContractOptions<Place extends WalPlace = WalPlace> extends WalFaults<Place> {
  /** Seeds of the random part (default 1 … 20). */
  readonly seeds?: readonly number[];
  /** Batches per seed (default 60). */
  readonly batchesPerSeed?: number;
}

/** Makes an empty location. */
export type WalPlaceFactory<Place extends WalPlace = WalPlace> = () => Promise<Place>;

/** Names and runs every test of the contract. */
export function walContract<Place extends WalPlace>(
  runner: ContractRunner,
  factory: WalPlaceFactory<Place>,
  options: WalContractOptions<Place> = {},
): void {
  const withPlace = rulesOf(runner, async () => {
    const place = await factory();
    return { place, dispose: () => place.remove() };
  });
  const definePlace: Rule<WalPlace> = (name, body) => withPlace(name, ({ place }) => body(place));
  const define: Rule<Store> = (name, body) =>
    definePlace(name, async (place) => {
      const store = await openStore(place);
      await withCleanUp(
        () => body(store),
        () => store.wal.close(),
      );
    });
  defineRecords(define);
  defineTruncation(define);
  defineBase(define);
  defineCompaction(define);
  definePartitions(define);
  defineReads(define);
  defineSnapshots(define);
  defineLifecycle(define, definePlace);
  defineFaults(define, options as WalFaults);
  const { seeds = Array.from({ length: 20 }, (_, i) => i + 1), batchesPerSeed = 60 } = options;
  for (const seed of seeds) {
    define(`random batches and restarts keep exactly what was written (seed ${seed})`, (store) =>
      runRandomBatches(store, { seed, batchCount: batchesPerSeed }),
    );
  }
}

async function runRandomBatches(
  store: Store,
  run: { readonly seed: number; readonly batchCount: number },
): Promise<void> {
  const random = seededRandom(run.seed);
  for (let i = 0; i < run.batchCount; i++) {
    await writeBoth(store, randomBatch(random, store.model));
    if (random.below(8) === 0) await store.reopen();
    if (random.below(3) === 0) await checkAll(store);
  }
  await store.reopen();
  assert.deepEqual(store.contents, contentsOf(store.model));
  await checkAll(store);
}

// A reader finds a record wherever it is, and never takes an outage of the store for damage.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Hazard, memoryStore } from '../../test/support/memory-store.ts';
import { sampleRecord } from '../../test/support/sample-backup.ts';
import { newScript, objectsOf } from '../../test/support/scripted-backup.ts';
import { encode } from '../base/codec.ts';
import { bundleCodec, bundleOf } from './bundles.ts';
import { recordCodec, recordName } from './format.ts';
import { putObject } from './objects.ts';
import { fetchedAhead, RecordReader } from './record-reader.ts';

/** A store with these single records. The `runMs` of a record is the size of its bundle, or 0. */
async function storeWith(sequences: readonly number[], hazard?: Hazard) {
  const store = memoryStore();
  const objects = objectsOf(newScript(), store);
  for (const sequence of sequences)
    await putObject(objects, recordName(sequence), recordCodec, {
      ...sampleRecord,
      sequence,
      runMs: 0,
    });
  const bundle = async (fromSequence: number, throughSequence: number): Promise<string> => {
    const { name } = bundleOf({ fromSequence, throughSequence }, 1);
    const length = throughSequence + 1 - fromSequence;
    const records = Array.from({ length }, (_, at) =>
      encode(recordCodec, { ...sampleRecord, sequence: fromSequence + at, runMs: length }),
    );
    await putObject(objects, name, bundleCodec, records);
    return name;
  };
  const reader = new RecordReader({ ...objects, store: memoryStore(hazard, store.objects) });
  return { stored: store.objects, objects, bundle, reader };
}

test('the widest sound bundle counts, and a single record only without one', async () => {
  const { stored, objects, bundle } = await storeWith([3]);
  const names = [await bundle(2, 5), await bundle(1, 3), recordName(3)];
  const sizes = [];
  for (const name of names) {
    sizes.push((await new RecordReader(objects).get(3)).runMs);
    stored.set(name, Buffer.of());
  }
  assert.deepEqual(sizes, [4, 3, 0]);
  await assert.rejects(new RecordReader(objects).get(3), { code: 'BACKUP_CORRUPT' });
});

test('a record is found if only the third listing shows its bundle, or the fourth its next', async () => {
  for (const isMovedAgain of [false, true]) {
    let listingCount = 0;
    const { stored, bundle, reader } = await storeWith([], async (call, moment) => {
      if (call !== 'list' || moment !== 'after') return;
      listingCount += 1;
      if (listingCount === 2) await bundle(1, 2);
      if (listingCount !== 3 || !isMovedAgain) return;
      stored.clear();
      await bundle(1, 4);
    });
    assert.equal((await reader.get(1)).runMs, isMovedAgain ? 4 : 2);
  }
});

test('a store that fails for one request has not lost the record', async () => {
  const { stored, bundle, reader } = await storeWith([], (call, _moment, name) => {
    if (call === 'get' && name === recordName(1)) throw new Error('it is away');
  });
  stored.set(await bundle(1, 2), Buffer.of());
  await assert.rejects(reader.get(1), { code: 'BACKUP_STORE_FAILED' });
});

test('a bundle is fetched once for all its records, and only the last two are kept', async () => {
  let fetchCount = 0;
  const { bundle, reader } = await storeWith([], (call, moment) => {
    if (call === 'get' && moment === 'before') fetchCount += 1;
  });
  for (const fromSequence of [1, 3, 5]) await bundle(fromSequence, fromSequence + 1);
  const counts = [];
  for (const sequence of [1, 3, 2, 5, 4, 1])
    counts.push((await reader.get(sequence)) && fetchCount);
  assert.deepEqual(counts, [1, 2, 2, 3, 3, 4]);
});

test('a search passes over lost records', async () => {
  const { reader } = await storeWith([1, 2, 8, 9]);
  const lastUpTo = async (sequenceMax: number): Promise<number | undefined> => {
    const row = { fromSequence: 1, throughSequence: 9 };
    return (await reader.findLast(row, ({ sequence }) => sequence <= sequenceMax))?.sequence;
  };
  assert.deepEqual(await Promise.all([0, 1, 5, 8, 9].map(lastUpTo)), [undefined, 1, 2, 8, 9]);
});

test('eight records are fetched at a time, and the failure of an unread one is dropped', () => {
  let fetchCount = 0;
  const fetch = (): Promise<never> => Promise.reject(new Error(`record ${++fetchCount}`));
  fetchedAhead({ fromSequence: 1, throughSequence: 20 }, fetch).next();
  assert.equal(fetchCount, 8);
});

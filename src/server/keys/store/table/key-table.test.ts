// A table against a plain sorted array, and the memory that it takes and gives back.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../../base/random.ts';
import { settledBlockBytes } from './blocks.ts';
import { KeyTable, storedOf } from './key-table.ts';
import { TableMove } from './move.ts';
import { pageBytesMax } from './page.ts';
import { branchPagesMax } from './page-index.ts';
import { sampleKeys } from './surveys.ts';
import { TableView } from './view.ts';

function put(table: KeyTable, key: string, valueBytes = 100): void {
  table.put(key, { value: new Uint8Array(valueBytes), index: table.lastVersion + 1, term: 1 });
}

function keysOf(table: KeyTable, from = ''): string[] {
  const keys: string[] = [];
  table.scan(from, (key) => keys.push(key) > 0);
  return keys;
}

function nameOf(number: number): string {
  return `key-${String(number).padStart(9, '0')}`;
}

test('after any changes the keys come in ascending order from any start (slow)', () => {
  const seed = 20_260_101;
  const random = seededRandom(seed);
  const table = new KeyTable();
  const model = new Set<string>();
  for (let step = 0; step < 20_000; step++) {
    const key = `k${random.below(3_000).toString(36)}`;
    if (model.delete(key)) table.remove(key);
    else {
      model.add(key);
      put(table, key);
    }
    if (step % 1_000 !== 0) continue;
    const from = `k${random.below(3_000).toString(36)}`;
    const expected = [...model].sort().filter((each) => each >= from);
    assert.deepEqual(keysOf(table, from), expected, `seed ${seed}, step ${step}`);
  }
  assert.equal(table.totals.keyCount, model.size);
  assert.deepEqual(keysOf(table), [...model].sort());
  table.abandon();
});

test('keys that only ascend or only descend split their pages and branches and stay in order', () => {
  const names = Array.from({ length: 8 * branchPagesMax }, (_, at) => nameOf(at));
  for (const order of [names, names.toReversed()]) {
    const table = new KeyTable();
    for (const name of order) put(table, name, pageBytesMax / 5);
    assert.ok(table.pageGroups().length > 2);
    assert.deepEqual(keysOf(table), names);
    for (const name of order) table.remove(name);
    assert.deepEqual(keysOf(table), []);
    assert.deepEqual(table.totals, new KeyTable().totals);
  }
});

test('the order is that of JavaScript strings, not that of their UTF-8', () => {
  const keys = ['\uffff', '\u{1f600}', '\ue000', '\u{10000}', '\ud7ff', 'é', '\0', '\ufeffa'];
  for (const valueBytes of [0, pageBytesMax]) {
    const table = new KeyTable();
    for (const key of keys) put(table, key, valueBytes);
    assert.deepEqual(keysOf(table), keys.toSorted());
    table.abandon();
  }
});

test('a value that was handed out stays as it is', () => {
  const table = new KeyTable();
  table.put('a', { value: Uint8Array.of(1, 2), index: 1, term: 1 });
  const { value } = storedOf(table.find('a') ?? assert.fail());
  put(table, 'a', 2);
  table.remove('a');
  assert.deepEqual(value, Uint8Array.of(1, 2));
});

test('a sample has each key as often as its share of the bytes', () => {
  const table = new KeyTable();
  for (let at = 0; at < 1_000; at++) put(table, nameOf(at));
  put(table, 'large', table.totals.bytes);
  const sample = sampleKeys(table, 100);
  assert.deepEqual([sample.length, new Set(sample).size], [100, 51]);
  assert.deepEqual(sampleKeys(new KeyTable(), 100), []);
  table.abandon();
});

const keyCount = 60_000;
/** What the shelves may keep in reserve. */
const spareBytes = 2_500_000;

function filled(): KeyTable {
  const table = new KeyTable();
  for (let at = 0; at < keyCount; at++) put(table, nameOf((at * 7_919) % keyCount));
  return table;
}

test('a pair of 113 bytes takes under 160, and deletes all over the table give them back (slow)', async () => {
  const before = await settledBlockBytes();
  const table = filled();
  assert.ok((await settledBlockBytes()) - before < 160 * keyCount);
  const pageCount = table.pageGroups().flat().length;
  for (let at = 0; at < keyCount; at++) if (at % 10 !== 0) table.remove(nameOf(at));
  assert.ok((await settledBlockBytes()) - before < 16 * keyCount + spareBytes);
  assert.ok(table.pageGroups().flat().length < pageCount / 3);
  table.abandon();
});

test('a move frees the former table as it goes, except what a snapshot still needs (slow)', async () => {
  const before = await settledBlockBytes();
  const outside = filled();
  const pageCount = outside.pageGroups().flat().length;
  const view = new TableView(outside);
  const move = new TableMove({ range: { has: () => false }, inside: new KeyTable(), outside });
  outside.abandon();
  while (move.table.totals.keyCount < 0.75 * keyCount) move.remove('none');
  assert.equal(outside.pageGroups().flat().length, pageCount);
  view.close();
  assert.ok(outside.pageGroups().flat().length < pageCount / 3);
  await move.done;
  assert.equal(move.table.totals.keyCount, keyCount);
  move.table.abandon();
  assert.ok((await settledBlockBytes()) - before < spareBytes);
});

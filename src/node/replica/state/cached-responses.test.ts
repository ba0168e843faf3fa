// The rows of cached responses behave as a `Map` would, and take no memory once they are deleted.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../base/random.ts';
import { CachedResponses, hashOf, pageRows, type Receipt } from './cached-responses.ts';

function receiptOf(session: string, index: number): Receipt {
  return {
    place: { partitionId: 3, index, term: 5, timestamp: Number.MAX_SAFE_INTEGER - index },
    sinceIndex: index + 1,
    id: { session, sequence: index + 2, stamp: 2 ** 50 + index, fingerprint: 2 ** 32 + index },
    ticket: undefined,
    decision: undefined,
    isBatch: false,
    results: [`${index}`],
  };
}

function tableOf(count: number): CachedResponses {
  const table = new CachedResponses();
  for (let index = 0; index < count; index++)
    table.addCompact(`k${index}`, receiptOf(`k${index}`, index));
  return table;
}

function byIndex(receipts: Iterable<Receipt>): Receipt[] {
  return [...receipts].sort((a, b) => a.place.index - b.place.index);
}

test('the table agrees with a Map while it grows and shrinks (slow)', () => {
  const random = seededRandom(1);
  const [table, model] = [new CachedResponses(), new Map<string, Receipt>()];
  let index = 0;
  for (const [keyCount, addedShare] of [
    [8, 0.5],
    [12 * pageRows, 0.9],
    [12 * pageRows, 0.02],
    [3 * pageRows, 0.5],
  ] as const) {
    for (let step = 0; step < 4_000; step++) {
      const session = `k${random.below(keyCount)}`;
      const receipt = receiptOf(session, index++);
      assert.deepEqual(table.get(session), model.get(session));
      assert.equal(table.has(session), model.has(session));
      if (random.below(100) < 100 * addedShare) {
        if (model.has(session)) table.set(session, receipt);
        else table.addCompact(session, receipt);
        model.set(session, receipt);
      } else {
        table.delete(session);
        model.delete(session);
      }
      assert.equal(table.size, model.size);
      if (step % 20 === 0) table.checkInvariants();
    }
    assert.deepEqual(byIndex(table.values()), byIndex(model.values()));
  }
});

test('a page that is freed before it is full takes no further row', () => {
  const table = tableOf(pageRows + 1);
  table.delete(`k${pageRows}`);
  table.addCompact('knew', receiptOf('knew', 100));
  assert.deepEqual(table.get('knew'), receiptOf('knew', 100));
  table.checkInvariants();
});

test('sessions with the same hash keep their own receipts', () => {
  const random = seededRandom(2);
  const seen = new Map<number, string>();
  let session = 'k';
  // About 60,000 sessions are needed for that.
  while (!seen.has(hashOf(session))) {
    seen.set(hashOf(session), session);
    session = `k${random.below(2 ** 30)}-${seen.size}`;
  }
  const twin = seen.get(hashOf(session)) ?? '';
  const table = new CachedResponses();
  table.addCompact(twin, receiptOf(twin, 1));
  assert.equal(table.get(session), undefined);
  table.addCompact(session, receiptOf(session, 2));
  table.delete(twin);
  assert.deepEqual([table.get(twin), table.get(session)], [undefined, receiptOf(session, 2)]);
});

test('the receipts of lists and tickets come back whole', () => {
  for (const extra of [{ isBatch: true }, { ticket: 't1' }, { decision: 'committed' }] as const) {
    const table = new CachedResponses();
    const receipt = { ...receiptOf('k', 1), ...extra };
    table.addCompact('k', receipt);
    assert.deepEqual(table.get('k'), receipt);
  }
});

test('the values are those of the moment at which they were asked for, as a snapshot needs', () => {
  const table = tableOf(2 * pageRows + 1);
  table.set('k1', receiptOf('k1', 200));
  const [expected, values] = [[...table.values()], table.values()];
  for (let index = 0; index < pageRows; index++) table.delete(`k${index}`);
  table.set(`k${pageRows}`, receiptOf(`k${pageRows}`, 201));
  for (let index = 300; index < 300 + 2 * pageRows; index++)
    table.addCompact(`k${index}`, receiptOf(`k${index}`, index));
  assert.deepEqual([...values], expected);
});

test('a copy and its table do not see what is added to or deleted from the other', () => {
  const [table, expected] = [tableOf(2 * pageRows + 1), tableOf(2 * pageRows + 1)];
  for (const each of [table, expected]) {
    each.set('k1', receiptOf('k1', 200));
    for (let index = pageRows; index < 2 * pageRows; index++) each.delete(`k${index}`);
  }
  const copy = table.copy();
  for (const [each, from] of [
    [copy, 300],
    [expected, 300],
    [table, 600],
  ] as const) {
    each.delete(`k${from / 300}`);
    for (let index = from; index < from + 2 * pageRows; index++)
      each.addCompact(`k${index}`, receiptOf(`k${index}`, index));
  }
  assert.deepEqual([...copy.values()], [...expected.values()]);
  assert.deepEqual([table.get('k1'), table.has('k300')], [receiptOf('k1', 200), false]);
  for (const each of [table, copy]) each.checkInvariants();
});

test('the values up to an index include it', () => {
  const table = tableOf(2 * pageRows);
  table.set('k0', receiptOf('k0', pageRows + 1));
  table.set('k1', receiptOf('k1', 1));
  assert.deepEqual(
    byIndex(table.values({ afterIndex: 1, throughIndex: pageRows + 1 })).map(
      ({ sinceIndex }) => sinceIndex,
    ),
    Array.from({ length: pageRows }, (_, at) => at + 2),
  );
});

test('a session gets no second row', () => {
  assert.throws(() => tableOf(1).addCompact('k0', receiptOf('k0', 1)), /one receipt/);
});

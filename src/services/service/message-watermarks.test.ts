// The marks of received messages follow their hashes through splits and merges.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allHashes, type SpanRange, uniformSpans } from '../../base/hash-spans.ts';
import {
  isMessageMarks,
  isReceived,
  type MessageMarks,
  mergedMessageMarks,
  noMessageMarks,
  raised,
  splitMessageMarks,
} from './message-watermarks.ts';

const space = 1;
const [low, high] = [
  { ...allHashes, endHash: 100 },
  { ...allHashes, fromHash: 100 },
];

function marksAt(range: SpanRange, position: number): MessageMarks {
  return {
    senders: [],
    receipts: raised([], { space, ...range, positions: uniformSpans(position) }),
  };
}

/** How many of the first ten messages to a hash count as received. */
function receivedCount(marks: MessageMarks, hash: number): number {
  const messages = Array.from({ length: 10 }, (_, at) => ({ position: at + 1, fromHash: 0, hash }));
  return messages.filter((message) => isReceived(marks, space, message)).length;
}

function countsOf(marks: MessageMarks): number[] {
  return [0, 99, 100, allHashes.endHash - 1].map((hash) => receivedCount(marks, hash));
}

test('after a merge, each hash has received exactly what it had received before', () => {
  const [target, source] = [marksAt(low, 3), marksAt(high, 7)];
  assert.deepEqual(countsOf(mergedMessageMarks([target, source], high)), [3, 3, 7, 7]);
  assert.deepEqual(countsOf(mergedMessageMarks([source, target], low)), [3, 3, 7, 7]);
  assert.deepEqual(countsOf(mergedMessageMarks([undefined, source], high)), [0, 0, 7, 7]);
  assert.deepEqual(countsOf(mergedMessageMarks([target, undefined], high)), [3, 3, 0, 0]);
});

test('the marks of one service say nothing about the messages of another', () => {
  const receiptOf = (own: number) => ({
    space: own,
    ...allHashes,
    positions: uniformSpans(own + 2),
  });
  const receipts = [2, 0, 1].map(receiptOf).reduce(raised, noMessageMarks().receipts);
  assert.deepEqual(receipts, [0, 1, 2].map(receiptOf));
  assert.equal(receivedCount({ senders: [], receipts }, 0), 3);
});

test('marks never sink, leave other hashes alone, and become one where they are equal', () => {
  const receiptOf = (fromHash: number, endHash: number, position: number) => ({
    ...{ space, fromHash, endHash },
    positions: uniformSpans(position),
  });
  const apart = [receiptOf(0, 10, 5), receiptOf(20, 30, 3), receiptOf(40, 50, 3)];
  assert.deepEqual(apart.reduce(raised, noMessageMarks().receipts), apart);
  assert.deepEqual(raised(apart, receiptOf(5, 45, 3)), [receiptOf(0, 10, 5), receiptOf(10, 50, 3)]);
});

test('a part has no empty receipts, and a merge knows the senders of both sides', () => {
  const part = splitMessageMarks(marksAt(low, 5), { range: high, isRest: false });
  assert.deepEqual(part, { senders: [], receipts: [] });
  const sides = [
    ['pay', 'ship'],
    ['bill', 'pay'],
  ].map((senders) => ({ senders, receipts: [] }));
  assert.deepEqual(mergedMessageMarks(sides, high).senders, ['bill', 'pay', 'ship']);
});

test('stored marks are refused if a part is damaged, or receipts are out of order', () => {
  const [first, second] = [...marksAt(low, 1).receipts, ...marksAt(high, 2).receipts];
  const isTaken = (...receipts: unknown[]): boolean => isMessageMarks({ senders: ['a'], receipts });
  assert.equal(isTaken(first, second, { ...first, space: 2 }), true);
  for (const damage of [{ endHash: 0 }, { space: -1 }, { positions: [] }])
    assert.equal(isTaken({ ...first, ...damage }), false);
  for (const next of [first, { ...second, fromHash: 99 }, { ...second, space: 0 }])
    assert.equal(isTaken(first, next), false);
  assert.equal(isMessageMarks({ senders: [1], receipts: [] }), false);
});

test('a merge that is repeated changes no mark', () => {
  const source = marksAt(high, 7);
  const merged = mergedMessageMarks([marksAt(low, 3), source], high);
  assert.deepEqual(mergedMessageMarks([merged, source], high), merged);
});

test('each part of a split keeps the marks of its own hashes', () => {
  const partOf = (isRest: boolean) =>
    splitMessageMarks(marksAt(allHashes, 5), { range: high, isRest });
  assert.deepEqual(countsOf(partOf(true)), [5, 5, 0, 0]);
  assert.deepEqual(countsOf(partOf(false)), [0, 0, 5, 5]);
});

// The marks of received messages follow their hashes through splits and merges.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allHashes, evenSpans, type SpanRange } from '../../../base/hash-spans.ts';
import {
  isReceived,
  type MessageMarks,
  mergedMessageMarks,
  raised,
  splitMessageMarks,
} from './receipts.ts';

const space = 1;
const [low, high] = [
  { ...allHashes, endHash: 100 },
  { ...allHashes, fromHash: 100 },
];

function marksAt(range: SpanRange, position: number): MessageMarks {
  return { senders: [], receipts: raised([], { space, ...range, positions: evenSpans(position) }) };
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

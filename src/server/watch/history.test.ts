// What a history must refuse to answer. test/node/watch.test.ts has what it answers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KeyMove } from '../../index.ts';
import { History, linksMax, pageOf } from './history.ts';

const range = { fromHash: 0, endHash: 8 };
const change = { key: 'a', version: 3, value: undefined };

function moveTo(targetId: number, kind: KeyMove['kind']): KeyMove {
  const partitionId = kind === 'merge' ? targetId : 1;
  return { kind, partitionId, index: 5, sourceId: 1, targetId, range, rangeVersion: targetId };
}

test('the source of a merge answers only if this node has seen its end', () => {
  for (const isSealed of [true, false]) {
    const history = new History(1_000);
    history.noteCommand(history.trackOf(1), 3, change);
    if (isSealed) history.noteMove(moveTo(2, 'seal'), 5);
    history.noteMove(moveTo(2, 'merge'), 5);
    const page = pageOf(history.trackOf(2), { ...range, after: 0 });
    assert.deepEqual(page?.changes, isSealed ? [change] : undefined);
  }
});

test('the changes before a forgotten split are gone, not empty', () => {
  const history = new History(1_000);
  history.noteCommand(history.trackOf(1), 3, change);
  for (let count = 0; count <= linksMax; count++) history.noteMove(moveTo(2 + count, 'split'), 5);
  assert.equal(pageOf(history.trackOf(2), { ...range, after: 0 }), undefined);
  assert.deepEqual(pageOf(history.trackOf(3), { ...range, after: 0 })?.changes, [change]);
});

// What a history keeps, and what it must refuse to answer. test/key-value/watch.test.ts has what
// else it answers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { KeyMove } from '../../../index.ts';
import { type Change, changeBytes } from '../store/watch-queries.ts';
import { History, handoversMax, pageOf } from './history.ts';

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
  for (let count = 0; count <= handoversMax; count++)
    history.noteMove(moveTo(2 + count, 'split'), 5);
  assert.equal(pageOf(history.trackOf(2), { ...range, after: 0 }), undefined);
  assert.deepEqual(pageOf(history.trackOf(3), { ...range, after: 0 })?.changes, [change]);
});

test('a full history has the latest changes of every size whole, and refuses to answer for older ones', () => {
  const bytesMax = 400_000;
  const history = new History(bytesMax);
  const changes = Array.from({ length: 3_000 }, (_, at) => {
    const length = at % 500 === 99 ? 70_000 : at % 50 === 7 ? 9_000 : at % 200;
    const value = at % 9 === 0 ? undefined : new Uint8Array(length).fill(at);
    return { key: `${at % 4 === 0 ? 'é' : 'e'}${at}`, version: at + 1, value };
  });
  for (const each of changes)
    history.noteCommand(history.trackOf(each.version % 2), each.version, each);
  const kept: Change[] = [];
  for (const track of [history.trackOf(0), history.trackOf(1)]) {
    assert.equal(pageOf(track, { ...range, after: track.keptAfter - 1 }), undefined);
    for (let after = track.keptAfter; after < track.version;) {
      const page = pageOf(track, { ...range, after }) ?? assert.fail();
      kept.push(...page.changes);
      after = page.through;
    }
  }
  kept.sort((one, other) => one.version - other.version);
  assert.deepEqual(kept, changes.slice(-kept.length));
  const bytesOf = (count: number): number =>
    changes.slice(-count).reduce((sum, each) => sum + changeBytes(each), 0);
  assert.ok(bytesOf(kept.length) <= bytesMax && bytesOf(kept.length + 1) > bytesMax);
});

// The memory of the ids of finished runs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import {
  forgetId,
  type Ids,
  idLimits,
  noIds,
  type Remembered,
  recalledId,
  rememberId,
} from './ids.ts';

const runOf = (key: string, more: Partial<Remembered> = {}): Remembered => ({
  key,
  input: { key },
  status: 'completed',
  untilMs: 10_000,
  ...more,
});

function assertSize({ pages, size }: Ids): void {
  assert.equal([...pages.values()].join('').length, size);
}

test('an id is recalled with its outcome and its input, until its life ends or it is forgotten', () => {
  const ids = noIds();
  const outcomes = [
    { status: 'completed', result: undefined },
    { status: 'completed', result: { text: 'é€\n', at: 1n } },
    { status: 'completed', result: 'x'.repeat(idLimits.resultLengthMax - 2) },
    { status: 'failed' },
    { status: 'cancelled' },
  ] as const;
  for (const [at, outcome] of outcomes.entries()) rememberId(ids, runOf(`w/${at}`, outcome), 0);
  for (const [at, outcome] of outcomes.entries())
    assert.deepEqual(recalledId(ids, `w/${at}`, 9_999)?.outcome, outcome);
  rememberId(ids, runOf('w/long', { result: 'x'.repeat(idLimits.resultLengthMax - 1) }), 0);
  const long = recalledId(ids, 'w/long', 0);
  assert.deepEqual(long?.outcome, { status: 'completed', isPartial: true });
  assert.deepEqual([long?.hasInput({ key: 'w/long' }), long?.hasInput({})], [true, false]);
  assert.equal(recalledId(ids, 'w/0', 10_000), undefined);
  forgetId(ids, 'w/1');
  assert.equal(recalledId(ids, 'w/1', 0), undefined);
  assert.match([...ids.pages.values()].join(''), /^(?:\n[ -~]{30,86}){5}$/);
  assertSize(ids);
});

test('the form of a line stays', () => {
  const ids = noIds();
  rememberId(ids, runOf('w/a', { result: 7 }), 0);
  assert.deepEqual([...ids.pages], [[653, '\ngkP6klo3RyLa7S7Upd/NBo000000ac7']]);
});

test('ids with a short life leave from behind those with a long one (slow)', () => {
  const ids = noIds();
  for (let at = 0; at < 6_000; at++)
    rememberId(ids, runOf(`w/${at}`, { untilMs: at < 3_000 ? 90_000 : 10_000 }), 0);
  for (let at = 0; at < 10_000; at++)
    rememberId(ids, runOf(`v/${at}`, { untilMs: 50_000 }), 20_000);
  assert.equal(ids.size, 31 * 13_000);
  assert.equal(ids.dropped, undefined);
  assertSize(ids);
});

test('at their bound, the ids whose lives end first are dropped, and that is noted', (t) => {
  const usual = { ...idLimits };
  t.after(() => Object.assign(idLimits, usual));
  Object.assign(idLimits, { pageCount: 1, sizeMax: 31 * 3 });
  const ids = noIds();
  for (const second of [8, 5, 9, 7])
    rememberId(ids, runOf(`w/${second}`, { untilMs: second * 1_000 }), 1);
  assert.deepEqual(
    [5, 7, 8, 9].filter((second) => recalledId(ids, `w/${second}`, 1)),
    [7, 8, 9],
  );
  assert.deepEqual(ids.dropped, { atMs: 1, untilMs: 5_000 });
  assertSize(ids);
});

test('forgetting an id leaves the others of its page, and an unknown id changes nothing', (t) => {
  lowerLimits(t, idLimits, { pageCount: 1 });
  const ids = noIds();
  const keys = ['w/1', 'w/2', 'w/3'];
  for (const key of keys) rememberId(ids, runOf(key, { result: key }), 0);
  for (const key of ['w/2', 'w/4']) forgetId(ids, key);
  const outcomes = keys.map((key) => recalledId(ids, key, 0)?.outcome.result);
  assert.deepEqual(outcomes, ['w/1', undefined, 'w/3']);
  for (const key of keys) forgetId(ids, key);
  rememberId(ids, runOf('w/ended'), 10_000);
  assert.deepEqual(ids, noIds());
});

test('a result that is far too long is remembered as left out', () => {
  const ids = noIds();
  rememberId(ids, runOf('w/1', { result: ['x'.repeat(1_000), 1] }), 0);
  assert.deepEqual(recalledId(ids, 'w/1', 0)?.outcome, { status: 'completed', isPartial: true });
});

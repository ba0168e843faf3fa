// Time in which this process could not read does not count against another node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { setDeadline } from './deadline.ts';

test('a pause of any length uses up only a part of a deadline', (t) => {
  const clock = virtualClock();
  const expire = t.mock.fn();
  setDeadline(clock, 800, expire);
  clock.stall(60_000);
  clock.advance(699);
  assert.equal(expire.mock.callCount(), 0);
  clock.advance(1);
  assert.equal(expire.mock.callCount(), 1);
});

test('a deadline whose last part ends in a pause lets the process read first', () => {
  const clock = virtualClock();
  const deadline = setDeadline(clock, 800, () => assert.fail('the answer came in time'));
  clock.advance(700);
  clock.defer(() => deadline.cancel());
  clock.stall(60_000);
  clock.advance(800);
});

test('a deadline ends also in a process that is always late', (t) => {
  const clock = virtualClock();
  const expire = t.mock.fn();
  setDeadline(clock, 800, expire);
  for (let turn = 0; turn < 9; turn++) {
    clock.stall(1_000);
    clock.advance(0);
  }
  assert.equal(expire.mock.callCount(), 1);
});

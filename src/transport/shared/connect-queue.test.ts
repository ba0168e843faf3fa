// How fast a node starts to connect.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../base/random.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { ConnectQueue } from './connect-queue.ts';

test('a node starts one connection per turn, the first one at once, and all in the end', async () => {
  const clock = virtualClock();
  const connects = new ConnectQueue(clock, seededRandom(1));
  const perTurn: number[] = [0];
  const countTurn = (): void => {
    if (perTurn.length < 5) clock.defer(countTurn);
    perTurn.push(0);
  };
  clock.defer(countTurn);
  const begin = Array.from({ length: 4 }, () => (): void => {
    perTurn[perTurn.length - 1] = (perTurn.at(-1) ?? 0) + 1;
  });
  for (const one of begin) connects.enqueue(one);
  assert.deepEqual(perTurn, [1]);
  await clock.settle();
  assert.deepEqual(perTurn, [1, 1, 1, 1, 0, 0]);
});

test('an attempt that waits is started once, and never after it was removed', async () => {
  const clock = virtualClock();
  const connects = new ConnectQueue(clock, seededRandom(1));
  const begun: string[] = [];
  const enter = (name: string) => {
    const begin = (): void => void begun.push(name);
    connects.enqueue(begin);
    return begin;
  };
  enter('first');
  const second = enter('second');
  const third = enter('third');
  connects.enqueue(third);
  connects.remove(second);
  await clock.settle();
  assert.deepEqual(begun, ['first', 'third']);
});

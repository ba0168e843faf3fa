// How many connections are accepted, in which order, and which ones are rejected.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type VirtualClock, virtualClock } from '../../testing/virtual-clock.ts';
import { AcceptLimiter, type WaitingConnection } from './accept-limiter.ts';

interface Bench {
  readonly clock: VirtualClock;
  readonly limiter: AcceptLimiter;
  /** Names of the accepted and of the rejected connections. */
  readonly begun: string[];
  readonly turnedAway: string[];
  /** Adds `count` connections from an address: `a1`, `a2`, … */
  readonly come: (address: string, count: number) => WaitingConnection[];
}

function openBench(perSecondMax: number): Bench {
  const clock = virtualClock();
  const limiter = new AcceptLimiter(clock, perSecondMax);
  const begun: string[] = [];
  const turnedAway: string[] = [];
  return {
    ...{ clock, limiter, begun, turnedAway },
    come: (address, count) =>
      Array.from({ length: count }, (_, at) => {
        const name = `${address}${at + 1}`;
        const connection: WaitingConnection = {
          address,
          begin: () => begun.push(name),
          reject: () => turnedAway.push(name),
        };
        limiter.enqueue(connection);
        return connection;
      }),
  };
}

test('after an idle second a burst of one second is accepted at once, and the rest in the next second', async () => {
  const { clock, begun, turnedAway, come } = openBench(100);
  come('a', 200);
  assert.equal(begun.length, 100);
  await clock.run(500);
  assert.equal(begun.length, 150);
  await clock.run(500);
  assert.equal(begun.length, 200);
  assert.deepEqual(turnedAway, []);
});

test('an idle hour allows no larger burst than an idle second', async () => {
  const { clock, begun, come } = openBench(100);
  await clock.run(3_600_000);
  come('a', 101);
  assert.equal(begun.length, 100);
});

test('a connection from another address does not wait behind a flood', async () => {
  const { clock, begun, turnedAway, come } = openBench(100);
  come('a', 1_000);
  come('b', 1);
  assert.equal(turnedAway.length, 801);
  await clock.run(20);
  assert.deepEqual(begun.slice(100), ['a101', 'b1']);
});

test('a connection that was closed while waiting is not accepted, and takes no place', async () => {
  const { clock, limiter, begun, come } = openBench(1);
  const [, second] = come('a', 2);
  assert.ok(second !== undefined);
  limiter.remove(second);
  limiter.remove(second);
  come('b', 1);
  await clock.run(1_000);
  assert.deepEqual(begun, ['a1', 'b1']);
});

test('no connection is accepted after close', async () => {
  const { clock, limiter, begun, come } = openBench(1);
  come('a', 2);
  limiter.close();
  await clock.run(10_000);
  assert.deepEqual(begun, ['a1']);
});

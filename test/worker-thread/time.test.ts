// The HTTP port of a node in a worker thread judges dates by the node's time, and not by the wall
// clock of its host.
// Slow: it starts threads.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, openNode, systemClock } from '../../src/index.ts';
import type { Layers } from '../../src/node/layers.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { Thread } from '../../src/worker-thread/application/thread.ts';
import { shareTime } from '../../src/worker-thread/thread/news.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const counter = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: command({ public: true }, (state: { count: number }) => ++state.count) },
});

test('a wrong wall clock does not decide which dates are current', async (t) => {
  const hourMs = 3_600_000;
  // Only this thread gets the wrong clock.
  t.mock.method(systemClock, 'wallMs', () => Date.now() - hourMs);
  await using node = await openNode({
    worker: true,
    data: temporaryDirectory(t),
    http: { listen: '127.0.0.1:0' },
    machines: { counter },
    logger() {},
  });
  await node.waitForReady();
  const add = (sentMs: number) =>
    fetch(`${node.http?.url}/v1/services/counter/add`, {
      method: 'POST',
      headers: { 'idempotency-key': `${sentMs}`, 'kommander-sent-ms': `${sentMs}` },
    });
  assert.equal(await (await add(Date.now())).json(), 1);
  assert.match(await (await add(Date.now() - hourMs)).text(), /SESSION_EXPIRED/);
});

test('a command with an idempotency key takes its start time to the thread', async (t) => {
  const options = { data: temporaryDirectory(t), machines: { counter }, logger() {} };
  await using node = await openNode({ ...options, worker: true });
  await node.waitForReady();
  await node.service(counter).add();
  const { mock } = t.mock.method(Thread.prototype, 'call');
  // A call that has waited in this thread has its start time anyway.
  const nowMs = systemClock.monotonicMs();
  const stopped = t.mock.method(systemClock, 'monotonicMs', () => nowMs);
  await node.service(counter).add(undefined, { idempotencyKey: 'order-17' });
  stopped.mock.restore();
  const write = mock.calls.find((call) => call.arguments[0]?.startsWith('replicate'));
  assert.match(JSON.stringify(write?.arguments), /"_began":\{/);
});

test('the shared time follows a correction within a tick', () => {
  const clock = virtualClock({ monotonicMs: 500, wallMs: 10_000 });
  const layers = { settings: { clock, tickMs: 100 }, time: { steadyClock: clock } };
  const offsetMs = new BigInt64Array(1);
  shareTime(layers as unknown as Layers, offsetMs);
  assert.equal(offsetMs[0], 9_500n);
  clock.jumpWall(-3_000);
  clock.advance(100);
  assert.equal(offsetMs[0], 6_500n);
});

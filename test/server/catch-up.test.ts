// A server is ready only when its replicas have caught up since its start, and its peers have found
// it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { catchUpReadsMax, followCatchUp, foundMsMax, newCatchUp } from '../../src/http/catch-up.ts';
import { getReadiness } from '../../src/http/operators/status.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { fakeError, fakeService } from './fake-node.ts';

function fixture(partitionCount = 1) {
  const service = fakeService(partitionCount);
  const { node } = service;
  node.partitionIds = () => [...service.machines.keys()];
  const transport = { isFound: (): boolean => true };
  const catchUp = newCatchUp(node);
  const timers: (() => void)[] = [];
  let nowMs = 0;
  const clock: Clock = {
    ...systemClock,
    monotonicMs: () => nowMs,
    setTimer(_, callback) {
      timers.push(callback);
      return { cancel() {} };
    },
  };
  /** Lets `ms` and a few pauses pass. @returns the answer of /readyz */
  async function after(ms = 0): Promise<string> {
    nowMs += ms;
    for (let turn = 0; turn < 5; turn++, await nextTurn()) timers.shift()?.();
    return JSON.stringify(await getReadiness({ ...service, catchUp }));
  }
  const follow = (): void => void followCatchUp({ node, transport, clock }, catchUp);
  return { service, transport, catchUp, timers, follow, after };
}

test('a node that knows its leaders is ready only when it has caught up and is found', async () => {
  const { service, transport, follow, after } = fixture();
  service.fail(fakeError('READ_TIMEOUT'));
  transport.isFound = () => false;
  follow();
  assert.match(await after(), /partition 1 is catching up/);
  service.heal();
  assert.match(await after(), /has not found this node/);
  transport.isFound = () => true;
  assert.match(await after(), /"status":200/);
});

test('a member that never finds the node delays it for a minute', async () => {
  const { transport, follow, after } = fixture();
  transport.isFound = () => false;
  follow();
  await after();
  assert.match(await after(foundMsMax - 1), /"status":503/);
  assert.match(await after(1), /"status":200/);
});

test('each replica is read once, a page at a time', async () => {
  const { service, follow, after } = fixture(catchUpReadsMax + 1);
  follow();
  assert.equal(service.calls.length, catchUpReadsMax);
  await after();
  assert.equal(service.calls.length, catchUpReadsMax + 1);
});

test('the wait for a leader ends with the partition, or with the node', async () => {
  const { service, catchUp, timers, follow, after } = fixture(2);
  service.leader = undefined;
  follow();
  service.node.partitionIds = () => [1];
  await after();
  assert.deepEqual([...catchUp.behind], [1]);
  service.state = 'closed';
  await after();
  assert.deepEqual([timers, service.calls], [[], []]);
});

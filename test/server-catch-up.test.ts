// A server is ready only when its replicas have caught up since its start.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { catchUpReadsMax, startCatchUp } from '../src/server/catch-up.ts';
import { openHttpApi } from '../src/server/http-api.ts';
import { systemClock } from '../src/time/system-clock.ts';
import { fakeError, fakeService } from './server-fake-node.ts';
import { isReady } from './server-support.ts';
import { until } from './support/until.ts';

function serviceOf(partitionCount: number): ReturnType<typeof fakeService> {
  const service = fakeService(partitionCount);
  service.node.partitionIds = () => [...service.machines.keys()];
  return service;
}

test('a node that knows its leaders is not ready until it has caught up once', async (t) => {
  const service = serviceOf(1);
  service.fail(fakeError('READ_TIMEOUT'));
  const { behind, ended } = startCatchUp(service.node, systemClock);
  const api = await openHttpApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  api.attach({ ...service, behind });
  const url = `http://${api.endpoint}`;
  const reasons = ['partition 1 is catching up'];
  assert.deepEqual(await (await fetch(`${url}/readyz`)).json(), { ready: false, reasons });
  service.heal();
  await ended;
  assert.ok(await isReady(url));
});

test('each replica is read once, a page at a time', async () => {
  const service = serviceOf(catchUpReadsMax + 1);
  const release = service.hold();
  const { behind } = startCatchUp(service.node, systemClock);
  assert.equal(service.calls.length, catchUpReadsMax);
  release();
  await until(() => behind.size === 0);
  assert.equal(service.calls.length, catchUpReadsMax + 1);
});

test('the wait for a leader ends with the partition, or with the node', async () => {
  const service = serviceOf(2);
  service.leader = undefined;
  const { behind, ended } = startCatchUp(service.node, systemClock);
  service.node.partitionIds = () => [1];
  await until(() => behind.size === 1);
  service.state = 'closed';
  let hasEnded = false;
  void ended.then(() => {
    hasEnded = true;
  });
  await until(() => hasEnded);
  assert.deepEqual(service.calls, []);
});

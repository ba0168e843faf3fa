// The bound of the client's queues. `test/node/overload` has their behaviour under load.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KommanderError } from '../../base/errors.ts';
import { callsMax, newAdmission, partitionLanesMax, whenAdmitted } from './admission.ts';

test('a full lane refuses a call at once, and another lane takes one', async () => {
  const caller = { admission: { ...newAdmission(), waitingCallsMax: 2 }, timeoutMs: 600_000 };
  const { promise, resolve } = Promise.withResolvers<void>();
  const write = (): Promise<void> => whenAdmitted(caller, 'keys', {}, () => promise);
  caller.admission.period = { ...caller.admission.period, ageMs: () => 0 };
  const writes = Array.from({ length: callsMax + 2 }, write);
  await assert.rejects(write(), { code: 'QUEUE_FULL', mayHaveCommitted: false });
  assert.equal(await whenAdmitted(caller, '/other', {}, async () => 1), 1);
  resolve();
  await Promise.all(writes);
});

test('only a bounded number of refusing partitions get lanes of their own, and idle ones make room', async () => {
  const caller = { admission: newAdmission(), timeoutMs: 600_000 };
  const details = { limitedBy: 'apply' } as const;
  const refuse = () => Promise.reject(new KommanderError('', { code: 'QUEUE_FULL', details }));
  const call = (fromHash: number, work: () => Promise<void>) =>
    whenAdmitted(caller, 'keys', {}, work, () => ({ fromHash, endHash: fromHash + 1 }));
  const { promise, resolve } = Promise.withResolvers<void>();
  const open: Promise<void>[] = [];
  for (let hash = 0; hash <= partitionLanesMax; hash++) {
    await assert.rejects(call(hash, refuse));
    open.push(call(hash, () => promise));
  }
  const { partitions } = caller.admission.lanes.get('keys') ?? {};
  assert.equal(partitions?.size, partitionLanesMax);
  resolve();
  await Promise.all(open);
  await assert.rejects(call(1_000, refuse));
  assert.deepEqual([...partitions.keys()], [1_000]);
});

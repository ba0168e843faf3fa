// The bound of the client's queues. `test/node/overload` has their behaviour under load.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { callsMax, newAdmission, whenAdmitted } from './admission.ts';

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

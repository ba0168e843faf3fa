// Which sequences of machines count as sharing.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SharedMachines } from './shared-machines.ts';

const [one, other] = [1, 2].map(() => ({ apply() {}, snapshot: () => new Uint8Array(0) }));
const refusal = { code: 'INVALID_OPTION', message: /same object .* for partitions 1 and 2,/ };

test('a replica that returns gets its machine again, and a second partition does not', () => {
  const shared = new SharedMachines(() => true);
  shared.claim(1, one, 'stateMachine');
  shared.claim(1, one, 'stateMachine');
  assert.throws(() => shared.claim(2, one, 'stateMachine'), refusal);
  assert.throws(() => shared.claim(2, one, 'stateMachine'), refusal);
});

test('a machine that was only inspected may serve another partition', () => {
  const shared = new SharedMachines(() => true);
  shared.claim(1, one, 'machines');
  shared.claim(1, other, 'machines');
  shared.claim(2, one, 'machines');
});

test('the machine of a partition that is gone may serve one other partition', () => {
  const shared = new SharedMachines((id) => id !== 3);
  shared.claim(3, one, 'stateMachine');
  shared.claim(1, one, 'stateMachine');
  assert.throws(() => shared.claim(2, one, 'stateMachine'), refusal);
});

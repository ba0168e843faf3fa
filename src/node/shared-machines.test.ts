// Which sequences of machines count as sharing.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SharedMachines } from './shared-machines.ts';

const [one, other] = [1, 2].map(() => ({ apply() {}, snapshot: () => new Uint8Array(0) }));

for (const [what, given, expected] of [
  [
    'a replica that returns',
    [
      [1, one],
      [1, one],
    ],
    [],
  ],
  [
    'a machine that was only inspected',
    [
      [1, one],
      [1, other],
      [2, one],
    ],
    [],
  ],
  [
    'a second partition after a replica has returned',
    [
      [1, one],
      [1, one],
      [2, one],
    ],
    [[1, 2]],
  ],
] as const)
  test(`${what} is ${expected.length > 0 ? '' : 'no '}sharing`, () => {
    const reported: unknown[] = [];
    const shared = new SharedMachines(
      () => {},
      (ids) => reported.push(ids),
    );
    for (const [id, machine] of given) shared.note(id, machine);
    assert.deepEqual(reported, expected);
  });

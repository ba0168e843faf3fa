// The results that receipts keep.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../../base/codec.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import { defineMachine } from '../../../services/machine.ts';
import {
  keptResult,
  keptResults,
  lostResult,
  packedOf,
  packedResult,
  packResult,
  unpackResults,
} from './results.ts';

const place = { partitionId: 1, index: 7 };

function machineWith(encoded: unknown[]): StateMachine {
  return {
    apply() {},
    resultCodec: {
      encode(result) {
        encoded.push(result);
        if (result === 13) throw new Error('unlucky');
        return Buffer.from(JSON.stringify(result));
      },
      decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()) as unknown,
    },
  };
}

test('only small results that cannot change are packed late, and they give the same bytes', () => {
  const encoded: unknown[] = [];
  const large = ['more than twelve', { seat: 'A1' }];
  const results = [1.5, true, null, 'Ada', '?', '', ...large];
  for (const machine of [undefined, machineWith(encoded)]) {
    const kept = results.map((result) => keptResult(machine, result));
    if (machine !== undefined) assert.deepEqual(encoded, large);
    assert.deepEqual(unpackResults(machine, kept, place), results);
    assert.deepEqual(
      kept.map((each) => encode(packedResult, each)),
      results.map((result) => encode(packedResult, packResult(machine, result) ?? '')),
    );
  }
});

test('a small result that its codec refuses is unavailable', () => {
  const machine = machineWith([]);
  const kept = [keptResult(machine, 13)];
  assert.throws(() => unpackResults(machine, kept, place), { code: 'RESULT_UNAVAILABLE' });
});

test('a kept object has the JSON that it had when it was returned', () => {
  const flat = { outcome: 'applied', index: 1 };
  const nested = { seats: [1] };
  const custom = Object.defineProperty({ index: 1 }, 'toJSON', { value: () => 'custom' });
  const kept = [flat, nested, custom, new Date(0)].map((result) => keptResult(undefined, result));
  flat.index = 2;
  nested.seats.push(2);
  assert.deepEqual(unpackResults(undefined, kept, place), [
    { outcome: 'applied', index: 1 },
    { seats: [1] },
    'custom',
    '1970-01-01T00:00:00.000Z',
  ]);
  const throwing = Object.defineProperty({}, 'index', {
    enumerable: true,
    get: () => assert.fail(),
  });
  assert.equal(keptResult(undefined, throwing), lostResult);
});

test("a service's small result is packed late, to the bytes that it had when it was returned", () => {
  const machine = defineMachine({ initial: () => ({}), commands: { run() {} } })(1);
  const results = [{ balance: 5 }, Object.freeze({ balance: 5 }), { id: 'more than twelve' }];
  const bytes = results.map((result) => encode(packedResult, packResult(machine, result) ?? ''));
  const kept = results.map((result) => keptResult(machine, result));
  Object.assign(results[0] ?? {}, { balance: 6 });
  assert.deepEqual(
    kept.map((each) => encode(packedResult, each)),
    bytes,
  );
});

test('receipts share a list only if its result and its codec are the same', () => {
  const machine = machineWith([]);
  const first = keptResults(machine, [true]);
  assert.equal(keptResults(machine, [true]), first);
  assert.notEqual(keptResults(undefined, [true]), first);
  for (const results of [[0], [-0], ['0'], [undefined], [null], [null, 1], [{ seat: 1 }]]) {
    const expected = results.map((result) => keptResult(undefined, result));
    assert.deepEqual(keptResults(undefined, results), expected);
  }
  const seat = { row: 1 };
  keptResults(undefined, [seat]);
  seat.row = 2;
  assert.deepEqual(unpackResults(undefined, keptResults(undefined, [seat]), place), [{ row: 2 }]);
});

test('a result with an empty list is packed late, and later changes of the list do not reach it', () => {
  const machine = defineMachine({ initial: () => ({}), apply: () => {} })(1);
  const result = { isHeld: true, entries: [] as number[] };
  const packed = packResult(machine, result);
  const kept = keptResult(machine, result);
  result.entries.push(1);
  assert.deepEqual(packedOf(kept), packed);
  const shared: never[] = [];
  const odd = [
    { a: shared, b: shared },
    { a: Object.assign([], { b: 1 }) },
    { a: Object.freeze([]) },
  ];
  for (const each of odd)
    assert.deepEqual(packedOf(keptResult(machine, each)), packResult(machine, each));
});

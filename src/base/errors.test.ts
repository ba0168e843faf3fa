// What the compiler knows of the details of errors. `@ts-expect-error` fails the type check when a
// line compiles.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { errorDetailNames } from './error-details.ts';
import {
  errorCatalogue,
  isBlockedSwitch,
  isKommanderError,
  KommanderError,
  UntypedKommanderError,
} from './errors.ts';

test('every code has details of its own, and asking for the code makes them known', () => {
  assert.deepEqual(Object.keys(errorDetailNames).sort(), Object.keys(errorCatalogue).sort());
  const details = { bytes: 3, bytesMax: 2, entryBytesMax: 2 };
  const error: unknown = new KommanderError('too large', { code: 'ENTRY_TOO_LARGE', details });
  assert.ok(isKommanderError(error, 'ENTRY_TOO_LARGE'));
  const { bytesMax }: { readonly bytesMax: number } = error.details;
  assert.equal(bytesMax, 2);
});

test('the library makes no error with other details than those of its code', () => {
  const made = [
    // @ts-expect-error one is missing
    new KommanderError('', { code: 'UNKNOWN_NODE', details: {} }),
    // @ts-expect-error one is of another code
    new KommanderError('', { code: 'ABORTED', details: { nodeId: 'a' } }),
    // @ts-expect-error one has another type
    new KommanderError('', { code: 'UNKNOWN_NODE', details: { nodeId: 1 } }),
  ];
  assert.ok(made.every((error) => error instanceof UntypedKommanderError));
});

test('the errors of a user have whatever details their maker gives them', () => {
  class ShardError extends UntypedKommanderError {}
  const error = new ShardError('lost', { code: 'WAL_FAILED', details: { shard: 3 } });
  assert.ok(isKommanderError(error, 'WAL_FAILED'));
  assert.equal(error.details.shard, 3);
  assert.ok(error instanceof KommanderError);
});

test('a blocked switch is known by its reason', () => {
  const call = { command: 'refund', partitionId: 1, version: 1 };
  const isBlocked = (message: string, more = {}): boolean =>
    isBlockedSwitch(
      new KommanderError(message, { code: 'MACHINE_VERSION', details: { ...call, ...more } }),
    );
  assert.equal(isBlocked('in other words', { reason: 'down' }), true);
  assert.equal(isBlocked('nothing was changed. The switch is under way'), false);
});

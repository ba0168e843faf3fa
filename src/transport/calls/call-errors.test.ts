// What gRPC clients make of a status, and how much of an error reaches them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Code, ConnectError } from '@connectrpc/connect';
import {
  type ErrorCode,
  errorCatalogue,
  UntypedKommanderError as KommanderError,
} from '../../base/errors.ts';
import { callError } from './call-errors.ts';

test('UNAVAILABLE, which libraries repeat by themselves, means that nothing was written', () => {
  const codes = Object.keys(errorCatalogue) as ErrorCode[];
  const unavailable = codes.filter((code) => {
    const error = new KommanderError('it failed', { code });
    return callError(error).code === Code.Unavailable && error.mayHaveCommitted;
  });
  assert.deepEqual(unavailable, []);
  const closed = (mayHaveCommitted: boolean): Code =>
    callError(new KommanderError('closed', { code: 'NODE_CLOSED', mayHaveCommitted })).code;
  assert.deepEqual([closed(false), closed(true)], [Code.Unavailable, Code.Unknown]);
});

test('trailers are short and plain, whatever an error says', () => {
  const long = new KommanderError(`\ud800 ${'ü'.repeat(10_000)}`, {
    ...{ code: 'NOT_LEADER', details: { leader: 'ü\n' } },
  });
  const { message, metadata } = callError(long);
  assert.ok(message.length < 600 && message.isWellFormed());
  assert.equal(metadata.get('kommander-details'), '{"leader":"\\u00fc\\n"}');
  const much = { code: 'NOT_LEADER', details: { leader: 'x'.repeat(5_000) } } as const;
  const cut = callError(new KommanderError('no', much));
  assert.equal(cut.metadata.get('kommander-details'), '{}');
});

test('an aborted wait is a deadline or a cancellation, as the client had it', () => {
  const abortedBy = (cause: unknown): Code =>
    callError(new KommanderError('aborted', { code: 'ABORTED', cause })).code;
  const late = new ConnectError('late', Code.DeadlineExceeded);
  assert.deepEqual([abortedBy(late), abortedBy(undefined)], [Code.DeadlineExceeded, Code.Canceled]);
});

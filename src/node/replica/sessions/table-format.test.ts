// A session table is written and read in slices of a bounded size, whatever fills it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MalformedBytesError } from '../../../base/bytes.ts';
import { compactResult, type PackedResult } from '../../shared/formats/results.ts';
import { newSessionTable, type SessionTable } from '../state/sessions.ts';
import { decodeSessionTable, encodeSessionTable, sliceBytesMin } from './table-format.ts';
import { keep, receiptsOf } from './table-updates.ts';

/** `count` tickets and as many receipts, each of about `bytes`. */
function sessionTableWith(count: number, bytes: number): SessionTable {
  const sessionTable = { ...newSessionTable(), index: count, forgottenStamp: 3 };
  for (let index = 1; index <= count; index++) {
    const data = new Uint8Array(bytes).fill(index);
    const ticket = `t${index}`;
    const terms = { timestamp: 1, deadline: 2, hash: undefined, isKeyed: false, isBatch: false };
    sessionTable.open.set(ticket, { ticket, ...terms, bytes, commands: [{ type: 'note', data }] });
    const result: PackedResult = index % 2 === 0 ? data : 'é'.repeat(bytes / 2);
    keep(sessionTable, {
      place: { partitionId: 1, index, term: 1, timestamp: index },
      sinceIndex: index,
      id: { session: `k${index}`, sequence: 0, stamp: index, fingerprint: 0 },
      ticket: undefined,
      decision: undefined,
      isBatch: false,
      results: [compactResult(result)],
    });
  }
  return sessionTable;
}

function bytesOf(sessionTable: SessionTable): Uint8Array {
  return new Uint8Array(Buffer.concat([...encodeSessionTable(sessionTable)]));
}

/**
 * @returns the session table, and for each pause the records that it had and the bytes that it had
 * been
 *   given
 */
function decoded(bytes: Uint8Array, pieceBytes: number, byteLength = bytes.length) {
  const decoding = decodeSessionTable(bytes.subarray(0, pieceBytes), byteLength);
  const pauses: { readonly count: number; readonly end: number }[] = [];
  let sessionTable = newSessionTable();
  for (let step = decoding.next(), end = pieceBytes; step.done !== true; end += pieceBytes) {
    sessionTable = step.value;
    pauses.push({
      count: sessionTable.open.size + sessionTable.writes.size,
      end: Math.min(end, bytes.length),
    });
    step = decoding.next(end < bytes.length ? bytes.subarray(end, end + pieceBytes) : undefined);
  }
  return { sessionTable, pauses };
}

test('tickets and results are encoded in slices of a bounded size', () => {
  const sizes = [...encodeSessionTable(sessionTableWith(100, 20_000))].map(({ length }) => length);
  assert.ok(sizes.length >= 14);
  assert.ok(Math.max(...sizes) < sliceBytesMin + 20_100);
});

test('a session table is decoded a slice at a time, and holds few bytes that it has not decoded', () => {
  const bytes = bytesOf(sessionTableWith(100, 20_000));
  for (const pieceBytes of [sliceBytesMin, bytes.length]) {
    let lastCount = 0;
    for (const { count, end } of decoded(bytes, pieceBytes).pauses) {
      assert.ok(count - lastCount <= Math.ceil(sliceBytesMin / 20_000));
      assert.ok(end - count * 20_000 <= 2 * pieceBytes);
      lastCount = count;
    }
    assert.equal(lastCount, 200);
  }
});

test('a session table comes back equal wherever its pieces end (slow)', () => {
  const original = sessionTableWith(3, 40);
  const bytes = bytesOf(original);
  for (let pieceBytes = 1; pieceBytes <= bytes.length; pieceBytes++) {
    const { sessionTable } = decoded(bytes, pieceBytes);
    assert.deepEqual([...sessionTable.open], [...original.open]);
    assert.deepEqual([...receiptsOf(sessionTable)], [...receiptsOf(original)]);
    assert.deepEqual(bytesOf(sessionTable), bytes);
  }
});

test('a session table that is cut short is malformed', () => {
  const bytes = bytesOf(sessionTableWith(3, 40));
  for (const byteLength of [bytes.length, bytes.length - 1])
    assert.throws(() => decoded(bytes.subarray(0, -1), 16, byteLength), MalformedBytesError);
});

// Which records of a segment count: those that join, of whole batches.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeHardState } from '../engine/record.ts';
import { encodeBatchRecords, StreamKind, type StreamRecord } from './record.ts';
import { scanSegment } from './scan.ts';

const number = 3;
const segment = { number, name: '0000000003.segment', previousEnd: { crc: 77, batch: 9 } };

function hardState(term: number): StreamRecord {
  const body = encodeHardState({ term, votedFor: 1, commitIndex: 0 });
  return { kind: StreamKind.hardState, partitionId: 1, body };
}

/** Batches of one record each, every one bound to `previousCrcs[i]`, or to the one before. */
function segmentOf(...batches: readonly { readonly batchNumber: number; readonly crc?: number }[]) {
  const bytes = new Uint8Array(4_096);
  let at = 0;
  let crc = 77;
  for (const batch of batches) {
    const { batchNumber } = batch;
    const place = { segmentNumber: number, batchNumber, syncedBatch: batchNumber - 1 };
    const encoded = encodeBatchRecords([hardState(batchNumber)], place, batch.crc ?? crc);
    for (const part of encoded.parts) {
      bytes.set(part, at);
      at += part.byteLength;
    }
    crc = encoded.lastCrc;
  }
  return bytes;
}

test('records are accepted while each follows the previous one, and the first follows the previous segment', () => {
  const whole = segmentOf({ batchNumber: 10 }, { batchNumber: 11 }, { batchNumber: 12 });
  assert.equal(scanSegment(whole, segment).lastBatch, 12);
  const otherCrc = segmentOf({ batchNumber: 10 }, { batchNumber: 11, crc: 5 }, { batchNumber: 12 });
  assert.equal(scanSegment(otherCrc, segment).lastBatch, 10);
  const unrelated = segmentOf({ batchNumber: 10, crc: 5 }, { batchNumber: 11 });
  assert.equal(scanSegment(unrelated, segment).endOffset, 0);
});

test('the numbers of batches must be consecutive', () => {
  const gap = segmentOf({ batchNumber: 10 }, { batchNumber: 12 });
  assert.equal(scanSegment(gap, segment).lastBatch, 10);
});

test('the oldest segment there is may begin with any batch', () => {
  const oldest = { ...segment, previousEnd: { crc: undefined, batch: undefined } };
  const bytes = segmentOf({ batchNumber: 40, crc: 123 }, { batchNumber: 41 });
  assert.equal(scanSegment(bytes, oldest).lastBatch, 41);
});

test('the format of a record does not change: version 1', () => {
  const place = { segmentNumber: 3, batchNumber: 0x1_0000_0001, syncedBatch: 0x1_0000_0000 };
  const { parts, bodyOffsets } = encodeBatchRecords([hardState(7), hardState(8)], place, 0x5a);
  assert.deepEqual(bodyOffsets, [40, 112]);
  assert.deepEqual(
    Buffer.concat(parts)
      .toString('hex')
      .match(/.{1,16}/g),
    [
      '73e37bc201020001',
      '0300000019000000',
      '5a00000001000000',
      '0100000001000000',
      '0000000001000000',
      '0101000060bd7a9e',
      '0700000000000000',
      '0000000000000000',
      '0100000000000000',
      '1d20740701020101',
      '0300000019000000',
      '73e37bc201000000',
      '0100000001000000',
      '0000000001000000',
      '01010000b58ef858',
      '0800000000000000',
      '0000000000000000',
      '0100000000000000',
    ],
  );
});

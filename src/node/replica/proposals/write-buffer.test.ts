// Staged data becomes runs, in place or by a copy, whatever batches are made of it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../base/random.ts';
import { decodeRun, encodeRuns } from '../../../ports/run.ts';
import { decodePayload, type OutgoingPayload, typeBytes } from '../../shared/formats/payload.ts';
import { copiedPayload, layOutStaged } from './write-buffer.ts';

function runsOf(payloads: readonly OutgoingPayload[], term: number): Uint8Array[] {
  for (const payload of payloads) payload.timestamp = term;
  return encodeRuns(layOutStaged(payloads).map((entry, at) => ({ ...entry, index: at + 1, term })));
}

test('the data of a large batch is not copied again, except at its two ends', () => {
  const payloads = Array.from({ length: 1_000 }, () =>
    copiedPayload(typeBytes('put'), new Uint8Array(1_024)),
  );
  const blocks = new Set(payloads.map(({ source }) => source.buffer));
  const runs = runsOf(payloads, 1);
  assert.ok(runs.length >= 16);
  assert.ok(runs.slice(1, -1).every(({ buffer }) => blocks.has(buffer)));
});

test('no run changes when later writes are staged, or its writes are submitted again', () => {
  const random = seededRandom(1);
  const sizes = [0, 16, 120, 5_000, 16_000, 16_001, 17_000];
  const writes: { readonly data: Uint8Array; readonly payload: OutgoingPayload }[] = [];
  const batches = Array.from({ length: 100 }, (_, round) => {
    for (let i = 0; i < 8; i++) {
      const data = new Uint8Array(sizes[Math.floor(random.unit() * sizes.length)] ?? 0).fill(
        writes.length,
      );
      writes.push({ data, payload: copiedPayload(typeBytes('put'), data) });
    }
    const taken = writes.slice(-12).filter(() => random.unit() < 0.9);
    const timestamp = round + 1;
    const runs = runsOf(
      taken.map(({ payload }) => payload),
      timestamp,
    );
    return { runs, expected: taken.map(({ data }) => ({ type: 'put', timestamp, data })) };
  });
  for (const { runs, expected } of batches)
    assert.deepEqual(runs.flatMap(decodeRun).map(decodePayload), expected);
});

// Heartbeats of many partitions in one item: the same messages in the same order, in the bytes of
// the published format, with memory in proportion to the bytes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { testSeed } from '../../../test/support/test-size.ts';
import type { Frame, FrameItem } from '../../ports/transport.ts';
import type { PeerMessage } from '../../raft/types.ts';
import { FrameSchema, HeartbeatRunSchema } from '../generated/kommander/v1/raft_pb.ts';
import { FrameDecoder } from './frame-decoder.ts';
import { FrameEncoder } from './frame-encoder.ts';
import { runRowsMax } from './heartbeat-runs.ts';

function encoded(frame: Frame, frameBytesMax = 1 << 24): Uint8Array[] {
  const options = { frameBytesMax, frameBytesTarget: frameBytesMax, headroomBytes: 0 };
  const { frames, oversizedCount } = new FrameEncoder(options).encode(frame);
  assert.equal(oversizedCount, 0);
  return frames.map(({ chunks }) => new Uint8Array(Buffer.concat(chunks)));
}

function encodedWhole(items: readonly FrameItem[]): Uint8Array {
  const [first, ...others] = encoded({ timestamp: 300, items });
  assert.ok(first !== undefined && others.length === 0);
  return first;
}

/** Heartbeats of partitions 1 … `count`. */
function heartbeats(count: number, readRound?: number): FrameItem[] {
  const message = {
    ...({ type: 'heartbeat', from: 1, to: 2 } as const),
    ...{ term: 300, leaderCommit: 70_000, readRound },
  };
  return Array.from({ length: count }, (_, i) => ({ kind: 'raft', partitionId: i + 1, message }));
}

test('the bytes of a run of heartbeats are the golden ones', () => {
  const golden = [
    '08ac0212259a0122080110021a0401010101',
    '2208ac02ac02ac02ac022a0cf0a204f0a204f0a204f0a204',
  ].join('');
  assert.equal(Buffer.from(encodedWhole(heartbeats(4))).toString('hex'), golden);
});

const number = fc.oneof(fc.nat(300), fc.maxSafeNat(), fc.constant(Number.MAX_SAFE_INTEGER));
const replica = fc.constantFrom(1, 2, 2 ** 31 - 1);
const round = fc.option(number, { nil: undefined, freq: 2 });
const envelope = { from: replica, to: fc.constant(3), term: number };
const message: fc.Arbitrary<PeerMessage> = fc.oneof(
  fc.record({
    ...{ type: fc.constant('heartbeat' as const), ...envelope },
    ...{ leaderCommit: number, readRound: round },
  }),
  fc.record({ type: fc.constant('heartbeatResponse' as const), ...envelope, readRound: round }),
  fc.record({ type: fc.constant('timeoutNow' as const), ...envelope }),
);
/**
 * Partitions with the messages of one template, so that there are runs, and in between their ends.
 */
const items: fc.Arbitrary<FrameItem[]> = fc
  .array(
    fc.record({
      template: message,
      ids: fc.array(fc.oneof(fc.nat(40), fc.nat(2 ** 31 - 1)), { maxLength: 12 }),
      isSorted: fc.boolean(),
      term: number,
    }),
    { maxLength: 6 },
  )
  .map((groups) =>
    groups.flatMap(({ template, ids, isSorted, term }) =>
      (isSorted ? ids.sort((a, b) => a - b) : ids).map((partitionId, i) => ({
        ...{ kind: 'raft' as const, partitionId },
        message: i % 2 === 0 ? { ...template } : { ...template, term },
      })),
    ),
  );

test('every mixture of heartbeats arrives as it was sent, in order (slow)', async () => {
  await fc.assert(
    fc.property(items, (sent) => {
      const bytes = encodedWhole(sent);
      assert.deepEqual(new FrameDecoder().decode(bytes).frame.items, sent);
      const foreign = fromBinary(FrameSchema, bytes);
      assert.deepEqual(Buffer.from(toBinary(FrameSchema, foreign)), Buffer.from(bytes));
    }),
    { seed: testSeed, numRuns: 500 },
  );
});

test('a run has a maximum length, and fits into every frame', () => {
  const sent = heartbeats(3 * runRowsMax + 5);
  assert.equal(fromBinary(FrameSchema, encodedWhole(sent)).items.length, 4);
  const largest = heartbeats(3 * runRowsMax, Number.MAX_SAFE_INTEGER);
  for (const frameBytesMax of [150, 400, 2_000, 65_536]) {
    const frames = encoded({ timestamp: 1, items: largest }, frameBytesMax);
    assert.ok(frames.every(({ byteLength }) => byteLength <= frameBytesMax));
    const received = frames.flatMap((bytes) => new FrameDecoder().decode(bytes).frame.items);
    assert.deepEqual(received, largest);
  }
});

test('a damaged or too long run is skipped as a whole', () => {
  const columns = { partitionSteps: [1, 1], terms: [1n, 1n], leaderCommits: [1n, 1n] };
  const ones = Array.from({ length: runRowsMax + 1 }, () => 1n);
  const whole = { from: 1, to: 2, ...columns, readRounds: [] as bigint[] };
  const broken: readonly [Partial<typeof whole>, RegExp][] = [
    [{ terms: [1n] }, /cut off/],
    [{ terms: [1n, 1n, 1n] }, /columns of a run differ/],
    [{ leaderCommits: [] }, /cut off/],
    [{ readRounds: [1n] }, /cut off/],
    [{ from: 0 }, /replica id 0/],
    [{ partitionSteps: [2 ** 31 - 1, 1] }, /partition 2147483648/],
    [{ partitionSteps: [], terms: [], leaderCommits: [] }, /without heartbeats/],
    [{ partitionSteps: ones.map(Number), terms: ones, leaderCommits: ones }, /more than 1024/],
  ];
  const decoded = (parts: Partial<typeof whole>): ReturnType<FrameDecoder['decode']> => {
    const value = create(HeartbeatRunSchema, { ...whole, ...parts });
    const frame = create(FrameSchema, { items: [{ item: { case: 'heartbeats', value } }] });
    return new FrameDecoder().decode(toBinary(FrameSchema, frame));
  };
  for (const [parts, problem] of broken) {
    const { frame, skippedCount, firstProblem } = decoded(parts);
    assert.deepEqual(frame.items, []);
    assert.equal(skippedCount, 1);
    assert.match(firstProblem ?? '', problem);
  }
  assert.equal(decoded({}).frame.items.length, 2);
});

// Compares our codec with the code generated from the .proto: every item and message, in both
// directions, byte for byte. Also decodes random and damaged bytes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { entries, frame, items, messages } from '../../../test/support/arbitrary-frames.ts';
import { testSeed } from '../../../test/support/test-size.ts';
import { isKommanderError } from '../../base/errors.ts';
import { layOutRun } from '../../ports/run.ts';
import type { Frame, FrameItem } from '../../ports/transport.ts';
import { type Entry, EntryKind, type PeerMessage, payloadOf } from '../../raft/types.ts';
import { FrameItemSchema, FrameSchema } from '../generated/kommander/v1/raft_pb.ts';
import { FrameDecoder } from './frame-decoder.ts';
import { FrameEncoder } from './frame-encoder.ts';

const runs = { seed: testSeed, numRuns: 300 };

/** What tests of entries compare: everything but where the payload lies. */
function plainEntry({ index, term, kind, ...place }: Entry): object {
  return { index, term, kind, payload: [...payloadOf({ index, term, kind, ...place })] };
}

function encodeWhole(value: Frame): Uint8Array {
  const encoder = new FrameEncoder({
    frameBytesMax: 1 << 24,
    frameBytesTarget: 1 << 24,
    headroomBytes: 0,
  });
  const { frames, oversizedCount } = encoder.encode(value);
  assert.equal(oversizedCount, 0);
  assert.equal(frames.length, 1);
  const joined = Buffer.concat(frames[0]?.chunks ?? []);
  assert.equal(joined.byteLength, frames[0]?.byteLength);
  return new Uint8Array(joined);
}

/** A frame in a form that deep equality can compare. */
function plain(value: Frame): unknown {
  return JSON.parse(
    JSON.stringify(
      {
        timestamp: value.timestamp,
        items: value.items.map((item) =>
          item.kind === 'raft' && item.message.type === 'appendEntries'
            ? {
                ...item,
                message: { ...item.message, entries: item.message.entries.map(plainEntry) },
              }
            : item,
        ),
      },
      (_, one: unknown) => (one instanceof Uint8Array ? [...one] : one),
    ),
  );
}

test('every frame arrives as it was sent, and its bytes are those of the published format (slow)', async () => {
  await fc.assert(
    fc.property(frame, (sent) => {
      const encoded = encodeWhole(sent);
      const foreign = fromBinary(FrameSchema, encoded);
      assert.equal(foreign.items.length, sent.items.length);
      assert.ok(foreign.items.every((item) => item.$unknown === undefined));
      assert.deepEqual(Buffer.from(toBinary(FrameSchema, foreign)), Buffer.from(encoded));
      const { frame: received, skippedCount } = new FrameDecoder().decode(encoded);
      assert.equal(skippedCount, 0);
      assert.deepEqual(plain(received), plain(sent));
    }),
    runs,
  );
});

for (const [type, message] of Object.entries(messages)) {
  test(`the published format carries ${type} in the field of that name`, async () => {
    await fc.assert(
      fc.property(message, (sent) => {
        const encoded = encodeWhole({
          timestamp: 1,
          items: [{ kind: 'raft', partitionId: 3, message: sent }],
        });
        const [item] = fromBinary(FrameSchema, encoded).items;
        assert.equal(item?.partitionId, 3);
        assert.equal(item?.item.case, type);
        const fields = item?.item.value as unknown as Record<string, unknown>;
        for (const [name, value] of Object.entries(sent)) {
          if (typeof value === 'number') assert.equal(Number(fields[name]), value, name);
          if (typeof value === 'boolean') assert.equal(fields[name], value, name);
          if (value === undefined) assert.equal(fields[name], undefined, name);
        }
      }),
      { ...runs, numRuns: 50 },
    );
  });
}

for (const [kind, arbitrary] of Object.entries(items)) {
  test(`an item of kind ${kind} arrives as it was sent (slow)`, async () => {
    await fc.assert(
      fc.property(arbitrary, (sent) => {
        const { frame: received } = new FrameDecoder().decode(
          encodeWhole({ timestamp: 1, items: [sent] }),
        );
        assert.deepEqual(plain(received), plain({ timestamp: 1, items: [sent] }));
      }),
      { ...runs, numRuns: 50 },
    );
  });
}

const heartbeat = {
  kind: 'raft',
  partitionId: 1,
  message: {
    type: 'heartbeat',
    from: 1,
    to: 2,
    term: 300,
    leaderCommit: 70_000,
    readRound: undefined,
  },
} as const satisfies FrameItem;

test('the bytes of a heartbeat are the golden ones', () => {
  const encoded = encodeWhole({ timestamp: 300, items: [heartbeat] });
  assert.equal(Buffer.from(encoded).toString('hex'), '08ac02120f0801320b0801100218ac0220f0a204');
});

function heartbeats(count: number): Frame {
  return { timestamp: 7, items: Array.from({ length: count }, () => heartbeat) };
}

test('the other items of a frame are kept when one is damaged', () => {
  const good = toBinary(FrameSchema, fromBinary(FrameSchema, encodeWhole(heartbeats(2))));
  // Replica id 0, an unknown kind, a body that is cut off, and a run with a bad checksum.
  const broken = [
    [0x12, 0x04, 0x32, 0x02, 0x10, 0x02],
    [0x12, 0x05, 0xa2, 0x06, 0x02, 0x08, 0x01],
    [0x12, 0x04, 0x32, 0x02, 0x10, 0x80],
    [0x12, 0x0c, 0x12, 0x0a, 0x08, 0x01, 0x10, 0x02, 0x3a, 0x04, 1, 2, 3, 4],
  ];
  const frameBytes = Buffer.concat([good, ...broken.map((one) => Buffer.from(one)), good]);
  const decoded = new FrameDecoder().decode(new Uint8Array(frameBytes));
  assert.equal(decoded.frame.items.length, 4);
  assert.equal(decoded.skippedCount, 4);
  assert.match(decoded.firstProblem ?? '', /replica id 0/);
});

test('a damaged run is skipped (slow)', async () => {
  await fc.assert(
    fc.property(entries, fc.nat(), (log, at) => {
      fc.pre(log.entries.length > 0);
      const message: PeerMessage = {
        type: 'appendEntries',
        from: 1,
        to: 2,
        term: 9,
        prevLogTerm: 1,
        leaderCommit: 0,
        ...log,
      };
      const encoded = fromBinary(
        FrameSchema,
        encodeWhole({ timestamp: 1, items: [{ kind: 'raft', partitionId: 1, message }] }),
      );
      const value = encoded.items[0]?.item;
      assert.ok(value?.case === 'appendEntries');
      const run = value.value.runs[0] as Uint8Array;
      // The reserved bytes 1 … 3 are outside of the checksum.
      const position = at % run.byteLength;
      fc.pre(position === 0 || position > 3);
      run[position] = (run[position] as number) ^ 0x10;
      const decoded = new FrameDecoder().decode(toBinary(FrameSchema, encoded));
      assert.equal(decoded.frame.items.length, 0);
      assert.equal(decoded.skippedCount, 1);
    }),
    { ...runs, numRuns: 60 },
  );
});

test('entries with a gap between runs or after the previous index are skipped', () => {
  const payload = { kind: EntryKind.normal, byteLength: 0, write: () => {} };
  const [first, second] = [layOutRun([payload]), layOutRun([payload])];
  const log = [
    { index: 5, term: 2, ...(first[0] as (typeof first)[number]) },
    { index: 7, term: 2, ...(second[0] as (typeof second)[number]) },
  ];
  for (const [prevLogIndex, list] of [
    [4, log],
    [3, log.slice(0, 1)],
  ] as const) {
    const message: PeerMessage = {
      type: 'appendEntries',
      from: 1,
      to: 2,
      term: 9,
      prevLogIndex,
      prevLogTerm: 1,
      leaderCommit: 0,
      entries: list,
    };
    const decoded = new FrameDecoder().decode(
      encodeWhole({ timestamp: 1, items: [{ kind: 'raft', partitionId: 1, message }] }),
    );
    assert.equal(decoded.skippedCount, 1);
    assert.match(decoded.firstProblem ?? '', /where \d is next/);
  }
});

test('unknown fields are skipped', () => {
  const known = encodeWhole(heartbeats(1));
  const item = create(FrameItemSchema, fromBinary(FrameSchema, known).items[0]);
  const unknown = Buffer.from([
    0xf8, 0x01, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1,
  ]);
  const withUnknown = Buffer.concat([toBinary(FrameItemSchema, item), unknown]);
  const decoded = new FrameDecoder().decode(
    new Uint8Array(
      Buffer.concat([unknown, Buffer.from([0x12, withUnknown.byteLength]), withUnknown, unknown]),
    ),
  );
  assert.equal(decoded.skippedCount, 0);
  assert.deepEqual(decoded.frame.items, [heartbeat]);
});

test('a frame with too many damaged items is refused', () => {
  const broken = Buffer.from([0x12, 0x04, 0x32, 0x02, 0x10, 0x02]);
  const some = new Uint8Array(Buffer.concat(Array.from({ length: 64 }, () => broken)));
  assert.equal(new FrameDecoder().decode(some).skippedCount, 64);
  const many = new Uint8Array(Buffer.concat(Array.from({ length: 65 }, () => broken)));
  assert.throws(() => new FrameDecoder().decode(many), isMalformed);
});

function isMalformed(error: unknown): boolean {
  return isKommanderError(error, 'MALFORMED_MESSAGE');
}

test('random and damaged bytes are either decoded or refused with MALFORMED_MESSAGE (slow)', async () => {
  const decoder = new FrameDecoder();
  const damaged = fc
    .tuple(frame, fc.array(fc.tuple(fc.nat(), fc.nat(255))))
    .map(([value, edits]) => {
      const encoded = encodeWhole(value);
      for (const [at, byte] of edits) encoded[at % Math.max(1, encoded.byteLength)] = byte;
      return encoded;
    });
  await fc.assert(
    fc.property(fc.oneof(fc.uint8Array({ maxLength: 200 }), damaged), (garbage) => {
      try {
        decoder.decode(garbage);
      } catch (error) {
        if (!isMalformed(error)) throw error;
      }
      assert.equal(decoder.decode(encodeWhole(heartbeats(1))).frame.items.length, 1);
    }),
    { ...runs, numRuns: 1_000 },
  );
});

test('a truncated frame is refused unless it is cut between items', () => {
  const whole = encodeWhole(heartbeats(3));
  const itemBytes = (whole.byteLength - 2) / 3;
  for (let length = 0; length < whole.byteLength; length++) {
    const cut = whole.subarray(0, length);
    const isBoundary = length === 0 || (length >= 2 && (length - 2) % itemBytes === 0);
    if (isBoundary) new FrameDecoder().decode(cut);
    else assert.throws(() => new FrameDecoder().decode(cut), isMalformed, `cut at ${length}`);
  }
});

test('large frames are split between items, and an item above the maximum is left out', () => {
  const payload = new Uint8Array(1_000).fill(5);
  const propose = (size: number): FrameItem => ({
    kind: 'propose',
    partitionId: 1,
    requestId: size,
    payloads: Array.from({ length: size }, () => payload),
  });
  const encoder = new FrameEncoder({
    frameBytesMax: 20_000,
    frameBytesTarget: 8_000,
    headroomBytes: 5,
  });
  const sent = [propose(5), propose(30), heartbeat, propose(5), propose(18), propose(1), heartbeat];
  const { frames, oversizedCount } = encoder.encode({ timestamp: 11, items: sent });
  assert.equal(oversizedCount, 1);
  assert.ok(frames.length > 1);
  const received: FrameItem[] = [];
  for (const { chunks, byteLength } of frames) {
    assert.ok(byteLength - 5 <= 20_000);
    const decoded = new FrameDecoder().decode(new Uint8Array(Buffer.concat(chunks)).subarray(5));
    assert.equal(decoded.frame.timestamp, 11);
    received.push(...decoded.frame.items);
  }
  assert.deepEqual(
    plain({ timestamp: 1, items: received }),
    plain({ timestamp: 1, items: sent.filter((item) => item !== sent[1]) }),
  );
});

test('a large run is sent without copying its entries', () => {
  const [proposed] = layOutRun([
    {
      kind: EntryKind.normal,
      byteLength: 100_000,
      write: (target, offset) => target.fill(9, offset),
    },
  ]);
  assert.ok(proposed !== undefined);
  const message: PeerMessage = {
    type: 'appendEntries',
    from: 1,
    to: 2,
    term: 3,
    prevLogIndex: 0,
    prevLogTerm: 0,
    leaderCommit: 0,
    entries: [{ index: 1, term: 3, ...proposed }],
  };
  const encoder = new FrameEncoder({
    frameBytesMax: 1 << 20,
    frameBytesTarget: 1 << 20,
    headroomBytes: 5,
  });
  const [first] = encoder.encode({
    timestamp: 1,
    items: [{ kind: 'raft', partitionId: 1, message }],
  }).frames;
  assert.equal(first?.chunks[1], proposed.bytes);
});

test('a piece of a snapshot is sent without copying its bytes', () => {
  const bytes = new Uint8Array(100_000);
  const snapshot = { index: 7, byteLength: 2 ** 40, checksum: 2 ** 32 - 1 };
  const encoder = new FrameEncoder({
    frameBytesMax: 1 << 20,
    frameBytesTarget: 1 << 20,
    headroomBytes: 5,
  });
  const piece: FrameItem = {
    kind: 'snapshotPiece',
    partitionId: 1,
    snapshot,
    offset: 2 ** 39,
    checksum: 5,
    bytes,
  };
  const [first] = encoder.encode({ timestamp: 1, items: [piece] }).frames;
  assert.ok(first?.chunks[1] === bytes);
});

test('a frame that fails to encode does not affect the next one', () => {
  const encoder = new FrameEncoder({
    frameBytesMax: 1 << 20,
    frameBytesTarget: 1 << 20,
    headroomBytes: 0,
  });
  const broken: PeerMessage = { ...heartbeat.message, leaderCommit: -1 };
  const frame = { ...heartbeats(2), items: [heartbeat, { ...heartbeat, message: broken }] };
  assert.throws(() => encoder.encode(frame), /numbers on the wire are not negative/);
  const [next] = encoder.encode(heartbeats(1)).frames;
  assert.deepEqual(Buffer.concat(next?.chunks ?? []), Buffer.from(encodeWhole(heartbeats(1))));
});

test('a small entry does not keep the received chunk in memory', () => {
  const [proposed] = layOutRun([{ kind: EntryKind.normal, byteLength: 3, write: () => {} }]);
  assert.ok(proposed !== undefined);
  const message: PeerMessage = {
    type: 'appendEntries',
    from: 1,
    to: 2,
    term: 3,
    prevLogIndex: 0,
    prevLogTerm: 0,
    leaderCommit: 0,
    entries: [{ index: 1, term: 3, ...proposed }],
  };
  const encoded = encodeWhole({ timestamp: 1, items: [{ kind: 'raft', partitionId: 1, message }] });
  const chunk = new Uint8Array(65_536);
  chunk.set(encoded, 100);
  const { frame: received } = new FrameDecoder().decode(
    chunk.subarray(100, 100 + encoded.byteLength),
  );
  const [item] = received.items;
  assert.ok(item?.kind === 'raft' && item.message.type === 'appendEntries');
  assert.ok((item.message.entries[0]?.bytes.buffer.byteLength ?? 0) <= 1_024);
});

test('the answer to a call shares its buffer with nothing, so that its caller may transfer it', () => {
  const outcome = { refused: undefined, mayHaveCommitted: false };
  const answer = { kind: 'callResponse', requestId: 1, bytes: Uint8Array.of(1, 2, 3) } as const;
  const encoded = encodeWhole({ timestamp: 1, items: [{ ...answer, ...outcome }] });
  const chunk = new Uint8Array(65_536);
  chunk.set(encoded);
  const [item] = new FrameDecoder().decode(chunk.subarray(0, encoded.byteLength)).frame.items;
  assert.ok(item?.kind === 'callResponse');
  assert.deepEqual(new Uint8Array(item.bytes.buffer), answer.bytes);
});

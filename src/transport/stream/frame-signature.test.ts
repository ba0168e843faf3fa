// Compares signed frames with an HMAC computed here, and changes them in every possible way.

import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { test } from 'node:test';
import { isKommanderError } from '../../base/errors.ts';
import { sampleItems } from '../../testing/contracts/transport/sample-frames.ts';
import { FrameDecoder } from '../frames/frame-decoder.ts';
import { type EncodedFrame, FrameEncoder } from '../frames/frame-encoder.ts';
import { FrameChecker, FrameSigner, signatureFieldBytes } from './frame-signature.ts';
import { prefixBytes, sealPrefix } from './grpc-framing.ts';

const key = Uint8Array.from({ length: 32 }, (_, at) => at * 7);

/** A frame of `byteLength` bytes behind its headroom, cut after `cuts` of them. */
function frameOf(byteLength: number, ...cuts: readonly number[]): EncodedFrame {
  const bytes = Buffer.alloc(prefixBytes + byteLength);
  for (let at = 0; at < byteLength; at++) bytes[prefixBytes + at] = at * 31 + (at >>> 8);
  const ends = [...cuts.map((cut) => cut + prefixBytes), bytes.byteLength];
  const chunks = ends.map((end, at) => bytes.subarray(ends[at - 1] ?? 0, end));
  return { chunks, byteLength: bytes.byteLength };
}

function messageOf({ chunks, byteLength }: EncodedFrame): Buffer {
  const bytes = Buffer.concat(chunks);
  assert.equal(bytes.byteLength, byteLength);
  return bytes.subarray(prefixBytes);
}

/** The message that `frame` is to become as number `number` of a stream. */
function expectedMessage(frame: EncodedFrame, number: number): Buffer {
  const body = messageOf(frame);
  const counted = Buffer.alloc(8);
  counted.writeBigUInt64LE(BigInt(number));
  const signature = createHmac('sha256', key).update(counted).update(body).digest();
  return Buffer.concat([body, Buffer.from([0x7a, 0x20]), signature]);
}

function refuses(checker: FrameChecker, message: Uint8Array, what: string): void {
  assert.throws(
    () => checker.check(message),
    (error) => isKommanderError(error, 'NOT_AUTHENTICATED'),
    what,
  );
}

const sizes = [0, 1, 16, 200, 4_091, 4_092, 5_000, 16_383, 16_384, 16_385, 1_048_576];

test('a frame ends with an HMAC-SHA256 over its number and all bytes before, however it is split into chunks', () => {
  const signer = new FrameSigner(key);
  const checker = new FrameChecker(key);
  let number = 0;
  for (const size of sizes) {
    for (const cuts of [[], [size >>> 1], [0], [size >>> 2, size >>> 1, size]]) {
      const frame = frameOf(size, ...cuts);
      const before = messageOf(frame);
      const message = messageOf(signer.sign(frame));
      assert.ok(message.equals(expectedMessage(frame, number)), `${size} bytes, cut at ${cuts}`);
      assert.deepEqual(checker.check(message), message.subarray(0, size));
      assert.ok(before.equals(messageOf(frame)), 'what was given is not changed');
      number += 1;
    }
  }
});

test('signatures stay as they are', () => {
  const signer = new FrameSigner(key);
  const [first, second] = [signer.sign(frameOf(3)), signer.sign(frameOf(3))];
  assert.equal(
    messageOf(first).toString('hex'),
    '001f3e7a20e313d7acbabf7287190293ab9d1e17e1bb1623cacd120fbdc4ec876d2902fbd1',
  );
  assert.equal(
    messageOf(second).toString('hex'),
    '001f3e7a204c2c0176c3247ddab280e8a09ed11bce5eb564d687e64e2f084f9ec015123d9e',
  );
});

test('a decoder that does not know signatures skips them', () => {
  const encoder = new FrameEncoder({
    ...{ frameBytesMax: 4_194_304, frameBytesTarget: 1_048_576, headroomBytes: prefixBytes },
  });
  const signer = new FrameSigner(key);
  const checker = new FrameChecker(key);
  const { frames } = encoder.encode({ timestamp: 7, items: sampleItems });
  for (const frame of frames) {
    const signed = signer.sign(frame);
    sealPrefix(signed);
    const wire = Buffer.concat(signed.chunks);
    assert.equal(wire.readUInt32BE(1), wire.byteLength - prefixBytes);
    const message = wire.subarray(prefixBytes);
    const plain = new FrameDecoder().decode(messageOf(frame));
    assert.deepEqual(new FrameDecoder().decode(message), plain);
    assert.deepEqual(new FrameDecoder().decode(checker.check(message)), plain);
  }
});

test('a frame that is repeated, missing or out of order is refused', () => {
  const signer = new FrameSigner(key);
  const [a, b, c] = [16, 16, 16].map((size) => messageOf(signer.sign(frameOf(size))));
  assert.ok(a !== undefined && b !== undefined && c !== undefined);
  const orders = { repeated: [a, a], leftOut: [a, c], swapped: [b, a], fromTheMiddle: [b] };
  for (const [what, messages] of Object.entries(orders)) {
    const checker = new FrameChecker(key);
    for (const message of messages.slice(0, -1))
      if (message === a) checker.check(message);
      else refuses(checker, message, what);
    refuses(checker, messages.at(-1) ?? a, what);
  }
});

test('a frame with one changed bit, anywhere, is refused', () => {
  const message = messageOf(new FrameSigner(key).sign(frameOf(24)));
  for (let bit = 0; bit < message.byteLength * 8; bit++) {
    const changed = Uint8Array.from(message);
    changed[bit >>> 3] = (changed[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
    refuses(new FrameChecker(key), changed, `bit ${bit}`);
  }
  const large = messageOf(new FrameSigner(key).sign(frameOf(20_000)));
  for (const at of [0, 10_000, 19_999, 20_005, 20_033]) {
    const changed = Uint8Array.from(large);
    changed[at] = (changed[at] ?? 0) ^ 1;
    refuses(new FrameChecker(key), changed, `byte ${at}`);
  }
});

test('a frame that is cut off, longer, not signed, or signed under another key is refused', () => {
  const message = messageOf(new FrameSigner(key).sign(frameOf(24)));
  for (let length = 0; length < message.byteLength; length++)
    refuses(new FrameChecker(key), message.subarray(0, length), `${length} bytes`);
  refuses(new FrameChecker(key), Buffer.concat([message, Buffer.alloc(1)]), 'longer');
  refuses(new FrameChecker(key), messageOf(frameOf(24 + signatureFieldBytes)), 'not signed');
  refuses(new FrameChecker(key.toReversed()), message, 'another key');
});

test('several streams can be signed in turns', () => {
  const keys = [key, key.toReversed()];
  const streams = keys.map((each) => ({
    signer: new FrameSigner(each),
    checker: new FrameChecker(each),
  }));
  for (let round = 0; round < 3; round++) {
    const messages = streams.map(({ signer }) => messageOf(signer.sign(frameOf(round * 40))));
    for (const [at, { checker }] of streams.entries())
      assert.equal(checker.check(messages[at] ?? key).byteLength, round * 40);
  }
});

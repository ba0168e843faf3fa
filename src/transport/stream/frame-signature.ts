// Signs and checks the frames (batches of messages) of a stream with a shared secret. The signature
// is the last field of a frame: an HMAC-SHA256 over the frame's number on the stream and all bytes
// before the field. Both sides count the number and do not send it, so that a frame that is
// repeated, missing or out of order fails like a changed one.
//
// For small frames the two hashes of HMAC are computed here, without allocating: 1.1 µs to sign or
// check a frame of 16 to 200 bytes, where `createHmac` takes 1.8 µs. Above 16 KiB it makes no
// difference: 0.7 ms for 1 MiB.

import { createHmac, hash, timingSafeEqual } from 'node:crypto';
import { assert, must } from '../../base/assert.ts';
import { writeUint53 } from '../../base/bytes.ts';
import type { EncodedFrame } from '../frames/frame-encoder.ts';
import { bytesTag, frameField } from '../frames/wire-fields.ts';
import { notAuthenticated } from '../protocol/errors.ts';
import { proofBytes } from '../security/secret-proof.ts';
import { prefixBytes } from './grpc-framing.ts';

/** Bytes that a signature adds to a frame. The receiver's size limit must include them. */
export const signatureFieldBytes = 34;
/** The first byte of the field. Its length follows. */
const signatureTag: number = bytesTag(frameField.signature);
/**
 * A last chunk up to this size is copied into the buffer of the signature: one more chunk costs
 * more than the copy.
 */
const copyBytesMax = 4_096;
/** Frames up to this size are copied and hashed in one call. */
const oneCallBytesMax = 16_384;

/** The block size of SHA-256. */
const blockBytes = 64;
/** The inner key and the frame's number. */
const headBytes: number = blockBytes + 8;

/** Signs the frames of one stream. */
export class FrameSigner {
  readonly #signatures: Signatures;

  /** @param key from `frameKey` */
  constructor(key: Uint8Array) {
    this.#signatures = new Signatures(key);
  }

  /**
   * Numbers and signs `frame`. Every signed frame must be sent, in the order of the calls, so sign
   * a frame only when it can no longer be dropped.
   *
   * @param frame with `prefixBytes` of headroom, which is not signed; call `sealPrefix` afterwards
   */
  sign(frame: EncodedFrame): EncodedFrame {
    const { chunks, byteLength } = frame;
    const last = must(chunks.at(-1), 'a frame has a chunk for its headroom');
    const copiedBytes = last.byteLength <= copyBytesMax ? last.byteLength : 0;
    const tail = Buffer.allocUnsafe(copiedBytes + signatureFieldBytes);
    if (copiedBytes > 0) tail.set(last);
    tail[copiedBytes] = signatureTag;
    tail[copiedBytes + 1] = proofBytes;
    tail.write(this.#signatures.next(chunks, prefixBytes), copiedBytes + 2, 'latin1');
    return {
      chunks: [...(copiedBytes > 0 ? chunks.slice(0, -1) : chunks), tail],
      byteLength: byteLength + signatureFieldBytes,
    };
  }
}

/** Checks the frames of one stream. */
export class FrameChecker {
  readonly #signatures: Signatures;
  readonly #expected: Buffer = Buffer.alloc(proofBytes);

  /** @param key from `frameKey` */
  constructor(key: Uint8Array) {
    this.#signatures = new Signatures(key);
  }

  /**
   * Checks the next message of the stream, and returns a view of it without its signature.
   *
   * @throws NOT_AUTHENTICATED it is not signed, or not what was signed at this position; the stream
   *   must end
   */
  check(message: Uint8Array): Uint8Array {
    const bodyBytes = message.byteLength - signatureFieldBytes;
    const isSigned =
      bodyBytes >= 0 &&
      message[bodyBytes] === signatureTag &&
      message[bodyBytes + 1] === proofBytes;
    if (!isSigned) throw notAuthenticated('a frame is not signed');
    const body = message.subarray(0, bodyBytes);
    this.#expected.write(this.#signatures.next([body], 0), 'latin1');
    if (!timingSafeEqual(this.#expected, message.subarray(bodyBytes + 2)))
      throw notAuthenticated(
        'the signature of a frame is wrong: it was changed, repeated or left out',
      );
    return body;
  }
}

/** Buffer for small frames, shared by all streams. */
const scratch: Buffer = Buffer.allocUnsafeSlow(headBytes + oneCallBytesMax);

/** The signatures of one stream in the order of its frames. */
class Signatures {
  readonly #key: Uint8Array;
  /** Input of the inner hash: the first key block and the frame's number. */
  readonly #innerInput: Uint8Array;
  /** Input of the outer hash: the second key block and the inner hash. */
  readonly #outerInput: Buffer;
  /** Number of the next frame. */
  #number = 0;

  constructor(key: Uint8Array) {
    assert(key.byteLength === proofBytes, 'a frame key is a hash');
    this.#key = key;
    this.#innerInput = new Uint8Array(headBytes).fill(0x36, 0, blockBytes);
    this.#outerInput = Buffer.alloc(blockBytes + proofBytes, 0x5c);
    for (const [at, byte] of key.entries()) {
      this.#innerInput[at] = byte ^ 0x36;
      this.#outerInput[at] = byte ^ 0x5c;
    }
  }

  /**
   * The signature of the next frame, one character per byte.
   *
   * @param skippedBytes headroom in the first chunk, which is not part of the message; shorter than
   *   the frame's number
   */
  next(chunks: readonly Uint8Array[], skippedBytes: number): string {
    writeUint53(this.#innerInput, blockBytes, this.#number);
    this.#number += 1;
    let end = headBytes - skippedBytes;
    for (const chunk of chunks) end += chunk.byteLength;
    if (end > scratch.byteLength) return this.#signLarge(chunks, skippedBytes);
    let at = headBytes - skippedBytes;
    for (const chunk of chunks) {
      scratch.set(chunk, at);
      at += chunk.byteLength;
    }
    // The head is written last, since it overwrites the headroom.
    scratch.set(this.#innerInput);
    this.#outerInput.write(
      hash('sha256', scratch.subarray(0, end), 'binary'),
      blockBytes,
      'latin1',
    );
    return hash('sha256', this.#outerInput, 'binary');
  }

  #signLarge(chunks: readonly Uint8Array[], skippedBytes: number): string {
    const hmac = createHmac('sha256', this.#key).update(this.#innerInput.subarray(blockBytes));
    for (const [at, chunk] of chunks.entries())
      hmac.update(at === 0 ? chunk.subarray(skippedBytes) : chunk);
    return hmac.digest('binary');
  }
}

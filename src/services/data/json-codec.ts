// Commands are encoded as JSON by default, so that every language and tool can read a log. A value
// that JSON would turn into another value is refused.

import { MalformedBytesError, utf8Bytes, utf8Text } from '../../base/bytes.ts';
import { flawIn, isParsedJsonValid } from '../../base/json-flaws.ts';
import { precisionLossIn } from '../../base/json-numbers.ts';
import type { Codec } from '../../ports/state-machine.ts';

/**
 * `encode` throws a TypeError that names the path of the bad value; `decode` throws
 * MalformedBytesError.
 */
export const jsonCodec: Codec<unknown> = {
  encode(value) {
    const flaw = flawIn(value, 0);
    if (flaw !== undefined) throw new TypeError(`JSON cannot keep ${flaw.what} at $${flaw.path}`);
    return textBytes(JSON.stringify(value));
  },
  decode(bytes) {
    const value = jsonIn(bytes);
    const flaw = isParsedJsonValid(value, 0) ? undefined : flawIn(value, 0);
    if (flaw !== undefined) throw new MalformedBytesError(`the JSON has ${flaw.what}`);
    return value;
  },
};

/** For the valid JSON of a client, whose language may have larger numbers. @throws TypeError */
export function checkClientNumbers(bytes: Uint8Array): void {
  const change = precisionLossIn(utf8Text(bytes));
  if (change !== undefined) throw new TypeError(change);
}

const slabBytes = 16_384;
let slab = new ArrayBuffer(0);
let slabWriter = Buffer.from(slab);
let slabUsed = 0;

/**
 * UTF-8. Short results share their buffer with others, because a buffer of their own would cost
 * more than the encoding.
 */
export function textBytes(text: string): Uint8Array {
  if (text.length > slabBytes / 16) return utf8Bytes(text);
  // A character takes up to three bytes.
  if (slabUsed + 3 * text.length > slabWriter.length) {
    slab = new ArrayBuffer(slabBytes);
    slabWriter = Buffer.from(slab);
    slabUsed = 0;
  }
  const length = slabWriter.write(text, slabUsed);
  slabUsed += length;
  return new Uint8Array(slab, slabUsed - length, length);
}

/** @throws MalformedBytesError */
export function jsonIn(bytes: Uint8Array | string): unknown {
  try {
    return JSON.parse(typeof bytes === 'string' ? bytes : utf8Text(bytes));
  } catch (cause) {
    // The parser's message depends on the version of Node.js, but replicas must give equal results.
    throw new MalformedBytesError('the bytes are not JSON', { cause });
  }
}

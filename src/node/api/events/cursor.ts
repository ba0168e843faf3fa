// A cursor says for every hash up to which position a subscriber has had the records of its keys,
// and from which history. As text it is base64url of the format (u8, 2) and two lists of spans.

import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { invalidOption } from '../../../base/errors.ts';
import { evenSpans, readSpans, type Spans, writeSpans } from '../../../base/hash-spans.ts';

/** The revisions of the server's watches begin with 1. */
const format = 2;

export interface Cursor {
  /** 0 for the hashes whose state is yet to come. */
  readonly positions: Spans;
  readonly origins: Spans;
}

export function emptyCursor(): Cursor {
  return { positions: evenSpans(0), origins: evenSpans(0) };
}

export function formatCursor({ positions, origins }: Cursor): string {
  const writer = new ByteWriter(64);
  writer.uint8(format);
  writeSpans(writer, positions);
  writeSpans(writer, origins);
  return Buffer.from(writer.finish()).toString('base64url');
}

/** @throws INVALID_OPTION */
export function parseCursor(text: string): Cursor {
  try {
    const bytes = Buffer.from(text, 'base64url');
    const reader = new ByteReader(bytes);
    if (bytes.toString('base64url') === text && reader.uint8() === format) {
      const cursor = { positions: readSpans(reader), origins: readSpans(reader) };
      if (reader.remaining === 0) return cursor;
    }
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
  }
  throw invalidOption('after', 'must be the whole cursor of an item of a subscription');
}

// Formats and parses the cursor of an event subscription. For every key hash, a cursor has the
// position up to which the subscriber has received the journal's records, and the origin: the
// history of the journal to which that position belongs. As a string, it is the base64url of a
// format byte and two lists of spans (hash ranges with a value each).

import { ByteReader, ByteWriter, MalformedBytesError } from '../../base/bytes.ts';
import { invalidOption } from '../../base/errors.ts';
import { readSpans, type Spans, uniformSpans, writeSpans } from '../../base/hash-spans.ts';

/** Format 1 is taken by the revisions of the server's watches, so the two cannot be confused. */
const format = 2;

export interface Cursor {
  /** 0 for the hashes whose `state` item the subscriber has not had yet. */
  readonly positions: Spans;
  readonly origins: Spans;
}

export function emptyCursor(): Cursor {
  return { positions: uniformSpans(0), origins: uniformSpans(0) };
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

// Reads text files that people write, in the encodings that editors and shells use: UTF-8 with or
// without a byte order mark, and UTF-16 with one, as on Windows.

import { getBOMEncoding } from '@exodus/bytes/encoding-browser.js';
import { joined, MalformedBytesError } from './bytes.ts';

// Every JavaScript runtime has this class, but TypeScript's language library, the only one that
// this folder compiles with, lacks it.
declare class TextDecoder {
  constructor(label: string, options: { readonly fatal: boolean });
  /** Without the byte order mark. */
  decode(bytes?: Uint8Array, options?: { readonly stream: boolean }): string;
}

/** A larger piece of a stream is cut, so that its reader holds few lines at once. */
const pieceBytesMax = 65_536;

/** The bytes are those of gzip, so no other encoding would help. */
export class CompressedFileError extends MalformedBytesError {}

/** What is said of a file in another encoding. */
export const otherEncodingText =
  'it is not UTF-8, nor UTF-16 with a byte order mark: save it as UTF-8';

/**
 * The text of a file, without its byte order mark.
 *
 * @throws MalformedBytesError the encoding is another one; the message says what to do and quotes
 *   nothing of the file
 */
export function decodeTextFile(bytes: Uint8Array): string {
  try {
    return decoderFor(bytes).decode(bytes);
  } catch {
    throw new MalformedBytesError(otherEncodingText);
  }
}

/**
 * As `decodeTextFile`, for a file that arrives in pieces. All text before an invalid byte is given
 * first, so the reader knows the line of the error.
 *
 * @throws MalformedBytesError
 */
export async function* decodeTextStream(
  source: AsyncIterable<Uint8Array>,
): AsyncGenerator<string, void> {
  // A decoder does not say where it has failed. So a second one stays a piece behind, and is then
  // given that piece byte by byte.
  let ahead: TextDecoder | undefined;
  let behind: TextDecoder | undefined;
  for await (const piece of boundedPieces(source)) {
    ahead ??= decoderFor(piece);
    behind ??= decoderFor(piece);
    if (textOf(ahead, piece) !== undefined) yield textOf(behind, piece) ?? '';
    else {
      const { text, at } = textBeforeError(behind, piece);
      yield text;
      const isGzip = piece[at - 1] === 0x1f && piece[at] === 0x8b;
      if (isGzip) throw new CompressedFileError('the file is compressed: pass it through gunzip');
      throw new MalformedBytesError(otherEncodingText);
    }
  }
  if (ahead !== undefined && textOf(ahead) === undefined)
    throw new MalformedBytesError(otherEncodingText);
}

/**
 * The text of a file in which only comments may be other than ASCII. U+FFFD replaces invalid
 * characters.
 */
export function decodeAsciiFile(bytes: Uint8Array): string {
  return decoderFor(bytes, { fatal: false }).decode(bytes);
}

/**
 * The text of a PEM file without empty lines and surrounding blanks, which OpenSSL does not accept.
 */
export function decodePemFile(bytes: Uint8Array): string {
  const lines = decodeAsciiFile(bytes).split(/[\r\n]+/);
  return lines.map((line) => (line.trim() === '' ? '' : `${line.trim()}\n`)).join('');
}

/** The Encoding Standard's `decode`, which the platform offers only without its first step. */
function decoderFor(head: Uint8Array, options = { fatal: true }): TextDecoder {
  return new TextDecoder(getBOMEncoding(head) ?? 'utf-8', options);
}

/** Undefined if the bytes are not valid. Without a piece, the stream ends. */
function textOf(decoder: TextDecoder, piece?: Uint8Array): string | undefined {
  try {
    return decoder.decode(piece, { stream: piece !== undefined });
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    return undefined;
  }
}

function textBeforeError(decoder: TextDecoder, piece: Uint8Array): { text: string; at: number } {
  let [text, at] = ['', 0];
  for (; at < piece.length; at++) {
    const next = textOf(decoder, piece.subarray(at, at + 1));
    if (next === undefined) break;
    text += next;
  }
  return { text, at };
}

/** The first piece is long enough for a byte order mark of UTF-16, unless the file is not. */
async function* boundedPieces(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  let head: Uint8Array | undefined = new Uint8Array(0);
  for await (const given of source) {
    const piece: Uint8Array = head?.length ? joined([head, given]) : given;
    // The source may overwrite its piece.
    head = head !== undefined && piece.length < 2 ? new Uint8Array(piece) : undefined;
    for (let at = 0; head === undefined && at < piece.length; at += pieceBytesMax)
      yield piece.subarray(at, at + pieceBytesMax);
  }
  if (head !== undefined) yield head;
}

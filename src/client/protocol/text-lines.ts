// Cuts a stream into numbered lines of text. It takes UTF-8, and UTF-16 with a byte order mark, as
// PowerShell writes it, with the line ends of any system. Bytes that are not valid are never
// replaced: they would become another key or value.

import { joined, utf8Bytes } from '../../base/bytes.ts';
import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { encodingOf } from '../../base/written-text.ts';
import type { ImportSource } from '../api.ts';

/** Enough for the largest value in which every byte is escaped. */
export const lineBytesMax = 8_388_608;
/** A larger piece of the source is cut, so that few lines are held at once. */
const pieceBytesMax = 65_536;

const [lineFeed, carriageReturn] = [10, 13];
const strictDecoder = new TextDecoder('utf-8', { fatal: true });
type Decoder = typeof strictDecoder;

/** Both count from 1. */
export interface InputPosition {
  readonly line: number;
  /** Only within a JSON array, all of which may be in one line. */
  readonly item?: number;
}

export interface TextItem extends InputPosition {
  /** Not empty, and without blanks or a byte order mark around it. */
  readonly text: string;
  /** Whether it stands in an answer of etcd. */
  readonly isOfEtcd?: boolean;
}

export function placeText({ line, item }: InputPosition): string {
  return item === undefined ? `line ${line}` : `line ${line}, item ${item}`;
}

export function badLine(position: InputPosition, problem: string): KommanderError {
  return new KommanderError(`${placeText(position)}: ${problem}`, {
    code: 'INVALID_LINE',
    details: { line: position.line },
  });
}

/** Gives the lines that are not blank. */
export class LineCutter {
  /** The number of the unfinished line. */
  line = 1;
  #lastByte = 0;
  readonly #buffered = new HeldText();

  /** @throws INVALID_LINE */
  *itemsOf(piece: Uint8Array): Generator<TextItem, void> {
    let start = 0;
    for (let at = 0; at < piece.length; at++) {
      const byte = piece[at];
      if (byte !== lineFeed && byte !== carriageReturn) continue;
      const isSecondHalf =
        byte === lineFeed && (piece[at - 1] ?? this.#lastByte) === carriageReturn;
      if (!isSecondHalf) {
        const text = this.#buffered.take(piece.subarray(start, at), this.line);
        if (text !== '') yield { line: this.line, text };
        this.line += 1;
      }
      start = at + 1;
    }
    this.#lastByte = piece.at(-1) ?? this.#lastByte;
    if (start < piece.length) this.#buffered.append(piece.subarray(start), this.line);
  }

  /** @throws INVALID_LINE */
  end(): Iterable<TextItem> {
    return this.itemsOf(Uint8Array.of(lineFeed));
  }
}

/**
 * The bytes of a line or an item that goes on in the next piece. Both methods throw INVALID_LINE.
 */
export class HeldText {
  #chunks: Uint8Array[] = [];
  #restBytes = 0;

  append(part: Uint8Array, line: number): void {
    // The source may overwrite its piece.
    this.#chunks.push(new Uint8Array(part));
    this.#restBytes += part.length;
    if (this.#restBytes > lineBytesMax)
      throw badLine({ line }, `it has more than ${lineBytesMax} bytes; is it the right file?`);
  }

  /** The text of what is held and of `end`, trimmed. */
  take(end: Uint8Array, line: number): string {
    let bytes = end;
    if (this.#restBytes > 0) {
      this.append(end, line);
      bytes = joined(this.#chunks);
      [this.#chunks, this.#restBytes] = [[], 0];
    }
    if (bytes[0] === 0x1f && bytes[1] === 0x8b)
      throw badLine({ line }, 'the file is compressed: pass it through gunzip');
    try {
      const text = strictDecoder.decode(bytes).trim();
      // Some programs of Windows end a file with Ctrl-Z.
      if (!text.includes('\0')) return text === '\u001a' ? '' : text;
    } catch (error) {
      if (!(error instanceof TypeError)) throw error;
    }
    throw badEncoding(line);
  }
}

/** The source as UTF-8, in pieces of a bounded size. @throws INVALID_LINE, INVALID_ARGUMENT */
export async function* utf8Pieces(
  source: ImportSource,
  line: () => number,
): AsyncGenerator<Uint8Array> {
  /** Until there are two bytes to tell the encoding. */
  let head: Uint8Array | undefined = new Uint8Array(0);
  let utf16: Decoder | undefined;
  const recoded = (decoder: Decoder, bytes?: Uint8Array): Uint8Array => {
    try {
      return utf8Bytes(decoder.decode(bytes, { stream: bytes !== undefined }));
    } catch (error) {
      throw error instanceof TypeError ? badEncoding(line()) : error;
    }
  };
  for await (const given of piecesOf(source)) {
    let piece = bytesOf(given);
    if (head !== undefined) {
      piece = head.length === 0 ? piece : joined([head, piece]);
      head = piece.length < 2 ? new Uint8Array(piece) : undefined;
      if (head !== undefined) continue;
      const encoding = encodingOf(piece);
      if (encoding !== 'utf-8') utf16 = new TextDecoder(encoding, { fatal: true });
    }
    for (let at = 0; at < piece.length; at += pieceBytesMax) {
      const part = piece.subarray(at, at + pieceBytesMax);
      yield utf16 ? recoded(utf16, part) : part;
    }
  }
  yield head ?? (utf16 ? recoded(utf16) : new Uint8Array(0));
}

function piecesOf(source: ImportSource): Iterable<unknown> | AsyncIterable<unknown> {
  const isIterable = Symbol.iterator in Object(source) || Symbol.asyncIterator in Object(source);
  return typeof source === 'string' || source instanceof Uint8Array || !isIterable
    ? [source]
    : source;
}

function bytesOf(piece: unknown): Uint8Array {
  if (piece instanceof Uint8Array) return piece;
  if (typeof piece === 'string' && piece.isWellFormed()) return utf8Bytes(piece);
  const expected = 'a Uint8Array or a string without lone surrogates, or yield such pieces';
  throw invalidArgument('source', `the source must be ${expected}`);
}

function badEncoding(line: number): KommanderError {
  return badLine({ line }, 'it is not UTF-8, nor UTF-16 with a byte order mark: save it as UTF-8');
}

// Cuts the source of an import into numbered lines of text, with the line ends of any system. Bytes
// that are not valid are never replaced: they would become another key or value.

import { utf8Bytes } from '../../base/bytes.ts';
import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { decodeTextStream, otherEncodingText } from '../../base/written-text.ts';
import type { ImportSource } from '../api.ts';

/** Enough for the largest value in which every byte is escaped. */
export const lineBytesMax = 8_388_608;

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
  #endsWithReturn = false;
  readonly #buffered = new HeldText();

  /** @throws INVALID_LINE */
  *itemsOf(piece: string): Generator<TextItem, void> {
    const parts = piece.split(/\r\n?|\n/);
    const rest = parts.pop() ?? '';
    // The two halves of CR LF may be in two pieces.
    if (this.#endsWithReturn && piece.startsWith('\n')) parts.shift();
    if (piece !== '') this.#endsWithReturn = piece.endsWith('\r');
    for (const part of parts) {
      const text = this.#buffered.take(part, this.line);
      if (text !== '') yield { line: this.line, text };
      this.line += 1;
    }
    this.#buffered.append(rest, this.line);
  }

  /** @throws INVALID_LINE */
  end(): Iterable<TextItem> {
    return this.itemsOf('\n');
  }
}

/** A line or an item that goes on in the next piece. Both methods throw INVALID_LINE. */
export class HeldText {
  #text = '';

  append(part: string, line: number): void {
    this.#text += part;
    // No character has less than a byte.
    if (this.#text.length > lineBytesMax)
      throw badLine({ line }, `it has more than ${lineBytesMax} bytes; is it the right file?`);
  }

  /** What is held and `end`, trimmed. */
  take(end: string, line: number): string {
    this.append(end, line);
    const text = this.#text.trim();
    this.#text = '';
    // UTF-16 without a byte order mark passes as UTF-8 with NUL characters.
    if (text.includes('\0')) throw badLine({ line }, otherEncodingText);
    // Some programs of Windows end a file with Ctrl-Z.
    return text === '\u001a' ? '' : text;
  }
}

/** The source as text, in bounded pieces. @throws MalformedBytesError, INVALID_ARGUMENT */
export function textPieces(source: ImportSource): AsyncGenerator<string, void> {
  async function* bytes(): AsyncGenerator<Uint8Array, void> {
    for await (const piece of piecesOf(source)) yield bytesOf(piece);
  }
  return decodeTextStream(bytes());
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

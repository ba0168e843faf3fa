// Encodes a value for a snapshot, as a table with one row per object, whose cells are the object's
// keys and values. Rows are numbered breadth first, so equal values give equal bytes. The writer
// also records the graph of the rows, which gives the digest, and the path of a part that is not
// data. docs/internals/stored-formats.md#typed-machines describes the format.
//
// The output is divided in two independent ways:
// - A *line* is what a reader parses at once. It ends between two rows, once its *size* is reached.
//   Line breaks are part of the stored bytes.
// - A *chunk* is what the writer yields at once, so that other work can run. It ends anywhere, even
//   within a cell, once it has enough bytes or has taken enough *work*. It leaves no trace in the
//   stored bytes.

import { isObject } from '../../base/plain-object.ts';
import { Hash, sliceLength, tags } from '../data/hash.ts';
import { pathAlong } from '../data/paths.ts';
import {
  checkPrimitive,
  isBytes,
  type KeyLists,
  kinds,
  NotDataError,
  nextBatch,
  type Row,
  rowInSteps,
  shortRowOf,
} from '../data/rows.ts';
import { type Steps, stepWork } from '../data/steps.ts';
import { type Graph, newGraph, routeTo } from './graph.ts';
import { RowNumbers, type Rows } from './row-numbers.ts';
import { pieceBytes, TableText } from './text.ts';

/** What is known of a value once it is written. */
export interface WrittenTable {
  readonly byteLength: number;
  readonly graph: Graph;
  /** The number of objects that had to be remembered by identity. */
  readonly rememberedCount: number;
  /** The collection with the most cells, if one has more than `batchLength`. */
  readonly largest: object | undefined;
  /** The cached keys of objects with very many keys. They stay valid until the value changes. */
  readonly keyLists: KeyLists;
}

/** Size estimates the characters of a line. Each cell counts this, plus the length of its text. */
const cellSize = 4;
/** The row that brings a line to this size is its last. */
const fullLineSize = 65_536;

// Work estimates the time that a chunk's bytes do not show, in the unit of `Rows.workCount`.

/** Finding the row number of an object. */
const referenceWork = 4;
/** Reading a row whose cells all come at once. */
const shortRowWork = 1;
/** Reading one batch of the cells of a longer row. */
const batchWork = 256;
/** A chunk ends after this much work, or after `pieceBytes`, whichever comes first. */
const chunkWork = stepWork * referenceWork;

interface Writer {
  readonly text: TableText;
  /** The hash of the row that is being written, without the rows that it refers to. */
  readonly hash: Hash;
  readonly graph: Graph;
  readonly rowNumbers: Rows;
  readonly keyLists: KeyLists;
  /** The size of the present line so far. */
  lineSize: number;
  /** The work since the table began, without that of `rowNumbers`. */
  ownWork: number;
  /** The present chunk ends when `totalWorkOf` reaches this value. */
  chunkWorkEnd: number;
}

/**
 * The table of a value, in chunks that the caller may keep. Some chunks may be empty. If the value
 * changes between two chunks, the table has only some of the changes, but can still be read.
 *
 * @param rows supplies the rows from a capture (a copy), instead of from `root` itself
 * @throws NotDataError with the path
 */
export function* tableOf(root: unknown, rows?: Rows): Steps<WrittenTable> {
  const keyLists: KeyLists = new Map();
  const writer: Writer = {
    text: new TableText(),
    hash: new Hash(),
    graph: newGraph(),
    rowNumbers: rows ?? new RowNumbers(keyLists),
    keyLists,
    lineSize: 0,
    ownWork: 0,
    chunkWorkEnd: chunkWork,
  };
  const { text, graph, rowNumbers } = writer;
  text.writeAscii('[1');
  if (isObject(root)) {
    text.writeReference(rowNumbers.numberOf(root));
    writer.lineSize += cellSize;
  } else if (isLongText(root)) yield* writeLongText(writer, root);
  else writePrimitive(writer, root);
  let largest: object | undefined;
  try {
    largest = yield* writeRows(writer);
  } catch (error) {
    if (!(error instanceof NotDataError)) throw error;
    const route = yield* routeTo(graph, graph.edgeEnds.length);
    throw new NotDataError(error.what, yield* pathAlong(root as object, route, keyLists));
  }
  text.writeAscii(']');
  yield text.take();
  const { rememberedCount } = rowNumbers;
  return { byteLength: text.takenBytes, graph, rememberedCount, largest, keyLists };
}

/** The largest size that `smallTableOf` takes. Such a table has one line. */
export const smallSizeMax = 8_192;
const smallText = new TableText();

/**
 * The same table as that of `tableOf` for a small value of plain objects and arrays, as most
 * results are. It is quicker, because it needs no graph. Undefined for any other value.
 */
export function smallTableOf(root: unknown): Uint8Array | undefined {
  const rows: Pick<Row, 'cells'>[] = [{ cells: [root] }];
  const numbers = new Map<object, number>();
  const keyLists: KeyLists = new Map();
  let size = 0;
  // The list grows while it is walked.
  for (const { cells } of rows)
    for (const cell of cells) {
      size += sizeOf(cell);
      if (size > smallSizeMax || typeof cell === 'function' || typeof cell === 'symbol')
        return undefined;
      if (typeof cell !== 'object' || cell === null || numbers.has(cell)) continue;
      const row = shortRowOf(cell, keyLists);
      if (row === undefined) return undefined;
      numbers.set(cell, numbers.size);
      rows.push(row);
    }
  for (const [at, row] of rows.entries()) {
    if (at === 0) smallText.writeAscii('[1');
    else smallText.writeAscii((row as Row).kind === 'Array' ? ',["Array"' : ',["Object"');
    for (const cell of row.cells)
      if (typeof cell === 'object' && cell !== null)
        smallText.writeReference(numbers.get(cell) as number);
      else smallText.writePrimitive(cell);
    if (at > 0) smallText.writeAscii(']');
  }
  smallText.writeAscii(']');
  return smallText.takeShort();
}

/** Writes all rows: a generator per row would double the time. @returns the largest collection */
function* writeRows(writer: Writer): Steps<object | undefined> {
  const { rowNumbers, keyLists } = writer;
  const { objects } = rowNumbers;
  let largest: object | undefined;
  let largestCount = 0;
  while (objects.takenCount < objects.length) {
    const object = objects.take();
    const row = rowNumbers.rowOf(object) ?? (yield* rowInSteps(object, keyLists));
    beginRow(writer, object, row);
    if (isBytes(row.kind)) yield* writeBytes(writer, rowNumbers.bytesOf(object));
    let count = 0;
    for (let cells: Row['cells'] | undefined = row.cells; cells; cells = nextBatch(row)) {
      // For a short array, `cells` is the array itself, whose length a query may wrongly change.
      const { length } = cells;
      for (let at = 0; at < length; at++) {
        const cell = cells[at];
        if (isObject(cell)) {
          const due = rowNumbers.dueSteps?.();
          if (due !== undefined) yield* due;
          writeReference(writer, cell);
        } else if (isLongText(cell)) yield* writeLongText(writer, cell);
        else writePrimitive(writer, cell);
        if (isChunkFull(writer)) yield takeChunk(writer);
      }
      count += length;
      writer.ownWork += row.rest === undefined ? shortRowWork : batchWork;
      if (isChunkFull(writer)) yield takeChunk(writer);
    }
    endRow(writer);
    if (row.rest !== undefined && count > largestCount) [largest, largestCount] = [object, count];
  }
  return largest;
}

function isLongText(value: unknown): value is string {
  return typeof value === 'string' && value.length > sliceLength;
}

function sizeOf(cell: unknown): number {
  return typeof cell === 'string' ? cellSize + cell.length : cellSize;
}

function totalWorkOf({ ownWork, rowNumbers }: Writer): number {
  return ownWork + rowNumbers.workCount;
}

function isChunkFull(writer: Writer): boolean {
  return writer.text.length >= pieceBytes || totalWorkOf(writer) >= writer.chunkWorkEnd;
}

function takeChunk(writer: Writer): Uint8Array {
  writer.chunkWorkEnd = totalWorkOf(writer) + chunkWork;
  return writer.text.take();
}

function beginRow(writer: Writer, object: object, { kind }: Row): void {
  const { text, hash } = writer;
  const isNewLine = writer.lineSize >= fullLineSize;
  if (isNewLine) writer.lineSize = 0;
  text.writeAscii(isNewLine ? ']\n[["' : ',["');
  hash.reset();
  const protection = writer.rowNumbers.protectionOf(object);
  if (protection !== undefined) {
    text.writeAscii(`${protection}","`);
    hash.addPrimitive(protection);
  }
  text.writeAscii(kind);
  text.writeAscii('"');
  hash.addWord(kinds.indexOf(kind));
}

function endRow({ text, hash, graph }: Writer): void {
  text.writeAscii(']');
  graph.lows.push(hash.low);
  graph.highs.push(hash.high);
  graph.edgeEnds.push(graph.edges.length);
}

function writeReference(writer: Writer, object: object): void {
  const rowNumber = writer.rowNumbers.numberOf(object);
  writer.text.writeReference(rowNumber);
  writer.graph.edges.push(rowNumber);
  writer.hash.addWord(tags.object);
  writer.lineSize += cellSize;
  writer.ownWork += referenceWork;
}

function writePrimitive(writer: Writer, value: unknown): void {
  checkPrimitive(value);
  writer.text.writePrimitive(value);
  writer.hash.addPrimitive(value);
  writer.lineSize += sizeOf(value);
}

function* writeLongText(writer: Writer, value: string): Steps {
  const { text, hash } = writer;
  writer.lineSize += sizeOf(value);
  hash.textLength(value.length);
  text.writeAscii(',"');
  let writtenEnd = 0;
  for (let from = 0; from < value.length; from += sliceLength) {
    const end = Math.min(from + sliceLength, value.length);
    hash.addCharacters(value, from, end);
    // The halves of a surrogate pair are one character of UTF-8.
    const cut = (value.codePointAt(end - 1) as number) > 0xffff ? end - 1 : end;
    text.writeRaw(JSON.stringify(value.slice(writtenEnd, cut)).slice(1, -1));
    writtenEnd = cut;
    if (isChunkFull(writer)) yield takeChunk(writer);
  }
  text.writeAscii('"');
}

function* writeBytes(writer: Writer, bytes: Uint8Array): Steps {
  const { text, hash } = writer;
  const { length } = bytes;
  // Base64 gives four digits for three bytes, so these bytes give one slice of text.
  const sliceBytes = (3 * sliceLength) / 4;
  text.writeAscii(',"');
  writer.lineSize += cellSize;
  for (let from = 0; from < length; from += sliceBytes) {
    const digits = Buffer.from(bytes.subarray(from, from + sliceBytes)).toString('base64');
    hash.addCharacters(digits, 0, digits.length);
    text.writeRaw(digits);
    writer.lineSize += digits.length;
    if (isChunkFull(writer)) yield takeChunk(writer);
  }
  text.writeAscii('"');
}

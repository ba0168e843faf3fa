// Encodes a value for a snapshot, as a table with one row per object, whose cells are the object's
// keys and values. It writes chunks ("pieces") of bounded size and work, even within one row or
// cell. Rows are numbered breadth first, so equal values give equal bytes. The writer also records
// the graph of the rows, which gives the digest, and the path of a part that is not data.
// docs/internals/stored-formats.md#typed-machines describes the format.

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

/** A line ends after about this many characters, so that a reader can take it at once. */
const lineSize = 65_536;

interface Writer {
  readonly text: TableText;
  /** The hash of the row that is being written, without the rows that it refers to. */
  readonly hash: Hash;
  readonly graph: Graph;
  readonly rowNumbers: Rows;
  readonly keyLists: KeyLists;
  /** The size of the present line: the characters of its texts, and 4 for each cell. */
  size: number;
  /** Counts references and batches, which may take longer than their bytes show. */
  workCount: number;
  /** The present piece ends when `workCount` plus the work of `rowNumbers` reaches this value. */
  workEnd: number;
}

/**
 * The table of a value, in pieces that the caller may keep. Some pieces may be empty. If the value
 * changes between two pieces, the table has only some of the changes, but can still be read.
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
    size: 0,
    workCount: 0,
    workEnd: 4 * stepWork,
  };
  const { text, graph, rowNumbers } = writer;
  text.writeAscii('[1');
  if (isObject(root)) {
    text.writeReference(rowNumbers.numberOf(root));
    writer.size += 4;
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

/** The most that `smallTableOf` takes, as `Writer.size` counts. Such a table has one line. */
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
      size += typeof cell === 'string' ? cell.length + 4 : 4;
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
        if (isPieceFull(writer)) yield takePiece(writer);
      }
      count += length;
      writer.workCount += row.rest === undefined ? 1 : 256;
      if (isPieceFull(writer)) yield takePiece(writer);
    }
    endRow(writer);
    if (row.rest !== undefined && count > largestCount) [largest, largestCount] = [object, count];
  }
  return largest;
}

function isLongText(value: unknown): value is string {
  return typeof value === 'string' && value.length > sliceLength;
}

function isPieceFull({ text, workCount, rowNumbers, workEnd }: Writer): boolean {
  return text.length >= pieceBytes || workCount + rowNumbers.workCount >= workEnd;
}

function takePiece(writer: Writer): Uint8Array {
  writer.workEnd = writer.workCount + writer.rowNumbers.workCount + 4 * stepWork;
  return writer.text.take();
}

function beginRow(writer: Writer, object: object, { kind }: Row): void {
  const { text, hash } = writer;
  const isNewLine = writer.size >= lineSize;
  if (isNewLine) writer.size = 0;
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
  writer.size += 4;
  writer.workCount += 4;
}

function writePrimitive(writer: Writer, value: unknown): void {
  checkPrimitive(value);
  writer.text.writePrimitive(value);
  writer.hash.addPrimitive(value);
  writer.size += typeof value === 'string' ? value.length + 4 : 4;
}

function* writeLongText(writer: Writer, value: string): Steps {
  const { text, hash } = writer;
  writer.size += value.length + 4;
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
    if (isPieceFull(writer)) yield takePiece(writer);
  }
  text.writeAscii('"');
}

function* writeBytes(writer: Writer, bytes: Uint8Array): Steps {
  const { text, hash } = writer;
  const { length } = bytes;
  const stepBytes = (3 * sliceLength) / 4;
  text.writeAscii(',"');
  writer.size += 4;
  for (let from = 0; from < length; from += stepBytes) {
    const digits = Buffer.from(bytes.subarray(from, from + stepBytes)).toString('base64');
    hash.addCharacters(digits, 0, digits.length);
    text.writeRaw(digits);
    writer.size += digits.length;
    if (isPieceFull(writer)) yield takePiece(writer);
  }
  text.writeAscii('"');
}

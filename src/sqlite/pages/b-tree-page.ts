// Checks one page of a B-tree in SQLite's file format (https://sqlite.org/fileformat2.html, 1.6 and
// 2.1), and erases its unused bytes, which may hold deleted rows. Every byte must be accounted for,
// so a page that is misunderstood is refused, and not erased in the wrong place. How the pages fit
// together is checked in `page-graph.ts`.

import { MalformedBytesError } from '../../base/bytes.ts';

/** SQLite's default, which the library does not change. Files with another are not read here. */
export const pageBytes = 4_096;
/** The payload of an overflow page, which begins with the number of the next one. */
export const overflowBytes: number = pageBytes - 4;

/**
 * The payload bytes that a cell keeps in its own page: the maximum for each kind of tree, and the
 * minimum if the rest goes to overflow pages.
 */
const localBytes = { tableMax: 4_061, indexMax: 1_002, min: 489 };
/** With so many columns, the header of a record never overflows: a type takes up to 5 bytes. */
export const columnsMax: number = Math.floor((localBytes.min - 2) / 5);

const fileHeaderBytes = 100;
const cellBytesMin = 4;
const pageTypes = { indexInterior: 2, tableInterior: 5, indexLeaf: 10, tableLeaf: 13 };
/** The size of a value by its serial type. Types 10 and 11 are reserved. */
const valueBytes = [0, 1, 2, 3, 4, 6, 8, 8, 0, 0, Number.NaN, Number.NaN];

/** The rowids that a page may have, both inclusive. */
export interface RowidRange {
  readonly min: bigint;
  readonly max: bigint;
}

/** What a page holds, and what it says about other pages. */
export interface BTreePage {
  readonly isLeaf: boolean;
  readonly cellCount: number;
  readonly children: readonly { readonly number: number; readonly rowids?: RowidRange }[];
  /** The first page of each chain, and the bytes in that chain. */
  readonly overflows: readonly { readonly number: number; readonly byteCount: number }[];
}

interface Cursor {
  readonly page: Buffer;
  at: number;
}

/** By the offset of each cell or free block of the page that is being checked, where it ends. */
const ends = new Uint16Array(pageBytes);

/** @throws MalformedBytesError unless `condition` holds */
export function requireRule(condition: boolean, rule: string): asserts condition {
  if (!condition) throw new MalformedBytesError(`the file breaks the rule that ${rule}`);
}

/**
 * Checks a page, and overwrites its unused bytes with zeros.
 *
 * @param rowids undefined in an index, and in a table without rowids
 * @throws MalformedBytesError
 */
export function checkAndErase(page: Buffer, number: number, rowids?: RowidRange): BTreePage {
  const header = number === 1 ? fileHeaderBytes : 0;
  const isLeaf = page[header] === (rowids ? pageTypes.tableLeaf : pageTypes.indexLeaf);
  const interiorType = rowids ? pageTypes.tableInterior : pageTypes.indexInterior;
  requireRule(isLeaf || page[header] === interiorType, 'a page has the type of its tree');
  const cellCount = page.readUInt16BE(header + 3);
  const pointers = header + (isLeaf ? 8 : 12);
  const pointersEnd = pointers + 2 * cellCount;
  const content = page.readUInt16BE(header + 5);
  requireRule(pointersEnd <= content && content <= pageBytes, 'the cells follow their pointers');
  const children: BTreePage['children'][number][] = [];
  const overflows: BTreePage['overflows'][number][] = [];
  const cursor = { page, at: 0 };
  let lastRowid: number | bigint = rowids ? rowids.min - 1n : 0;
  ends.fill(0);
  for (let pointer = pointers; pointer < pointersEnd; pointer += 2) {
    const start = page.readUInt16BE(pointer);
    requireRule(start <= pageBytes - cellBytesMin, 'a cell begins within its page');
    cursor.at = isLeaf ? start : start + 4;
    const payloadBytes = isLeaf || !rowids ? nextSize(cursor) : undefined;
    const rowid = rowids && nextRowid(cursor);
    if (!isLeaf) {
      const range = rowid !== undefined && { min: BigInt(lastRowid) + 1n, max: BigInt(rowid) };
      children.push({ number: page.readUInt32BE(start), ...(range && { rowids: range }) });
    }
    requireRule(rowid === undefined || rowid > lastRowid, 'rowids ascend');
    lastRowid = rowid ?? 0;
    if (payloadBytes !== undefined) {
      const localMax = rowids ? localBytes.tableMax : localBytes.indexMax;
      const overflow = skipPayload(cursor, payloadBytes, localMax);
      if (overflow !== undefined) overflows.push(overflow);
    }
    ends[start] = Math.max(cursor.at, start + cellBytesMin);
  }
  if (rowids)
    requireRule(isLeaf ? lastRowid <= rowids.max : lastRowid < rowids.max, 'rowids ascend');
  if (!isLeaf) {
    const range = rowids && { min: BigInt(lastRowid) + 1n, max: rowids.max };
    children.push({ number: page.readUInt32BE(header + 8), ...(range && { rowids: range }) });
  }
  eraseBetweenCells(page, { header, content, cellCount });
  page.fill(0, pointersEnd, content);
  return { isLeaf, cellCount, children, overflows };
}

/** Checks the record of a cell, and moves to the end of the cell. */
function skipPayload(
  cursor: Cursor,
  payloadBytes: number,
  localMax: number,
): BTreePage['overflows'][number] | undefined {
  const start = cursor.at;
  const fittedBytes = localBytes.min + ((payloadBytes - localBytes.min) % overflowBytes);
  const keptBytes = fittedBytes <= localMax ? fittedBytes : localBytes.min;
  const fitsInPage = payloadBytes <= localMax;
  const localEnd = start + (fitsInPage ? payloadBytes : keptBytes);
  const cellEnd = fitsInPage ? localEnd : localEnd + 4;
  requireRule(cellEnd <= pageBytes, 'a cell ends within its page');
  let recordBytes = nextSize(cursor);
  const headerEnd = start + recordBytes;
  requireRule(headerEnd <= localEnd, 'the header of a record is in its cell');
  while (cursor.at < headerEnd) {
    const type = nextSize(cursor);
    recordBytes += type < 12 ? (valueBytes[type] as number) : (type - 12) >>> 1;
  }
  requireRule(
    cursor.at === headerEnd && recordBytes === payloadBytes,
    'a record fills its payload',
  );
  cursor.at = cellEnd;
  if (fitsInPage) return undefined;
  return { number: cursor.page.readUInt32BE(localEnd), byteCount: payloadBytes - keptBytes };
}

/** Erases free blocks and fragments, which together with the cells in `ends` must fill the page. */
function eraseBetweenCells(
  page: Buffer,
  { header, content, cellCount }: Record<'header' | 'content' | 'cellCount', number>,
): void {
  let freeBlock = page.readUInt16BE(header + 1);
  let [seenCellCount, fragmentBytes, at] = [0, 0, content];
  while (at < pageBytes) {
    if (at === freeBlock) {
      requireRule(at <= pageBytes - 4, 'a free block begins within its page');
      const end = at + page.readUInt16BE(at + 2);
      freeBlock = page.readUInt16BE(at);
      requireRule(end >= at + 4 && end <= pageBytes, 'a free block ends within its page');
      requireRule(freeBlock === 0 || freeBlock >= end + 4, 'free blocks ascend, and do not touch');
      page.fill(0, at + 4, end);
      at = end;
    } else if (ends[at] === 0) {
      page[at++] = 0;
      fragmentBytes += 1;
    } else {
      at = ends[at] as number;
      seenCellCount += 1;
    }
  }
  const isDisjoint = at === pageBytes && seenCellCount === cellCount && freeBlock === 0;
  requireRule(isDisjoint, 'no byte of a page has two uses');
  requireRule(fragmentBytes === page[header + 7], 'a page counts its fragments');
}

/** Reads a varint below 2^31. */
function nextSize(cursor: Cursor): number {
  let size = 0;
  for (let count = 1; ; count++) {
    const byte = cursor.page[cursor.at++] ?? 0xff;
    size = size * 128 + (byte & 0x7f);
    requireRule(count <= 5 && size <= 0x7fff_ffff, 'a size is below 2 GiB');
    if (byte < 0x80) return size;
  }
}

/** A varint of 64 bits with a sign. Most are small enough for a number, which is much faster. */
function nextRowid(cursor: Cursor): number | bigint {
  const { page } = cursor;
  let rowid = 0;
  for (let count = 0; count < 7; count++) {
    const byte = page[cursor.at++] ?? 0xff;
    rowid = rowid * 128 + (byte & 0x7f);
    if (byte < 0x80) return rowid;
  }
  const eighth = page[cursor.at++] ?? 0xff;
  const high = (BigInt(rowid) << 7n) | BigInt(eighth & 0x7f);
  return eighth < 0x80 ? high : BigInt.asIntN(64, (high << 8n) | BigInt(page[cursor.at++] ?? 0));
}

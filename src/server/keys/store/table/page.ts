// A page: the records of neighbouring keys in one block, ascending and without gaps. From the end
// of the block backwards lies a directory: for each record a word with its offset (the low 16 bits)
// and the tag (a short hash) of its key. The block grows and shrinks with the records.

import { type Block, noSegment, resizeBlock } from './blocks.ts';
import { compareKey, type Probe } from './record.ts';

/** Bytes of a page with its directory. Only a page with a single record may be larger. */
export const pageBytesMax = 8_192;
/** Bytes of the directory for each record. */
export const entryBytes = 4;
const offsetMask = 0xffff;

export interface Page extends Block {
  count: number;
  /** Bytes of the page's records, without the directory. */
  usedBytes: number;
}

/** Where a record is, until its table changes. */
export interface RecordLocation {
  readonly page: Page;
  readonly position: number;
}

export function emptyPage(): Page {
  return { segment: noSegment, start: 0, capacity: 0, slot: 0, count: 0, usedBytes: 0 };
}

export function pageBytes(page: Page): number {
  return page.usedBytes + page.count * entryBytes;
}

/** The offset of a record in the page's segment; for position `count`, the end of the last one. */
export function startOf(page: Page, position: number): number {
  if (position === page.count) return page.start + page.usedBytes;
  return page.start + ((page.segment.words[entryOf(page, position)] as number) & offsetMask);
}

export function lengthOf(page: Page, position: number): number {
  return startOf(page, position + 1) - startOf(page, position);
}

/** The records from `position` to before `end`, as a view that is valid until any block changes. */
export function recordsOf(page: Page, position: number, end: number): Uint8Array {
  return page.segment.bytes.subarray(startOf(page, position), startOf(page, end));
}

/**
 * The position of a key. Comparing tags avoids reading other records, most of which would miss the
 * processor's cache.
 */
export function findKey(page: Page, key: Probe): number | undefined {
  const { bytes, words } = page.segment;
  const { count, start } = page;
  const first = entryOf(page, 0);
  for (let position = 0; position < count; position++) {
    const word = words[first - position] as number;
    if (word >>> 16 === key.tag && compareKey(bytes, start + (word & offsetMask), key) === 0)
      return position;
  }
  return undefined;
}

/** The number of keys before `key`. */
export function countBelow(page: Page, key: Probe): number {
  const { bytes } = page.segment;
  let low = 0;
  let high = page.count;
  // The last key is tried first, because restores and moves add their keys in order.
  for (let middle = high - 1; low < high; middle = (low + high) >>> 1) {
    if (compareKey(bytes, startOf(page, middle), key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Adds a record of `byteLength` bytes, which the caller writes. */
export function insertRecord(
  { page, position }: RecordLocation,
  { tag }: Probe,
  byteLength: number,
): void {
  fit(page, pageBytes(page) + entryBytes + byteLength);
  const { words } = page.segment;
  const offset = startOf(page, position) - page.start;
  const entry = entryOf(page, position);
  const last = entryOf(page, page.count);
  if (last < entry) words.copyWithin(last, last + 1, entry + 1);
  words[entry] = (tag << 16) | offset;
  page.count += 1;
  shift(page, position + 1, byteLength);
}

/** Gives a record another length. The caller writes its bytes again. */
export function resizeRecord({ page, position }: RecordLocation, byteLength: number): void {
  const addedBytes = byteLength - lengthOf(page, position);
  if (addedBytes > 0) fit(page, pageBytes(page) + addedBytes);
  if (addedBytes !== 0) shift(page, position + 1, addedBytes);
  if (addedBytes < 0) fit(page, pageBytes(page));
}

/** Removes a record that is not the only one. */
export function removeRecord({ page, position }: RecordLocation): void {
  shift(page, position + 1, -lengthOf(page, position));
  const last = entryOf(page, page.count - 1);
  page.segment.words.copyWithin(last + 1, last, entryOf(page, position));
  page.count -= 1;
  fit(page, pageBytes(page));
}

/** Moves the records from a position on, which is not the first, to a new page. */
export function splitPage(place: RecordLocation): Page {
  const { page, position } = place;
  const upper = emptyPage();
  appendRecords(upper, place);
  page.usedBytes = startOf(page, position) - page.start;
  page.count = position;
  fit(page, pageBytes(page));
  return upper;
}

/** Copies the records of another page, from a position on, behind those of `target`. */
export function appendRecords(target: Page, { page, position }: RecordLocation): void {
  const count = page.count - position;
  const byteLength = startOf(page, page.count) - startOf(page, position);
  fit(target, pageBytes(target) + byteLength + count * entryBytes);
  const { bytes, words } = target.segment;
  bytes.set(recordsOf(page, position, page.count), target.start + target.usedBytes);
  const distance = target.usedBytes - (startOf(page, position) - page.start);
  for (let each = 0; each < count; each++) {
    const word = page.segment.words[entryOf(page, position + each)] as number;
    words[entryOf(target, target.count + each)] = word + distance;
  }
  target.count += count;
  target.usedBytes += byteLength;
}

/** Where the directory has a record, among the words of the segment. */
function entryOf(page: Page, position: number): number {
  return ((page.start + page.capacity) >>> 2) - 1 - position;
}

/** Moves the records from `position` on by `distance` bytes, for which there must be room. */
function shift(page: Page, position: number, distance: number): void {
  if (position < page.count) {
    const { bytes, words } = page.segment;
    const start = startOf(page, position);
    bytes.copyWithin(start + distance, start, page.start + page.usedBytes);
    const last = entryOf(page, page.count - 1);
    for (let entry = entryOf(page, position); entry >= last; entry--)
      words[entry] = (words[entry] as number) + distance;
  }
  page.usedBytes += distance;
}

function fit(page: Page, byteLength: number): void {
  resizeBlock(page, byteLength, { headBytes: page.usedBytes, tailBytes: page.count * entryBytes });
}

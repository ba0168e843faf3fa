// Two scans over all keys of a table, neither of which blocks the event loop: where the table's
// bytes are, for the choice of a split, and the highest version in a range, for a merge.

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { KeyRange } from '../../../../index.ts';
import { type KeyTable, versionOf } from './key-table.ts';
import { lengthOf, type Page, startOf } from './page.ts';
import { keyAt } from './record.ts';
import { recordOverheadBytes } from './totals.ts';

const keysPerTurn = 4_096;
/** The overhead to add to each record's length, which already includes four bytes or more of it. */
const addedBytes = recordOverheadBytes - 4;

/**
 * About `count` keys, each of which stands for the same number of bytes. It reads only the pages
 * that have one of them.
 */
export function sampleKeys(table: KeyTable, count: number): string[] {
  const { recordBytes, keyCount } = table.totals;
  const bytesPerSample = (recordBytes + keyCount * addedBytes) / count;
  const keys: string[] = [];
  let passedBytes = 0;
  const reachesNextSample = (weight: number): boolean =>
    (keys.length + 0.5) * bytesPerSample < passedBytes + weight;
  const samplePage = (page: Page): void => {
    for (let position = 0; position < page.count; position++) {
      passedBytes += lengthOf(page, position) + addedBytes;
      while (reachesNextSample(0)) keys.push(keyAt(page.segment.bytes, startOf(page, position)));
    }
  };
  for (const pages of table.pageGroups()) {
    for (const page of pages) {
      const weight = page.usedBytes + page.count * addedBytes;
      if (reachesNextSample(weight)) samplePage(page);
      else passedBytes += weight;
    }
  }
  return keys;
}

/** The highest version of a key in `range`, or 0. The table must not change meanwhile. */
export async function highestVersion(table: KeyTable, range: KeyRange): Promise<number> {
  let highest = 0;
  for (let from = ''; ; await nextTurn()) {
    const cursor = table.cursor(from);
    for (let count = 0; count < keysPerTurn && cursor.key !== undefined; count++) {
      if (versionOf(cursor) > highest && range.has(cursor.key)) highest = versionOf(cursor);
      cursor.skip(1);
    }
    if (cursor.key === undefined) return highest;
    from = cursor.key;
  }
}

// Finds the page of a key: a sorted list of branches, each a sorted list of pages. With two levels, a new page moves a few
// hundred references however large the table is. This is all that a table has in V8's heap.

import { must } from '../../base/assert.ts';
import { freeBlock, freeSoon } from './blocks.ts';
import type { Page } from './page.ts';

/** Pages in a branch; a larger branch is split in two. */
export const branchPagesMax = 256;

/**
 * Invariant: the keys of `items[at]` are at or after `lows[at]`, and before `lows[at + 1]`. The first item also has all keys
 * before its low, which therefore means nothing.
 */
interface Level<Item> {
  readonly lows: string[];
  readonly items: Item[];
}

/** Invariant: no branch is empty. */
export type PageIndex = Level<Level<Page>>;

/** Where a page is, until the index changes. */
export interface Path {
  readonly branchAt: number;
  readonly pageAt: number;
}

/** The path of the page that has the key, or would get it. */
export function pathOf(index: PageIndex, key: string): Path {
  const branchAt = positionOf(index.lows, key);
  const branch = index.items[branchAt];
  return { branchAt, pageAt: branch === undefined ? 0 : positionOf(branch.lows, key) };
}

/** Undefined beyond either end of the branch. */
export function pageAt(index: PageIndex, path: Path): Page | undefined {
  return index.items[path.branchAt]?.items[path.pageAt];
}

export function nextPath(index: PageIndex, path: Path): Path {
  const next = { branchAt: path.branchAt, pageAt: path.pageAt + 1 };
  return pageAt(index, next) === undefined ? { branchAt: path.branchAt + 1, pageAt: 0 } : next;
}

export function addFirstPage(index: PageIndex, page: Page): void {
  index.lows.push('');
  index.items.push({ lows: [''], items: [page] });
}

/** Puts two pages in the place of one. The keys from `low` on belong to the upper. */
export function dividePage(
  index: PageIndex,
  path: Path,
  { lower, low, upper }: { readonly lower: Page; readonly low: string; readonly upper: Page },
): void {
  const { lows, items } = must(index.items[path.branchAt], 'a path leads to a branch');
  items.splice(path.pageAt, 1, lower, upper);
  lows.splice(path.pageAt + 1, 0, low);
  if (items.length <= branchPagesMax) return;
  const half = items.length >>> 1;
  index.lows.splice(path.branchAt + 1, 0, lows[half] as string);
  index.items.splice(path.branchAt + 1, 0, { lows: lows.splice(half), items: items.splice(half) });
}

/** Frees a page. Its keys belong to the page before it in the branch, if there is one. */
export function dropPage(index: PageIndex, path: Path): void {
  const { lows, items } = must(index.items[path.branchAt], 'a path leads to a branch');
  freeBlock(must(items.splice(path.pageAt, 1)[0], 'a path leads to a page'));
  lows.splice(path.pageAt, 1);
  if (items.length > 0) return;
  index.items.splice(path.branchAt, 1);
  index.lows.splice(path.branchAt, 1);
}

/** Frees the pages before that of `key`. */
export function dropPagesBefore(index: PageIndex, key: string): void {
  const path = pathOf(index, key);
  for (const branch of index.items.splice(0, path.branchAt)) freeSoon(branch.items);
  index.lows.splice(0, path.branchAt);
  const [first] = index.items;
  if (first === undefined || path.pageAt === 0) return;
  freeSoon(first.items.splice(0, path.pageAt));
  first.lows.splice(0, path.pageAt);
}

export function dropAllPages(index: PageIndex): void {
  for (const branch of index.items.splice(0)) freeSoon(branch.items);
  index.lows.length = 0;
}

/** The shortest string that is after `lower`, and not after `upper`. */
export function lowBetween(lower: string, upper: string): string {
  const codes: number[] = [];
  for (let at = 0; at === 0 || lower.charCodeAt(at - 1) === codes[at - 1]; at++)
    codes.push(upper.charCodeAt(at));
  // A slice would keep the whole key in the heap, and V8 compares slices more slowly.
  return String.fromCharCode(...codes);
}

function positionOf(lows: readonly string[], key: string): number {
  let low = 0;
  let high = lows.length - 1;
  // The last one is tried first, because restores and moves add their keys in order.
  for (let middle = high; low < high; middle = (low + high + 1) >>> 1) {
    if (key < (lows[middle] as string)) high = middle - 1;
    else low = middle;
  }
  return low;
}

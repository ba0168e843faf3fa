// Finds the page of a key: a sorted list of branches, each a sorted list of pages. With two levels,
// a new page moves a few hundred references however large the table is. This is all that a table
// has in V8's heap.

import { must } from '../../../../base/assert.ts';
import { freeBlock, freeSoon } from './blocks.ts';
import { insertItem, type Level, levelOf, positionOf, removeItems, splitLevel } from './level.ts';
import type { Page } from './page.ts';

/** Pages in a branch; a larger branch is split in two. */
export const branchPagesMax = 256;

/** Invariant: no branch is empty. */
export type PageIndex = Level<Level<Page>>;

/** Where a page is, until the index changes. */
export interface Path {
  readonly branchAt: number;
  readonly pageAt: number;
}

/** The path of the page that has the key, or would get it. */
export function pathOf(index: PageIndex, key: string): Path {
  const branchAt = positionOf(index, key);
  const branch = index.items[branchAt];
  return { branchAt, pageAt: branch === undefined ? 0 : positionOf(branch, key) };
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
  insertItem(index, 0, { item: levelOf([page], ['']), low: '' });
}

/** Puts two pages in place of one. The keys from `low` on belong to the upper. */
export function dividePage(
  index: PageIndex,
  path: Path,
  { lower, low, upper }: { readonly lower: Page; readonly low: string; readonly upper: Page },
): void {
  const branch = must(index.items[path.branchAt], 'a path leads to a branch');
  branch.items[path.pageAt] = lower;
  insertItem(branch, path.pageAt + 1, { item: upper, low });
  if (branch.items.length <= branchPagesMax) return;
  const item = splitLevel(branch);
  insertItem(index, path.branchAt + 1, { item, low: item.lows[0] as string });
}

/** Frees a page. Its keys belong to the page before it in the branch, if there is one. */
export function dropPage(index: PageIndex, path: Path): void {
  const branch = must(index.items[path.branchAt], 'a path leads to a branch');
  for (const page of removeItems(branch, path.pageAt, 1)) freeBlock(page);
  if (branch.items.length === 0) removeItems(index, path.branchAt, 1);
}

/** Frees the pages before that of `key`. */
export function dropPagesBefore(index: PageIndex, key: string): void {
  const path = pathOf(index, key);
  for (const branch of removeItems(index, 0, path.branchAt)) freeSoon(branch.items);
  const [first] = index.items;
  if (first !== undefined && path.pageAt > 0) freeSoon(removeItems(first, 0, path.pageAt));
}

export function dropAllPages(index: PageIndex): void {
  for (const branch of removeItems(index, 0, index.items.length)) freeSoon(branch.items);
}

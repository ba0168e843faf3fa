// A list of jobs that is packed into pages of JSON. A million jobs are thus a few thousand strings,
// which take a third of the memory, and which a checkpoint captures at once. The sizes of a page
// are part of the replicated state.

import type { ItemList, StoredItem } from '../state.ts';

const pageCountMax = 256;
/** A page is closed when its values have this many characters. */
const pageLengthMax = 65_536;

export function emptyList(): ItemList {
  return { pages: [], tail: [], tailLength: 0, count: 0 };
}

export function appendItem(list: ItemList, item: StoredItem): void {
  list.tail.push(item);
  list.tailLength += item.json.length;
  list.count += 1;
  if (list.tail.length === pageCountMax || list.tailLength >= pageLengthMax) packTail(list);
}

/** Uses up `other`. Its pages are moved without being read. */
export function appendList(list: ItemList, other: ItemList): void {
  if (other.pages.length > 0 && list.tail.length > 0) packTail(list);
  for (const page of other.pages) list.pages.push(page);
  list.count += other.count - other.tail.length;
  for (const item of other.tail) appendItem(list, item);
}

/** Removes the first jobs, of which there is at least one unless the list is empty. */
export function shiftItems(list: ItemList): StoredItem[] {
  const page = list.pages.shift();
  const items = page === undefined ? removeTail(list) : itemsIn(page);
  list.count -= items.length;
  return items;
}

/** The jobs in their order. A page is unpacked only when it is reached. */
export function* itemsOf({ pages, tail }: ItemList): Generator<StoredItem> {
  for (const page of pages) yield* itemsIn(page);
  yield* tail;
}

export function findItem(list: ItemList, id: number): StoredItem | undefined {
  const page = list.pages[pageWith(list, id)];
  return (page === undefined ? list.tail : itemsIn(page)).find((item) => item.id === id);
}

/**
 * Removes a job that is in the list, and keeps the order of the others.
 * @returns how many jobs were before it; an estimate if it was in one of the later pages
 */
export function removeItem(list: ItemList, { id, json }: StoredItem): number {
  const at = pageWith(list, id);
  const page = list.pages[at];
  const items = page === undefined ? list.tail : itemsIn(page);
  const packedCount = list.count - list.tail.length;
  const start =
    page === undefined ? packedCount : Math.floor((packedCount * at) / list.pages.length);
  const indexInPage = items.findIndex((item) => item.id === id);
  items.splice(indexInPage, 1);
  list.count -= 1;
  if (page === undefined) list.tailLength -= json.length;
  else list.pages.splice(at, 1, ...(items.length > 0 ? [JSON.stringify(items)] : []));
  return Math.min(start + indexInPage, list.count);
}

/** Removes the jobs at the start for which `isDue` holds, at most a page of them. */
export function shiftWhile(list: ItemList, isDue: (item: StoredItem) => boolean): StoredItem[] {
  const isPacked = list.pages.length > 0;
  const items = shiftItems(list);
  const end = items.findIndex((item) => !isDue(item));
  const rest = end === -1 ? [] : items.splice(end);
  if (!isPacked) for (const item of rest) appendItem(list, item);
  else if (rest.length > 0) {
    list.pages.unshift(JSON.stringify(rest));
    list.count += rest.length;
  }
  return items;
}

/**
 * The index of the page that has a job, or -1. Searching the text is far quicker than unpacking it.
 * A value cannot imitate the field, because its quotes are escaped.
 */
function pageWith({ pages }: ItemList, id: number): number {
  return pages.length === 0 ? -1 : pages.findIndex((page) => page.includes(`"id":${id},`));
}

function itemsIn(page: string): StoredItem[] {
  return JSON.parse(page) as StoredItem[];
}

function packTail(list: ItemList): void {
  list.pages.push(JSON.stringify(removeTail(list)));
}

function removeTail(list: ItemList): StoredItem[] {
  list.tailLength = 0;
  return list.tail.splice(0);
}

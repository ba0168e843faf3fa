// One level of the page index, like an inner node of a B-tree: a sorted list of items. Each item
// has the keys from its low (its lower bound) up to the next item's low. The first item also has
// all keys before its low, which therefore means nothing. Comparing strings misses the processor's
// cache at every step of a search, so the search compares heads (the first characters after the
// common prefix, packed into a number), and strings only where the heads are equal.

/** Characters in a head: at seven bits each, they fit into a safe integer. */
const headLength = 7;

/** Only this file changes it. Invariant: its arrays are of one length. */
export interface Level<Item> {
  readonly items: Item[];
  readonly lows: string[];
  /** Invariant: all lows but the first begin with it. */
  prefix: string;
  /** For each low, the `headOf` its characters after the prefix. */
  heads: number[];
}

/** The level keeps the arrays, so the caller must not use them afterwards. */
export function levelOf<Item>(items: Item[], lows: string[]): Level<Item> {
  const level = { items, lows, prefix: '', heads: [] };
  renewHeads(level);
  return level;
}

/** The position of the item that has the key; 0 in an empty level. */
export function positionOf({ lows, prefix, heads }: Level<unknown>, key: string): number {
  let low = 0;
  let high = lows.length - 1;
  if (high <= 0) return 0;
  if (!key.startsWith(prefix)) return key < prefix ? 0 : high;
  const head = headOf(key, prefix.length);
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    const other = heads[middle] as number;
    if (head === other ? key < (lows[middle] as string) : head < other) high = middle - 1;
    else low = middle;
  }
  return low;
}

export function insertItem<Item>(
  level: Level<Item>,
  position: number,
  { item, low }: { readonly item: Item; readonly low: string },
): void {
  level.items.splice(position, 0, item);
  level.lows.splice(position, 0, low);
  if (level.lows.length <= 2 || !low.startsWith(level.prefix)) renewHeads(level);
  else level.heads.splice(position, 0, headOf(low, level.prefix.length));
}

/** The keys of the removed items belong to the item before them, if there is one. */
export function removeItems<Item>(level: Level<Item>, position: number, count: number): Item[] {
  level.lows.splice(position, count);
  level.heads.splice(position, count);
  return level.items.splice(position, count);
}

/** Moves the upper half of the items to a new level. */
export function splitLevel<Item>(level: Level<Item>): Level<Item> {
  const half = level.items.length >>> 1;
  const upper = levelOf(level.items.splice(half), level.lows.splice(half));
  renewHeads(level);
  return upper;
}

/** The shortest string that is after `lower`, and not after `upper`. */
export function lowBetween(lower: string, upper: string): string {
  return beginningOf(upper, commonLength(lower, upper) + 1);
}

function renewHeads(level: Level<unknown>): void {
  const { lows } = level;
  const first = lows[1] ?? '';
  const length = commonLength(first, lows.at(-1) ?? '');
  level.prefix = beginningOf(first, length);
  level.heads = lows.map((low) => headOf(low, length));
}

/**
 * Packs the characters from `start` on into a number that preserves their order: a later string
 * never gets a smaller number. All characters beyond ASCII count as equal, and end the head.
 */
function headOf(text: string, start: number): number {
  let head = 0;
  let end = text.length;
  for (let at = start; at < start + headLength; at++) {
    const code = at < end ? Math.min(text.charCodeAt(at), 0x7f) : 0;
    if (code === 0x7f) end = at;
    head = head * 0x80 + code;
  }
  return head;
}

function commonLength(one: string, other: string): number {
  let length = 0;
  while (length < one.length && one.charCodeAt(length) === other.charCodeAt(length)) length += 1;
  return length;
}

/** A slice would keep the whole text in the heap, and V8 compares slices more slowly. */
function beginningOf(text: string, length: number): string {
  const codes: number[] = [];
  for (let at = 0; at < length; at++) codes.push(text.charCodeAt(at));
  return String.fromCharCode(...codes);
}

// Notes how to take back each write of a command, and takes them back in reverse order.

import { type Call, type Collection, call, type Fields, type Undo } from './call.ts';
import { violated } from './rules.ts';

/** A note takes 32 bytes until its command ends. */
export const undoLimits: { notesMax: number } = { notesMax: 10_000_000 };

/** From this many notes on, those of each array and Map are counted. */
const countedFrom = 1_024;
const cellsPerWrite = 4;
/** The latest writes that are searched for the same place, once a command has made this many. */
const recentCount = 8;

export const undos = {
  assign: (raw: Fields, name: PropertyKey, old: unknown): void => {
    // The write may have failed, because the property is not writable.
    Reflect.set(raw, name, old);
  },
  /** An assignment would fail at a frozen prototype that has the name. */
  define: (raw: Fields, name: PropertyKey, value: unknown): boolean =>
    Reflect.defineProperty(raw, name, {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    }),
  remove: (raw: Fields, name: PropertyKey): unknown => Reflect.deleteProperty(raw, name),
  prototype: (raw: Fields, _: unknown, old: object): unknown => Reflect.setPrototypeOf(raw, old),
  unshift: (raw: unknown[], _: unknown, old: unknown): unknown => raw.unshift(old),
  /** `old` is short, or the array would have been saved as a whole. */
  splice: (
    raw: unknown[],
    [start, addedCount]: readonly [number, number],
    old: unknown[],
  ): void => {
    raw.splice(start, addedCount, ...old);
    for (let at = 0; at < old.length; at++)
      if (!(at in old)) Reflect.deleteProperty(raw, start + at);
  },
  /** It also serves a sealed array, whose length has then stayed. */
  items: (raw: unknown[], _: unknown, old: unknown[]): void => {
    Reflect.set(raw, 'length', old.length);
    for (let at = 0; at < old.length; at++)
      if (at in old) raw[at] = old[at];
      else Reflect.deleteProperty(raw, at);
  },
  set: (raw: Map<unknown, unknown>, key: unknown, old: unknown): unknown => raw.set(key, old),
  delete: (raw: Collection, key: unknown): unknown => raw.delete(key),
  refill: (raw: Collection, keys: readonly unknown[], values: readonly unknown[]): void => {
    raw.clear();
    for (const [at, key] of keys.entries()) put(raw, key, values[at]);
  },
} as const;

/** Adds an entry to a Map, or `key` to a Set. */
export function put(raw: Collection, key: unknown, value: unknown): void {
  if ('add' in raw) raw.add(key);
  else raw.set(key, value);
}

/** Called before the write. @throws RangeError, and as `Room.take` */
export function noteUndo(undo: Undo, raw: object, place: unknown, old: unknown): void {
  const { undos: cells } = call;
  if (cells.length >= cellsPerWrite * undoLimits.notesMax)
    throw violated(
      new RangeError(
        `${call.name} makes more than ${undoLimits.notesMax} changes, which is the most that can be undone; divide its work`,
      ),
    );
  if (cells.length > cellsPerWrite * countedFrom) call.room?.take(call, 0);
  cells.push(undo, raw, place, old);
}

/** Whether an undo restores all items or entries of `raw`, so that their writes need no notes. */
export function isSavedWhole(raw: object): boolean {
  return call.writeCounts?.get(raw) === Number.POSITIVE_INFINITY;
}

/** Makes an undo restore all items or entries of `raw` as they are now. */
export function saveWhole(raw: unknown[] | Collection): void {
  if (isSavedWhole(raw)) return;
  if (Array.isArray(raw)) noteUndo(undos.items, raw, 0, raw.slice());
  else noteUndo(undos.refill, raw, [...raw.keys()], [...raw.values()]);
  call.writeCounts ??= new Map();
  call.writeCounts.set(raw, Number.POSITIVE_INFINITY);
}

/**
 * Called before items or entries are written. Once their notes would take more memory than a copy
 * of all, it makes that copy instead. So no loop over one array or Map can fill the heap.
 *
 * @returns whether the write needs a note
 */
export function needsNote(raw: unknown[] | Collection, count = 1): boolean {
  if (call.writeCounts === undefined && call.undos.length < cellsPerWrite * countedFrom)
    return true;
  const size = Array.isArray(raw) ? raw.length : raw.size;
  // A table of the many short lists of a scan would take more than their notes.
  if (size < recentCount && !isRecentlyNoted(raw)) return !isSavedWhole(raw);
  call.writeCounts ??= new Map();
  const total = (call.writeCounts.get(raw) ?? 0) + count;
  if (total === Number.POSITIVE_INFINITY) return false;
  if (total > recentCount + size / 8) saveWhole(raw);
  else call.writeCounts.set(raw, total);
  return !isSavedWhole(raw);
}

/**
 * Whether one of the last notes is for this object, and for the property `name` if that is given.
 * An undo then restores the property anyway, so a loop that adds to a few totals makes few notes.
 */
export function isRecentlyNoted(raw: object, name?: PropertyKey): boolean {
  const { undos: cells } = call;
  const first = cells.length - cellsPerWrite * recentCount;
  if (first < 0) return false;
  for (let at = first; at < cells.length; at += cellsPerWrite)
    if (cells[at + 1] === raw && (name === undefined || cells[at + 2] === name)) return true;
  return false;
}

export function writtenObjectsOf({ undos: cells }: Call): object[] {
  return cells.filter((_, at) => at % cellsPerWrite === 1) as object[];
}

/** The notes of a command, the earliest first. */
export function* notesOf({
  undos: cells,
}: Call): Generator<readonly [undo: Undo, raw: object, place: unknown, old: unknown]> {
  for (let at = 0; at < cells.length; at += cellsPerWrite)
    yield cells.slice(at, at + cellsPerWrite) as never;
}

export function undoWrites(failed: Call): void {
  const cells = failed.undos as never[];
  for (let at = cells.length - cellsPerWrite; at >= 0; at -= cellsPerWrite) {
    const undo: Undo = cells[at] as never;
    undo(cells[at + 1] as never, cells[at + 2] as never, cells[at + 3] as never);
  }
}

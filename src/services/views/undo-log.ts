// Notes how to take back each write of a command, and takes them back in reverse order.

import { type Call, type Collection, call, type Fields, type Undo } from './call.ts';
import { violated } from './rules.ts';

/** Each takes 32 bytes until its command ends. A copy of a list counts as a write for 4 items. */
export const undoLimits: { writesMax: number } = { writesMax: 10_000_000 };

const cellsPerWrite = 4;
/** The latest writes that are searched for the same place, once a command has made this many. */
const recentCount = 8;

export const undos = {
  assign(raw: Fields, name: PropertyKey, old: unknown): void {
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
  /** `old` may have holes, and more items than a call of `splice` can take. */
  splice(raw: unknown[], [start, addedCount]: readonly [number, number], old: unknown[]): void {
    const { length } = raw;
    const growth = old.length - addedCount;
    if (growth > 0) raw.length += growth;
    if (growth !== 0) raw.copyWithin(start + old.length, start + addedCount, length);
    if (growth < 0) raw.length += growth;
    for (let at = 0; at < old.length; at++)
      if (at in old) raw[start + at] = old[at];
      else Reflect.deleteProperty(raw, start + at);
  },
  set: (raw: Map<unknown, unknown>, key: unknown, old: unknown): unknown => raw.set(key, old),
  delete: (raw: Collection, key: unknown): unknown => raw.delete(key),
  refill(raw: Collection, keys: readonly unknown[], values: readonly unknown[]): void {
    raw.clear();
    for (const [at, key] of keys.entries()) put(raw, key, values[at]);
  },
} as const;

/** Adds an entry to a Map, or `key` to a Set. */
export function put(raw: Collection, key: unknown, value: unknown): void {
  if ('add' in raw) raw.add(key);
  else raw.set(key, value);
}

/**
 * Called before the write. @param copiedCount the values that `place` and `old` hold
 * @throws RangeError
 */
export function noteUndo(
  undo: Undo,
  raw: object,
  place: unknown,
  old: unknown,
  copiedCount = 0,
): void {
  call.undoCellCount += cellsPerWrite + copiedCount;
  if (call.undoCellCount > cellsPerWrite * undoLimits.writesMax)
    throw violated(
      new RangeError(
        `${call.name} makes more than ${undoLimits.writesMax} changes, which is the most that can be undone; divide its work`,
      ),
    );
  call.undos.push(undo, raw, place, old);
}

/**
 * Whether an undo will restore this property or entry anyway. So a loop that adds to a few totals
 * keeps the log short. It does not hold for the items of an array, which move.
 */
export function isRecentlyNoted(raw: object, place: unknown): boolean {
  const { undos: cells } = call;
  const first = cells.length - cellsPerWrite * recentCount;
  if (first < 0) return false;
  for (let at = first; at < cells.length; at += cellsPerWrite)
    if (cells[at + 1] === raw && cells[at + 2] === place) return true;
  return false;
}

export function undoWrites(failed: Call): void {
  const cells = failed.undos as never[];
  for (let at = cells.length - cellsPerWrite; at >= 0; at -= cellsPerWrite) {
    const undo: Undo = cells[at] as never;
    undo(cells[at + 1] as never, cells[at + 2] as never, cells[at + 3] as never);
  }
}

// The in-memory index of a partition's stored runs. A run is a sequence of contiguous entries of
// one term, stored as one record. An engine uses the index to read, truncate and compact a log. All
// engines use this index. RocksDB finds a run by its first index; the other engines add columns for
// its location, such as segment and offset. A run ends where the next one begins, and the last one
// at the partition's last index.

import { assert } from '../../base/assert.ts';
import type { StoredPartition } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';

/** One run. `Place` names the numeric fields that say where the engine stores it. */
export type IndexedRun<Place extends string = never> = {
  readonly [Column in 'firstIndex' | Place]: number;
};

export interface RunIndex<Place extends string = never> {
  readonly names: readonly ('firstIndex' | Place)[];
  /**
   * Columnar layout: one array per field of a run, in log order. A value takes eight bytes this
   * way, and several times as many in an object per run.
   */
  readonly columns: { [Column in 'firstIndex' | Place]: number[] };
  /** Position of the oldest run. The runs at earlier positions are removed. */
  head: number;
}

/** What an open store knows of a partition. */
export interface IndexedPartition<Place extends string = never> {
  stored: StoredPartition;
  /**
   * The runs of `stored.compactedIndex + 1 … stored.lastIndex`. The first run may begin earlier.
   */
  runs: RunIndex<Place>;
}

/** The index of any engine. */
type Positions = Pick<RunIndex, 'columns' | 'head'>;

/**
 * Removing the oldest runs only advances `head`. They are cut from the arrays when they outnumber
 * both this limit and the runs that are left.
 */
const removedCountMax = 1_024;
/**
 * Lists up to this length are allocated exactly, because spare capacity adds up over thousands of
 * partitions.
 */
export const exactCountMax = 4;

export function emptyRunIndex<Place extends string = never>(
  ...places: readonly Place[]
): RunIndex<Place> {
  const names = (['firstIndex'] as ('firstIndex' | Place)[]).concat(places);
  const columns = Object.fromEntries(names.map((name) => [name, []]));
  return { names, columns: columns as unknown as RunIndex<Place>['columns'], head: 0 };
}

/** Adds a run at the end. */
export function addRun<Place extends string>(runs: RunIndex<Place>, run: IndexedRun<Place>): void {
  assert(run.firstIndex > (lastRun(runs) ?? 0), 'runs ascend');
  for (const name of runs.names) {
    const column = runs.columns[name];
    if (column.length < exactCountMax) runs.columns[name] = column.concat(run[name]);
    else column.push(run[name]);
  }
}

/** First index of the last run. */
export function lastRun({ columns, head }: Positions): LogIndex | undefined {
  const { firstIndex } = columns;
  return firstIndex.length > head ? firstIndex.at(-1) : undefined;
}

/** The run that contains `index`, provided that the log reaches that far. */
export function runOf<Place extends string>(
  runs: RunIndex<Place>,
  index: LogIndex,
): IndexedRun<Place> | undefined {
  const end = positionAfter(runs, index);
  return end > runs.head ? runAt(runs, end - 1) : undefined;
}

/**
 * Positions in the columns of the runs that contain a range. The result is empty if the oldest run
 * begins after `fromIndex`.
 */
export function positionsOf(
  runs: Positions,
  range: { readonly fromIndex: LogIndex; readonly endIndex: LogIndex },
): { readonly from: number; readonly end: number } {
  const from = positionAfter(runs, range.fromIndex) - 1;
  if (from < runs.head) return { from: runs.head, end: runs.head };
  return { from, end: positionAfter(runs, range.endIndex - 1) };
}

/** Replaces the run with the same first index, which must exist. Returns the old one. */
export function replaceRun<Place extends string>(
  runs: RunIndex<Place>,
  run: IndexedRun<Place>,
): IndexedRun<Place> {
  const position = positionAfter(runs, run.firstIndex) - 1;
  assert(position >= runs.head, 'the run is there');
  const replaced = runAt(runs, position);
  assert(replaced.firstIndex === run.firstIndex, 'the run is there');
  for (const name of runs.names) runs.columns[name][position] = run[name];
  return replaced;
}

/** The runs that take the place of `count` runs from `position` on. */
export interface Replacement<Place extends string> {
  readonly position: number;
  readonly count: number;
  readonly runs: readonly IndexedRun<Place>[];
}

/** Makes replacements that do not overlap. It leaves the runs before the first one untouched. */
export function replaceRuns<Place extends string>(
  runs: RunIndex<Place>,
  replacements: readonly Replacement<Place>[],
): void {
  const ordered = replacements.toSorted((a, b) => a.position - b.position);
  const start = ordered[0]?.position;
  if (start === undefined) return;
  for (const name of runs.names) {
    const column = runs.columns[name];
    const rest = column.splice(start);
    let from = 0;
    for (const { position, count, runs: added } of ordered) {
      while (from < position - start) column.push(rest[from++] as number);
      for (const run of added) column.push(run[name]);
      from += count;
    }
    while (from < rest.length) column.push(rest[from++] as number);
  }
}

/** Removes the runs that begin at or after `firstIndex` (0: all). Returns them. */
export function removeFrom<Place extends string>(
  runs: RunIndex<Place>,
  firstIndex: LogIndex,
): readonly IndexedRun<Place>[] {
  // Usually there is nothing to remove, because entries are added at the end.
  if ((lastRun(runs) ?? -1) < firstIndex) return [];
  const from = positionAfter(runs, firstIndex - 1);
  const removed = runsBetween(runs, from, runs.columns.firstIndex.length);
  for (const name of runs.names) runs.columns[name].length = from;
  return removed;
}

/** Removes the runs that end at or before `throughIndex`. Returns them. */
export function removeThrough<Place extends string>(
  runs: RunIndex<Place>,
  range: { readonly throughIndex: LogIndex; readonly lastIndex: LogIndex },
): readonly IndexedRun<Place>[] {
  const { firstIndex } = runs.columns;
  const from = runs.head;
  while (runs.head < firstIndex.length) {
    const endIndex = firstIndex[runs.head + 1] ?? range.lastIndex + 1;
    if (endIndex > range.throughIndex + 1) break;
    runs.head += 1;
  }
  const removed = runsBetween(runs, from, runs.head);
  if (runs.head > removedCountMax && runs.head * 2 > firstIndex.length) {
    for (const name of runs.names) runs.columns[name].splice(0, runs.head);
    runs.head = 0;
  }
  return removed;
}

/** Position after the last run that begins at or before `index`; `head` if none does. */
function positionAfter({ columns, head }: Positions, index: LogIndex): number {
  const { firstIndex } = columns;
  let low = head;
  let high = firstIndex.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((firstIndex[middle] as LogIndex) <= index) low = middle + 1;
    else high = middle;
  }
  return low;
}

function runsBetween<Place extends string>(
  runs: RunIndex<Place>,
  from: number,
  end: number,
): IndexedRun<Place>[] {
  const found: IndexedRun<Place>[] = [];
  for (let position = from; position < end; position++) found.push(runAt(runs, position));
  return found;
}

function runAt<Place extends string>(
  { names, columns }: RunIndex<Place>,
  position: number,
): IndexedRun<Place> {
  const run: Partial<Record<'firstIndex' | Place, number>> = {};
  for (const name of names) run[name] = columns[name][position] as number;
  return run as IndexedRun<Place>;
}

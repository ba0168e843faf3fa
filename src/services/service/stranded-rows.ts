// A row is stranded if it lies in a partition that does not own its key. No command finds it there,
// and a merge would delete it. This file counts such rows, in SQLite and in a keyed state alike,
// and decides whether a migration has stranded any. Nothing here changes the outcome of an entry,
// so that earlier logs replay as they ran.
//
// An unchanged copy of an entry of `initial` does not count: it holds no data, and the leader drops
// it (`memory/initial-entries.ts`). In SQLite, a table with keys begins empty.

import { assert } from '../../base/assert.ts';
import { hashEnd } from '../../cluster/hash-ranges.ts';
import { type KeyRange, type StrandedRows, strandedText } from '../../ports/state-machine.ts';
import { Hash } from '../data/hash.ts';
import type { Instance } from '../instance.ts';

/**
 * Stranded keys are counted by their hash, so that any number of them takes 256 KiB. Keys that
 * share a counter can hide a new row only if the migration deletes one of that counter too.
 */
const counterCount = 65_536;
const hash = new Hash();

/** Whether a partition with this range can have stranded rows. One without a range has no keys. */
export function isPartial(range: KeyRange | undefined): range is KeyRange {
  return range !== undefined && range.endHash - range.fromHash < hashEnd;
}

/** Lists the rows that are as `initial` has made them. Called only if a row is out of range. */
type InitialRows = () => Iterable<readonly [table: string, key: string]>;

/** The stranded rows among those that it is given. */
export class StrandedTally {
  readonly #range: KeyRange;
  readonly #initialRows: InitialRows;
  readonly #countsByTable = new Map<string, number>();
  #countsByKey: Uint32Array | undefined;
  #initialKeys: Set<string> | undefined;

  constructor(range: KeyRange, initialRows: InitialRows = () => []) {
    assert(isPartial(range), 'a partition with all keys needs no tally');
    this.#range = range;
    this.#initialRows = initialRows;
  }

  /** Only those that have stranded rows. */
  get tables(): StrandedRows[] {
    return Array.from(this.#countsByTable, ([table, count]) => ({ table, count }));
  }

  add(table: string, key: string): void {
    if (this.#range.has(key)) return;
    this.#initialKeys ??= new Set(Array.from(this.#initialRows(), (row) => JSON.stringify(row)));
    if (this.#initialKeys.size > 0 && this.#initialKeys.has(JSON.stringify([table, key]))) return;
    this.#countsByTable.set(table, (this.#countsByTable.get(table) ?? 0) + 1);
    this.#countsByKey ??= new Uint32Array(counterCount);
    hash.reset().addPrimitive(key);
    const at = (hash.high >>> 0) % counterCount;
    this.#countsByKey[at] = (this.#countsByKey[at] as number) + 1;
  }

  /**
   * Rows that were stranded before may stay, also in another table, so that they hold up neither
   * other migrations nor their own repair.
   *
   * @throws if some key has more stranded rows than in `before`
   */
  checkNoneAdded(before: StrandedTally): void {
    if (!this.#countsByKey?.some((count, at) => count > (before.#countsByKey?.[at] ?? 0))) return;
    const { tables } = this;
    const [{ table, count } = tables[0] as StrandedRows] = tables.filter(
      (each) => each.count > (before.#countsByTable.get(each.table) ?? 0),
    );
    throw new Error(
      `the migration would leave ${strandedText({ table, count })} in a partition that does not own their keys, where no command finds them. Merge the service's partitions into one first, and split it again after the switch. Or keep the keys of existing rows, and write rows under other keys by commands or messages`,
    );
  }
}

/**
 * Logs the rows that a merge has deleted. The check before a merge prevents that, unless the log
 * has a merge that was begun without it, or the rows were stranded after the check.
 */
export function reportDeleted(
  { observe, partitionId }: Pick<Instance<object>, 'observe' | 'partitionId'>,
  count: number,
): void {
  if (count <= 0) return;
  const advice =
    'The merge has deleted rows that lay in a partition which did not own their keys. A backup from before the merge has them.';
  observe?.({
    level: 'error',
    name: 'stranded-rows-deleted',
    fields: { partitionId, count, advice },
  });
}

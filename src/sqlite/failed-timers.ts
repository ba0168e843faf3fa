// Finds the failed timers of a database that has too many for an index in memory. SQLite's indexes
// for them are made only then, because that reads all timers. No result depends on these indexes.

import { must } from '../base/assert.ts';
import {
  type Failures,
  type IndexedFailure,
  indexedFailure,
} from '../services/service/failure-index.ts';
import { neverMs, type Timer } from '../services/service/store.ts';
import type { Connection } from './connection.ts';

/** `heapBytesMax`: beyond this `bytes` of a `FailureIndex`, SQLite takes over. */
export const failureLimits = { heapBytesMax: 16_777_216 };

const failed = `due_ms = ${neverMs}`;
const failedMs = "json ->> '$.failure.timeMs'";
const dueMs = `coalesce(json ->> '$.failure.dueMs', ${failedMs})`;
const columnsBy = {
  id: ["json ->> '$.failure.id'"],
  due: [dueMs, 'key', 'id'],
  failed: [failedMs, dueMs, 'key', 'id'],
} as const;

export class StoredFailures implements Failures {
  readonly bytes = undefined;
  count: number;
  readonly #connection: Connection;
  #hasIndexes: boolean;

  constructor(connection: Connection) {
    this.#connection = connection;
    const counted = `SELECT count(*) AS count FROM _kommander_timers WHERE ${failed}`;
    this.count = must(connection.prepareInternal(counted).get(), 'a count has a row')
      .count as number;
    const found = "SELECT 1 FROM sqlite_schema WHERE name = '_kommander_failures_by_id'";
    this.#hasIndexes = connection.prepareInternal(found).get() !== undefined;
  }

  /** Call it within a transaction. @returns whether it has changed the schema */
  makeIndexes(): boolean {
    if (this.#hasIndexes) return false;
    for (const [name, columns] of Object.entries(columnsBy))
      this.#connection.raw.exec(
        `CREATE INDEX _kommander_failures_by_${name} ON _kommander_timers (${columns.join()})
          WHERE ${failed}`,
      );
    this.#hasIndexes = true;
    return true;
  }

  add(timer: Timer): void {
    if (timer.failure !== undefined) this.count += 1;
  }

  delete(timer: Timer | undefined): void {
    if (timer?.failure !== undefined) this.count -= 1;
  }

  get(failureId: string): IndexedFailure | undefined {
    const [found] = this.#select('id', `${columnsBy.id[0]} = ?`, failureId);
    return found;
  }

  oldest(order: 'due' | 'failed', fromMs = 0): Iterable<IndexedFailure> {
    return this.#select(order, `${columnsBy[order][0]} >= ?`, fromMs);
  }

  *#select(
    order: keyof typeof columnsBy,
    condition: string,
    value: string | number,
  ): Iterable<IndexedFailure> {
    // The node still asks a replica that has stopped.
    if (this.#connection.failure !== undefined) return;
    const index = this.#hasIndexes ? `INDEXED BY _kommander_failures_by_${order}` : '';
    const sql = `SELECT json FROM _kommander_timers ${index}
      WHERE ${failed} AND ${condition} ORDER BY ${columnsBy[order].join()}`;
    for (const row of this.#connection.prepareInternal(sql).iterate(value))
      yield indexedFailure(JSON.parse(row.json as string) as Required<Timer>);
  }
}

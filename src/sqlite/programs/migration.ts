// The program of the process that runs the statements of a migration (see `RemoteConnection` in
// `migrations/remote.ts`).

import { createHash } from 'node:crypto';
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { turnJournalOff } from '../../base/no-journal.ts';
import { replaceFunctions } from '../functions.ts';
import type { Values } from '../migrations/remote.ts';
import { thrownOf } from '../processes/protocol.ts';
import { serve } from './serve.ts';

interface Opening {
  readonly path: string;
  readonly readOnly: boolean;
  readonly timeMs: number;
  readonly seed: string;
}

let database: DatabaseSync;
/** The query whose rows `next` gives. Its statement is kept from the garbage collector. */
let cursor: { statement: StatementSync; rows: Iterator<Record<string, unknown>> } | undefined;

const requests = {
  open({ path, readOnly, timeMs, seed }: Opening): void {
    // These are the numbers that the `Context` of the entry would draw.
    let drawCount = 0;
    const random = (): number => {
      const hash = createHash('sha256').update(`${seed},${drawCount++}`);
      return Number(hash.digest().readBigUInt64BE() >> 11n) / 2 ** 53;
    };
    database = new DatabaseSync(path, { readOnly });
    replaceFunctions(database, () => ({ timeMs, random }));
  },
  turnJournalOff: (): void => turnJournalOff(database),
  close: (): void => database.close(),
  exec: ({ sql }: { readonly sql: string }): void => database.exec(sql),
  all: ({ sql }: { readonly sql: string }): object[] => database.prepare(sql).all(),
  iterate({ sql }: { readonly sql: string }): void {
    const statement = database.prepare(sql);
    cursor = { statement, rows: statement.iterate() };
  },
  next({ charsMax }: { readonly charsMax: number }): object[] {
    const batch: object[] = [];
    for (let length = 0; cursor !== undefined && length < charsMax;) {
      const row = cursor.rows.next();
      if (row.done === true) cursor = undefined;
      else {
        batch.push(row.value);
        length += String(row.value.text).length;
      }
    }
    return batch;
  },
  run({ sql, runs }: { readonly sql: string; readonly runs: readonly Values[] }): void {
    const statement = database.prepare(sql);
    statement.setReadBigInts(true);
    for (const values of runs) statement.run(...values);
  },
};

serve((request: { readonly kind: keyof typeof requests }) => {
  try {
    return { rows: requests[request.kind](request as never) };
  } catch (error) {
    return { thrown: thrownOf(error) };
  }
});

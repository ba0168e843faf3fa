// Runs an administrator's SELECT on the tables of a service, on the node that the administrator
// asks. `reading` names the partitions, each with a function `runSql` that sends a request to one
// of its replicas. Rows travel as lines of JSON.
//
// With several partitions, the needed rows of all are copied into one database in memory, in a
// child process of this node, and the statement runs there. So sums, joins and limits apply to all
// rows together. The partitions are read one after the other, so they are not a consistent
// snapshot.

import { isKommanderError } from '../../base/errors.ts';
import {
  type Selection,
  type SqlPartition,
  type SqlReading,
  type SqlRows,
  sqlLimits,
} from '../../services/service/tables.ts';
import { drawNonce } from '../../time/seed.ts';
import { rowidNames } from '../ranges.ts';
import { schemaOf } from '../schema.ts';
import type { Token } from '../sql.ts';
import { columnsOf, type Extract, extractsFor } from './needed-rows.ts';
import { type Job, runJob } from './process.ts';
import {
  checkedReadStatement,
  isNamed,
  isPlanWanted,
  refusal,
  statementTimedOut,
} from './statements.ts';

type SelectRequest = Omit<Selection, 'timeoutMs'>;

const planBytesMax = 1_048_576;

/** Runs the statement once, over the rows of all partitions. */
export async function selectWhole(reading: SqlReading, sql: string): Promise<SqlRows> {
  if (isPlanWanted(sql)) return await planOf(reading, sql);
  await checkValid(reading, sql, checkedReadStatement(sql).tokens);
  return await selectChecked(reading, { sql, bytesMax: sqlLimits.bytesMax });
}

/** Runs the statement in each partition, and labels the rows with its id. */
export async function selectEach(reading: SqlReading, sql: string): Promise<SqlRows> {
  if (isPlanWanted(sql)) return await planOf(reading, sql);
  checkedReadStatement(sql);
  const { columns } = await prepared(reading, sql);
  const parts: Uint8Array[] = [];
  let bytesMax: number = sqlLimits.bytesMax;
  for (const partition of reading.partitions) {
    const { lines } = await selectIn(reading, partition, {
      sql,
      bytesMax,
      label: partition.partitionId,
    });
    parts.push(lines);
    bytesMax -= lines.byteLength;
  }
  return { columns: ['partition', ...columns], lines: Buffer.concat(parts) };
}

/** Refuses what SQLite would not prepare, and what has no meaning across partitions. */
export async function checkValid(
  reading: SqlReading,
  sql: string,
  tokens: readonly Token[],
): Promise<void> {
  await prepared(reading, sql);
  if (reading.partitions.length === 1) return;
  const schema = schemaOf(reading.version);
  const isColumn = (token: Token): boolean =>
    schema.tables.some((table) =>
      columnsOf(schema, table).some(({ name }) => isNamed(token, name)),
    );
  if (tokens.some((it) => it.kind !== 'text' && rowidNames.includes(it.value) && !isColumn(it)))
    throw refusal('each partition has rowids of its own; name a partition, or use a primary key');
}

/** As `selectWhole`, for a statement that has been validated already. */
export async function selectChecked(reading: SqlReading, wanted: SelectRequest): Promise<SqlRows> {
  const [only, second] = reading.partitions;
  if (only !== undefined && second === undefined) return await selectIn(reading, only, wanted);
  // An extract says how to fetch the needed rows and columns of one table, and how to insert them.
  const { extracts, views } = extractsFor(schemaOf(reading.version), wanted.sql);
  const inserts: NonNullable<Job['inserts']>[number][] = [];
  let bytesMax: number = sqlLimits.bytesMax;
  for (const extract of extracts) {
    const selection = {
      sql: await narrowestValidSelect(reading, extract),
      lastCount: extract.columnCount,
    };
    for (const partition of reading.partitions) {
      const { lines } = await selectIn(reading, partition, { ...selection, bytesMax });
      inserts.push({ sql: extract.insert, lines });
      bytesMax -= lines.byteLength;
    }
  }
  const definitions = [...extracts.map(({ definition }) => definition), ...views];
  return await runOnScratch(reading, { ...wanted, definitions, inserts });
}

export function definitionsOf(version: SqlReading['version']): string[] {
  return [...schemaOf(version).definitions.values()];
}

/** No replica has statistics, so the schema alone decides the plan, in every partition. */
async function planOf(reading: SqlReading, sql: string): Promise<SqlRows> {
  await prepared(reading, sql);
  const definitions = definitionsOf(reading.version);
  return await runOnScratch(reading, { sql, bytesMax: planBytesMax, definitions });
}

async function narrowestValidSelect(reading: SqlReading, { selects }: Extract): Promise<string> {
  for (const sql of selects.slice(0, -1)) {
    try {
      await prepared(reading, sql);
      return sql;
    } catch (error) {
      // The condition uses an alias of a result column, so the next statement is tried.
      if (!isKommanderError(error, 'REQUEST_REFUSED')) throw error;
    }
  }
  return selects.at(-1) as string;
}

/** Prepares `sql` on an empty database with the schema, to validate it and to get its columns. */
async function prepared(reading: SqlReading, sql: string): Promise<SqlRows> {
  const job = {
    sql,
    bytesMax: 0,
    definitions: definitionsOf(reading.version),
    isOnlyPrepared: true,
  };
  try {
    return await runOnScratch(reading, job);
  } catch (error) {
    if (!isKommanderError(error) || !error.message.startsWith('no such table')) throw error;
    const names = schemaOf(reading.version).tables.map(({ name }) => name);
    throw refusal(`${error.message}; the tables are ${names.join(', ')}`);
  }
}

/** Runs a job on a new database in memory, in a child process of this node. */
function runOnScratch(reading: SqlReading, job: Omit<Job, 'timeoutMs'>): Promise<SqlRows> {
  return runJob({ ...job, timeoutMs: reading.restMs() }, () => reading.check());
}

async function selectIn(
  reading: SqlReading,
  { runSql }: SqlPartition,
  wanted: SelectRequest,
): Promise<SqlRows> {
  // A partition that has had no command has no database, so an empty one stands in.
  if (runSql === undefined)
    return await runOnScratch(reading, { ...wanted, definitions: definitionsOf(reading.version) });
  const id = drawNonce();
  const { columns, lines, byteCount } = await runSql({
    ...wanted,
    id,
    timeoutMs: reading.restMs(),
  });
  const pages = [lines];
  for (let from = lines.byteLength; from < byteCount;) {
    if (reading.restMs() <= 0) throw statementTimedOut();
    const page = await runSql({ id, from });
    pages.push(page.lines);
    from += page.lines.byteLength;
  }
  return { columns, lines: Buffer.concat(pages) };
}

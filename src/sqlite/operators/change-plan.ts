// Turns an administrator's INSERT, UPDATE or DELETE into a plan: the list of the rows that it would
// change, with their new values. The replicas later apply that list (`row-changes.ts`), and not the
// statement. To find the rows, the statement is rewritten as a SELECT, which runs over the
// partitions of `reading`. For example, `UPDATE t SET n = n + 1 WHERE c` becomes, in essence,
// `SELECT key, rowid, n + 1, * FROM t WHERE c`. The key is the column that decides the partition of
// a row. Nothing is written here.

import { utf8Text } from '../../base/bytes.ts';
import {
  type ChangePlan,
  type SqlCell,
  type SqlReading,
  sqlLimits,
} from '../../services/service/tables.ts';
import { addressOf, exactValue } from '../ranges.ts';
import { type Schema, schemaOf, type Table } from '../schema.ts';
import { isSign, quoted, type Token, wordOf } from '../sql.ts';
import { columnsOf, hasSubquery } from './needed-rows.ts';
import { cellValue, hashedValues, hashOf } from './row-changes.ts';
import { checkValid, selectChecked } from './select.ts';
import { checkedStatement, clausesOf, isNamed, isOneTable, refusal } from './statements.ts';

/** Limits the rows of a `ChangePlan`, because they are parsed on the event loop. */
const planBytesMax = 16_777_216;

/** A write, rewritten as the parts of a SELECT. */
interface Rewritten {
  readonly table: Table;
  readonly columns: readonly string[];
  /** SQL for the partition key, for the new values of `columns`, and for what follows `FROM`. */
  readonly key: string | undefined;
  readonly values: readonly string[];
  readonly source: string;
}

export async function planChanges(reading: SqlReading, sql: string): Promise<ChangePlan> {
  const { tokens } = checkedStatement(sql);
  const verb = (['insert', 'update', 'delete'] as const).find((it) => it === wordOf(tokens[0]));
  if (verb === undefined) throw unsupported();
  await checkValid(reading, sql, tokens);
  const rewrite = verb === 'insert' ? insertionIn : changeIn;
  const { table, columns, key, values, source } = rewrite(schemaOf(reading.version), sql, tokens);
  if (key === undefined && reading.partitions.length > 1)
    throw refusal(
      'the service has several partitions, and its rows have no keys; name a partition',
    );
  // `at` selects the rowid or primary key of an existing row. `hashed` selects its present values,
  // whose hash lets the replicas detect that the row has changed since.
  const [at, hashed] =
    verb === 'insert' ? [[], []] : [addressOf(table).identity.map(exactValue), hashedValues(table)];
  const list = [key === undefined ? 'NULL' : `CAST(${key} AS TEXT)`, ...at, ...values, ...hashed];
  const { changedRowsMax } = sqlLimits;
  const select = `SELECT ${list.join()} FROM ${source} LIMIT ${changedRowsMax + 1}`;
  const { lines } = await selectChecked(reading, { sql: select, bytesMax: planBytesMax });
  const texts = utf8Text(lines).split('\n').slice(0, -1);
  if (texts.length > changedRowsMax)
    throw refusal(`a statement may change ${changedRowsMax} rows; divide it with WHERE`);
  const rows = texts.map((text) => {
    const [rowKey, ...cells] = JSON.parse(text) as [string | null, ...SqlCell[]];
    if (rowKey === null && key !== undefined) throw refusal(`${table.key} must not be NULL`);
    const row = {
      key: rowKey,
      at: cells.splice(0, at.length),
      values: cells.splice(0, values.length),
    };
    return { ...row, hash: verb === 'insert' ? '' : hashOf(cells.map(cellValue)) };
  });
  return {
    verb,
    table: table.name,
    columns,
    rows,
    isByRow: verb !== 'insert' && !hasSubquery(tokens),
  };
}

/** Rewrites an UPDATE or a DELETE as the parts of a SELECT. */
function changeIn(schema: Schema, sql: string, tokens: readonly Token[]): Rewritten {
  const dividers = ['update', 'delete', 'set', 'from', 'where', 'returning', 'order', 'limit'];
  const clauses = clausesOf(sql, { tokens }, dividers);
  const form = clauses.map(([divider]) => divider).join(' ');
  const { update, from: target = update, set, where } = Object.fromEntries(clauses);
  if (!/^ (?:update set|delete from)(?: where)?$/.test(form) || !isOneTable(target?.tokens ?? []))
    throw unsupported();
  const table = tableNamed(schema, target?.tokens[0]);
  const assignments = (set ? clausesOf(sql, set, [',']) : []).map(
    ([, { tokens: assignmentTokens }]) => {
      const [name, equals] = assignmentTokens;
      if (!isSign(equals, '=')) throw unsupported();
      return [
        columnNamed(schema, table, name),
        `(${sql.slice(equals?.end, assignmentTokens.at(-1)?.end)})`,
      ] as const;
    },
  );
  // The last assignment to a column counts.
  const values = new Map(assignments);
  if ([...values.keys()].some((name) => quoted(name) === table.key))
    throw refusal(
      `${table.key} is the key of its row, and decides its partition; insert a new row, and delete the old one`,
    );
  const source = `${target?.text}${where ? ` WHERE ${where.text}` : ''}`;
  return {
    table,
    columns: [...values.keys()],
    key: table.key,
    values: [...values.values()],
    source,
  };
}

function insertionIn(schema: Schema, sql: string, tokens: readonly Token[]): Rewritten {
  const isExtended = clausesOf(sql, { tokens }, ['returning', 'conflict']).length > 1;
  if (wordOf(tokens[1]) !== 'into' || isExtended) throw unsupported();
  const table = tableNamed(schema, tokens[2]);
  const last = isSign(tokens[3], '(') ? tokens.findIndex((token) => isSign(token, ')')) : 2;
  if (!['values', 'select', 'with'].includes(wordOf(tokens[last + 1]))) throw unsupported();
  const listed = tokens.slice(4, last).filter((token) => !isSign(token, ','));
  const columns =
    listed.length > 0
      ? listed.map((token) => columnNamed(schema, table, token))
      : writableColumns(schema, table);
  const keyAt = columns.findIndex((name) => quoted(name) === table.key);
  if (table.key !== undefined && keyAt < 0)
    throw refusal(`give ${table.key}, which decides the partition of a row`);
  const values = columns.map((_, at) => `value${at}`);
  const rows = sql.slice(tokens[last]?.end, tokens.at(-1)?.end);
  // Without MATERIALIZED, SQLite might draw a random key twice: as the key, and as a value.
  const source = `(WITH "new rows" (${values.join()}) AS MATERIALIZED (${rows}) SELECT ${values.join()} FROM "new rows")`;
  return { table, columns, key: values[keyAt], values, source };
}

function tableNamed({ tables }: Schema, token: Token | undefined): Table {
  const table = token && tables.find(({ name }) => isNamed(token, name));
  if (table !== undefined) return table;
  throw refusal(`only these tables can be changed: ${tables.map(({ name }) => name).join(', ')}`);
}

function columnNamed(schema: Schema, table: Table, token: Token | undefined): string {
  const names = writableColumns(schema, table);
  const name = token && names.find((each) => isNamed(token, each));
  if (name !== undefined) return name;
  throw refusal(`only these columns can be set: ${names.join(', ')}`);
}

function writableColumns(schema: Schema, table: Table): string[] {
  const names = columnsOf(schema, table).map(({ name }) => name);
  return names.filter((name) => table.columns.includes(quoted(name)));
}

function unsupported(): Error {
  return refusal(
    'a change must be INSERT INTO table …, UPDATE table SET column = … [WHERE …] or DELETE FROM table [WHERE …]. It may have subqueries, but no OR REPLACE, ON CONFLICT, UPDATE … FROM or RETURNING',
  );
}

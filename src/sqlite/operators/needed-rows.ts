// Finds the rows and columns that an administrator's SQL statement needs from each partition.
// `select.ts` copies them into one scratch database in memory, and runs the statement there once.
// This file may ask for too much, but never for too little: a table or column counts as needed
// wherever its name appears in the statement.

import { rowidNames } from '../ranges.ts';
import type { Schema, Table } from '../schema.ts';
import { isSign, quoted, statementsOf, type Token, wordOf } from '../sql.ts';
import { describeColumns } from './columns.ts';
import { clausesOf, isNamed, isOneTable } from './statements.ts';

/** How to copy the needed part of one table into the scratch database. */
export interface Extract {
  /** The `CREATE TABLE` for the scratch database, with only the needed columns. */
  readonly definition: string;
  readonly insert: string;
  /**
   * Alternative statements to run in each partition, which give the needed columns as their last
   * `columnCount` columns. Those that give the fewest rows come first, and the first that SQLite
   * accepts is used.
   */
  readonly selects: readonly string[];
  readonly columnCount: number;
}

interface Column {
  readonly name: string;
  /** The type and the collation, which decide how values compare. */
  readonly typeAndCollation: string;
}

const laterClauses = ['where', 'group', 'having', 'window', 'order', 'limit'];

/** An `Extract` for each table that `sql` may read, and the definitions of the views it names. */
export function extractsFor(
  schema: Schema,
  sql: string,
): { readonly extracts: Extract[]; readonly views: string[] } {
  const statementTokens = tokensIn(sql);
  const tokens = [...statementTokens];
  const views = new Set<string>();
  const allViews = [...schema.definitions].filter(([, text]) => /^CREATE VIEW/i.test(text));
  // The loop also visits the tokens that it adds.
  for (const token of tokens) {
    for (const [name, text] of allViews) {
      if (views.has(text) || !isNamed(token, name)) continue;
      views.add(text);
      tokens.push(...tokensIn(text));
    }
  }
  const names = [...new Map(tokens.map((token) => [token.value, token])).values()];
  const isMentioned = (name: string): boolean => names.some((token) => isNamed(token, name));
  const needsAll = tokens.some((_, at) => usesAllColumns(tokens, at));
  const single = singleTableOf(schema, sql, statementTokens);
  const tables = single ? [single.table] : schema.tables.filter(({ name }) => isMentioned(name));
  const extracts = tables.map((table) => {
    const columns = columnsOf(schema, table).filter(({ name }) => needsAll || isMentioned(name));
    const rowidColumns = rowidNames.filter(
      (name) =>
        isMentioned(name) &&
        table.identity[0] === rowidNames[0] &&
        !columns.some((each) => each.name.toLowerCase() === name),
    );
    const list = [...columns.map(({ name }) => quoted(name)), ...rowidColumns];
    const columnDefinitions = [
      ...columns.map(({ name, typeAndCollation }) => `${quoted(name)} ${typeAndCollation}`),
      ...rowidColumns,
    ];
    const [name, selected] = [quoted(table.name), list.join() || 'NULL'];
    return {
      definition: `CREATE TABLE ${name} (${columnDefinitions.join() || 'unused'})`,
      insert: `INSERT INTO ${name} VALUES (${list.map(() => '?').join() || 'NULL'})`,
      selects: [...(single?.selectsOf(selected) ?? []), `SELECT ${selected} FROM ${name}`],
      columnCount: list.length,
    };
  });
  return { extracts, views: [...views] };
}

function tokensIn(sql: string): readonly Token[] {
  return statementsOf(sql)[0]?.tokens ?? [];
}

/** As in `SELECT *`, `NATURAL JOIN` and `IN table`. */
function usesAllColumns(tokens: readonly Token[], at: number): boolean {
  const [before, token] = [tokens[at - 1], tokens[at]];
  if (!isSign(token, '*')) return wordOf(token) === 'natural' || isInTable(tokens, at);
  const isList = ['select', 'distinct', 'all'].includes(wordOf(before));
  return isList || isSign(before, ',') || isSign(before, '.');
}

export function hasSubquery(tokens: readonly Token[]): boolean {
  return tokens.some(
    (token, at) => (at > 0 && /^(?:select|values)$/.test(wordOf(token))) || isInTable(tokens, at),
  );
}

function isInTable(tokens: readonly Token[], at: number): boolean {
  return wordOf(tokens[at]) === 'in' && !isSign(tokens[at + 1], '(');
}

/**
 * Narrows the rows down for a statement that reads one table once; undefined for any other. Such a
 * statement needs only the rows that meet its WHERE. With a LIMIT, it needs only the first LIMIT +
 * OFFSET rows of each partition, unless it groups rows or calls a function that might aggregate
 * them. `selectsOf` gives the statements that fetch these rows, the narrowest first.
 */
function singleTableOf(
  schema: Schema,
  sql: string,
  tokens: readonly Token[],
): { readonly table: Table; selectsOf(columns: string): string[] } | undefined {
  const words = tokens.map(wordOf);
  if (words[0] !== 'select' || hasSubquery(tokens)) return undefined;
  const clauses = Object.fromEntries(
    clausesOf(sql, { tokens }, ['select', 'from', ...laterClauses]),
  );
  const { select, from, where, order, limit, group, having } = clauses;
  const [name] = from !== undefined && isOneTable(from.tokens) ? from.tokens : [];
  const table = name && schema.tables.find((each) => isNamed(name, each.name));
  if (table === undefined) return undefined;
  // A condition that draws random numbers must not be tested twice: in each partition, and then on
  // the gathered rows.
  const usesRandom = tokens.some(({ value }) => value === 'random' || value === 'randomblob');
  const source = `FROM ${from?.text}${where ? ` WHERE ${where.text}` : ''}`;
  const [, count, offset = 0] =
    /^\s*(\d{1,9})(?:\s+offset\s+(\d{1,9}))?$/i.exec(limit?.text ?? '') ?? [];
  const isUnaggregated =
    (group ?? having) === undefined &&
    words[1] !== 'distinct' &&
    ![select, order].some((clause) => clause?.tokens.some((token) => isSign(token, '(')));
  const orderAndLimit = `${order ? `ORDER ${order.text}` : ''} LIMIT ${Number(count) + Number(offset)}`;
  const selectsOf = (columns: string): string[] => [
    ...(count !== undefined && isUnaggregated
      ? [`SELECT ${select?.text}, ${columns} ${source} ${orderAndLimit}`]
      : []),
    `SELECT ${columns} ${source}`,
  ];
  return { table, selectsOf: usesRandom ? () => [] : selectsOf };
}

/** A cache: the tables of a schema never change. */
const knownColumns = new WeakMap<Table, readonly Column[]>();

/**
 * The columns of a table, including generated ones. An index is made over them, because only an
 * index tells their collations.
 */
export function columnsOf(schema: Schema, table: Table): readonly Column[] {
  const known = knownColumns.get(table);
  if (known !== undefined) return known;
  return describeColumns(schema, table, (found, raw) => {
    const isStrict = raw.prepare('SELECT strict FROM pragma_table_list(?)').get(table.name)?.strict;
    const list = found.map(({ name }) => quoted(name as string));
    raw.exec(`CREATE INDEX _kommander_all ON ${quoted(table.name)} (${list.join()})`);
    const parts = raw.prepare("SELECT coll FROM pragma_index_xinfo('_kommander_all')").all();
    const columns = found.map(({ name, type }, at) => {
      const affinity = type === '' || (isStrict && type === 'ANY') ? '' : quoted(type as string);
      return {
        name: name as string,
        typeAndCollation: `${affinity} COLLATE ${quoted(parts[at]?.coll as string)}`,
      };
    });
    knownColumns.set(table, columns);
    return columns;
  });
}

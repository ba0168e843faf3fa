// An empty database in memory, on which migrations are tried, and the list of all that its schema
// has. Two such lists show how the tables of a cluster differ from those of a new one.

import { Connection } from '../connection.ts';
import { Changes } from '../migration-changes.ts';
import { runStages } from '../migration-stages.ts';
import { dryRunSources } from '../schema.ts';
import {
  isSign,
  libraryPrefix,
  normalized,
  quoted,
  statementsOf,
  type Token,
  wordOf,
} from '../sql.ts';

/** One thing that a schema has. */
export interface SchemaObject {
  /**
   * `unique` is a primary key or a UNIQUE constraint, `check` a CHECK or STRICT, and `constraint`
   * any other, or a default.
   */
  readonly kind:
    | 'table'
    | 'column'
    | 'index'
    | 'trigger'
    | 'view'
    | 'unique'
    | 'check'
    | 'foreignKey'
    | 'constraint';
  /** How a message calls it, such as `the index by_title`. */
  readonly title: string;
  /** The SQL of a constraint, such as `NOT NULL`; empty for other objects. */
  readonly clause: string;
  /** In lower case, as all names here. For a foreign key, the table to which it refers. */
  readonly name: string;
  readonly table: string;
  /** The columns of its table that an index or a constraint names. */
  readonly columns: readonly string[];
  /** Its row in `sqlite_schema`, or that of its table. A renamed object keeps its row. */
  readonly row: number;
  /** The statement that has created an index, a trigger or a view. */
  readonly sql: string | null;
}

/** By keys that are equal if two objects have the same name and definition. */
export type SchemaObjects = ReadonlyMap<string, SchemaObject>;

/** The tables behind a virtual table are left out, because they depend on the version of SQLite. */
const objectsSql = `WITH
  own AS (SELECT rowid AS row, type, lower(name) AS name, lower(tbl_name) AS "table", sql
    FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND name NOT GLOB '${libraryPrefix}*'
      AND name NOT IN (SELECT name FROM pragma_table_list WHERE type = 'shadow')),
  tables AS (SELECT * FROM own WHERE type = 'table'),
  columns AS (SELECT row, "table", "table" || '.' || lower(part.name) AS name, "notnull", dflt_value,
      upper(part.type) AS type
    FROM tables, pragma_table_xinfo("table") part)
  SELECT type AS kind, 'the ' || type || ' ' || name AS title, name, "table", row, sql, '[]' AS columns,
    '' AS clause FROM own
  UNION ALL SELECT 'column', 'the column ' || name, name, "table", row, NULL, '[]', '' FROM columns
  UNION ALL SELECT 'constraint', 'the type ' || type || ' of ' || name, name, "table", row, NULL, '[]',
    type FROM columns WHERE type <> ''
  UNION ALL SELECT 'constraint', 'NOT NULL of ' || name, name, "table", row, NULL, '[]',
    'NOT NULL' FROM columns WHERE "notnull"
  UNION ALL SELECT 'constraint', 'DEFAULT ' || dflt_value || ' of ' || name, name, "table", row, NULL, '[]',
    'DEFAULT ' || dflt_value FROM columns WHERE dflt_value NOT NULL
  UNION ALL SELECT 'unique', 'UNIQUE (' || group_concat(lower(part.name), ', ') || ') of ' || "table",
      '', "table", row, NULL, json_group_array(lower(part.name)), 'UNIQUE'
    FROM tables, pragma_index_list("table") list, pragma_index_info(list.name) part
    WHERE origin <> 'c' GROUP BY list.name
  UNION ALL SELECT 'foreignKey',
      'the foreign key from ' || tables.name || '.' || lower("from") || ' to ' || lower(pair."table"),
      lower(pair."table"), tables.name, row, NULL, json_array(lower("from")), 'REFERENCES'
    FROM tables, pragma_foreign_key_list(tables.name) pair
  UNION ALL SELECT 'constraint', 'ON DELETE ' || on_delete || ' of ' || tables.name || '.' || lower("from"),
      '', tables.name, row, NULL, json_array(lower("from")), 'ON DELETE ' || on_delete
    FROM tables, pragma_foreign_key_list(tables.name) WHERE on_delete <> 'NO ACTION'`;

export class ScratchSchema {
  readonly #connection = new Connection(':memory:');
  readonly #sources = dryRunSources();

  constructor() {
    this.#connection.raw.exec('PRAGMA foreign_keys = OFF');
  }

  /** @throws the error of a statement, with its file */
  run(sql: string): void {
    const stage = { step: sql, changes: new Changes([]), checks: () => [] };
    runStages(this.#connection, [stage], this.#sources);
  }

  all<Row>(sql: string, ...values: string[]): Row[] {
    return this.#connection.raw.prepare(sql).all(...values) as Row[];
  }

  objects(): SchemaObjects {
    const rows = this.all<Omit<SchemaObject, 'columns'> & { readonly columns: string }>(objectsSql);
    const all = rows.flatMap((row): SchemaObject[] => {
      const object = { ...row, columns: JSON.parse(row.columns) as string[] };
      if (row.kind !== 'table' && row.kind !== 'index') return [object];
      const columns = this.columnsOf(row.table);
      if (row.kind === 'table')
        return [{ ...object, sql: null }, ...clausesOf({ ...object, columns })];
      const tokens = tokensOf(object);
      const list = tokens.slice(tokens.findIndex((token) => isSign(token, '(')));
      return [
        { ...object, columns: columns.filter((name) => list.some((it) => it.value === name)) },
      ];
    });
    return new Map(all.map((each) => [keyOf(each), each]));
  }

  /** The rows of `sqlite_schema`. SQLite may give the row of a dropped object to the next one. */
  rows(): Set<number> {
    const found = this.all<{ readonly row: number }>('SELECT rowid AS row FROM sqlite_schema');
    return new Set(found.map(({ row }) => row));
  }

  /** The columns of a table or a view, in their order; empty if there is none of this name. */
  columnsOf(table: string): string[] {
    const sql = 'SELECT lower(name) AS name FROM pragma_table_xinfo(?)';
    const found = this.all<{ readonly name: string }>(sql, table);
    return found.map(({ name }) => name);
  }

  /** How many rows the migrations have put into each table. */
  rowCounts(): Map<string, number> {
    const tables = this.all<{ readonly table: string }>(
      `SELECT lower(name) AS "table" FROM pragma_table_list
        WHERE type = 'table' AND name NOT GLOB 'sqlite_*'`,
    );
    const countOf = (table: string): number =>
      this.all<{ readonly count: number }>(`SELECT count(*) AS count FROM ${quoted(table)}`)[0]
        ?.count ?? 0;
    return new Map(tables.map(({ table }) => [table, countOf(table)]));
  }

  close(): void {
    this.#connection.close();
  }
}

/** Equal for two objects with the same name and definition. */
export function keyOf({ kind, table, name, columns, clause, sql }: SchemaObject): string {
  if (sql !== null) return normalized(sql);
  // The clause of a CHECK has its columns, and STRICT stays the same when a table gains one.
  return JSON.stringify([kind, table, name, kind === 'check' ? [] : columns, normalized(clause)]);
}

/** The tokens of the statement that has created the object, if it has one. */
export function tokensOf({ sql }: SchemaObject): readonly Token[] {
  return statementsOf(sql ?? '')[0]?.tokens ?? [];
}

/** Whether it is an index that is not unique, and so only makes statements faster. */
export function isPlainIndex(object: SchemaObject): boolean {
  return object.kind === 'index' && wordOf(tokensOf(object)[1]) !== 'unique';
}

/** Equal for two revisions of a table, an index, a trigger or a view. */
export function identityOf({
  kind,
  name,
}: {
  readonly kind: string;
  readonly name: string;
}): string {
  return `${kind} ${name}`;
}

/** The identities of all these objects. */
export function identitiesOf(objects: SchemaObjects): Set<string> {
  return new Set(Array.from(objects.values(), identityOf));
}

/** Runs `compare` on two empty databases. */
export function withTwoSchemas<Result>(
  compare: (one: ScratchSchema, other: ScratchSchema) => Result,
): Result {
  const [one, other] = [new ScratchSchema(), new ScratchSchema()];
  try {
    return compare(one, other);
  } finally {
    one.close();
    other.close();
  }
}

/**
 * A table whose columns the statement takes by position, although their order in `present` is not
 * the one in `expected`. `text` completes a sentence about that statement.
 */
export function misplacementBy(
  tokens: readonly Token[],
  { expected, present }: { readonly expected: ScratchSchema; readonly present: ScratchSchema },
): Readonly<Record<'table' | 'found' | 'text', string>> | undefined {
  for (const table of partsOf(tokens).flatMap((part) => [...positionalNames(part)])) {
    const [wanted, found = ''] = [expected, present].map((each) =>
      each.columnsOf(table).join(', '),
    );
    if (wanted !== '' && found !== '' && wanted !== found)
      return {
        table,
        found,
        text: `copies values by position, and expects the columns of ${table} as (${wanted}), but they are (${found})`,
      };
  }
  return undefined;
}

/** The head of a trigger and each statement of its body. Any other statement is one part. */
function partsOf(tokens: readonly Token[]): Token[][] {
  const parts: Token[][] = [[]];
  const isTrigger = wordOf(tokens[0]) === 'create';
  for (const token of tokens) {
    const beginsBody = isTrigger && parts.length === 1 && wordOf(token) === 'begin';
    if (beginsBody || isSign(token, ';')) parts.push([]);
    else parts.at(-1)?.push(token);
  }
  return parts;
}

/**
 * Whether the order of the columns of a `*` can matter: in an insert, in a compound that an update
 * reads, or beside a list of columns, as in `(a, b) IN (SELECT * …)`.
 */
function pairsColumns(tokens: readonly Token[]): boolean {
  const words = tokens.map(wordOf);
  if (words.includes('into') || (words.includes('update') && words.includes('union'))) return true;
  const signs = tokens.map((it) => (it.kind === 'text' ? '' : it.value)).join(' ');
  return /,[^()]*\) (?:not )?(?:in|as|=) \( (?:select|with) /.test(signs);
}

/** The target of each insert without a list of columns, and all names that a `*` may stand for. */
function positionalNames(tokens: readonly Token[]): Set<string> {
  const hasStar = pairsColumns(tokens) && tokens.some((_, at) => isStar(tokens, at));
  const names = new Set<string>();
  for (const [at, { kind, value }] of tokens.entries()) {
    if (kind === 'sign') continue;
    const verb = wordOf(tokens[isSign(tokens[at - 1], '.') ? at - 3 : at - 1]);
    const next = tokens[wordOf(tokens[at + 1]) === 'as' ? at + 3 : at + 1];
    const namesColumns = isSign(next, '(') || wordOf(next) === 'default';
    if (verb === 'into' ? !namesColumns : hasStar && verb !== 'update') names.add(value);
  }
  return names;
}

/** Whether the token is a `*` that stands for columns whose values are used. */
function isStar(tokens: readonly Token[], at: number): boolean {
  if (!isSign(tokens[at], '*') || wordOf(tokens[at - 3]) === 'exists') return false;
  const before = tokens[at - 1];
  return (
    ['select', 'distinct', 'all'].includes(wordOf(before)) ||
    isSign(before, ',') ||
    isSign(before, '.')
  );
}

/** The clauses of a table that no pragma lists. */
function clausesOf(table: SchemaObject): SchemaObject[] {
  const tokens = tokensOf(table);
  const clauses: SchemaObject[] = [];
  const add = (kind: SchemaObject['kind'], clause: string, columns: readonly string[]): void => {
    const owner = [table.table, ...(kind === 'check' ? [] : columns)].join('.');
    clauses.push({ ...table, kind, title: `${clause} of ${owner}`, clause, columns, sql: null });
  };
  let [depth, column] = [0, ''];
  for (const [at, token] of tokens.entries()) {
    const [word, next] = [wordOf(token), tokens[at + 1]?.value];
    depth += Number(isSign(token, '(')) - Number(isSign(token, ')'));
    if (depth === 1 && (isSign(token, ',') || isSign(token, '('))) column = next ?? '';
    if (word === 'check') {
      const parts = parenthesisAt(tokens, at + 1);
      const columns = table.columns.filter((name) => parts.includes(name));
      add('check', `CHECK ${parts.join(' ')}`, columns);
    }
    if (word === 'collate' && depth === 1) add('constraint', `COLLATE ${next}`, [column]);
    if (word === 'autoincrement') add('constraint', 'AUTOINCREMENT', []);
    if (word === 'strict' && depth === 0 && at > 2) add('check', 'STRICT', table.columns);
  }
  return clauses;
}

/** The words from a parenthesis to its match. drizzle-kit may put a table before each column. */
function parenthesisAt(tokens: readonly Token[], start: number): string[] {
  const parts: string[] = [];
  let depth = 0;
  for (const token of tokens.slice(start)) {
    depth += Number(isSign(token, '(')) - Number(isSign(token, ')'));
    if (isSign(token, '.') && /^\D/.test(parts.at(-1) ?? '')) parts.pop();
    else parts.push(token.kind === 'text' ? `'${token.value}'` : token.value);
    if (depth === 0) break;
  }
  return parts;
}

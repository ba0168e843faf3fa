// Generates schemas, migrations and statements for a state in SQLite. Many of the statements fail.
// With keys, each statement keeps to the rows of one key, and none shows a hidden rowid.

import type { Random } from '../../src/base/random.ts';

/** The values of the key column `k`. */
export const generatedKeys: readonly string[] = ['-5', '1', '2', '40', '9007199254740993'];

export interface GeneratedTable {
  readonly name: string;
  /** The definitions within the parentheses, and what follows them. */
  readonly parts: readonly string[];
  readonly suffix: string;
  /** The columns besides `k` and `id` that a statement may set. */
  readonly columns: readonly string[];
  /** What must be created again when the table is rebuilt. */
  readonly companions: readonly string[];
}

export interface GeneratedVersion {
  /** The schema of version 1, or else the migration. */
  readonly sql: string;
  readonly tables: readonly GeneratedTable[];
  /** The full-text tables. */
  readonly searches: readonly string[];
}

export interface Source {
  readonly random: Random;
  readonly isKeyed: boolean;
}

const ids = ['1', '2', '3', '-1', '9007199254740993', '4611686018427387904'];
const values = [
  ...ids,
  ...['NULL', '0', '0.5', '1e300', '9e999', '9223372036854775807', '-9223372036854775808'],
  ...["''", "'a'", "'A'", "'a '", "'milk'", "'milk tea'", "'é😀'", "'1990-05-17'", "'2999-01-01'"],
  ...[`'{"n":1}'`, "x''", "x'00ff'", "'a' || char(0) || 'b'", "CAST(x'ff' AS TEXT)"],
];
const types = ['', 'TEXT', 'INTEGER', 'REAL', 'BLOB', 'NUMERIC', 'TEXT COLLATE NOCASE'];

export function pick<Item>(random: Random, items: readonly Item[]): Item {
  return items[random.below(items.length)] as Item;
}

export function generatedSchema(source: Source): GeneratedVersion {
  let version: GeneratedVersion = { sql: '', tables: [], searches: [] };
  const steps = [addTable, ...Array.from({ length: 4 }, () => pick(source.random, additions))];
  for (const [at, step] of steps.entries())
    version = after(version, step(source, version, `a${at}`));
  return version;
}

/** @param tag makes the new names unique */
export function generatedMigration(
  source: Source,
  before: GeneratedVersion,
  tag: string,
): GeneratedVersion {
  let version = { ...before, sql: '' };
  for (const at of [0, 1]) {
    const step = pick(source.random, [...additions, addColumn, addColumn, rebuild, update]);
    version = after(version, step(source, version, `${tag}${at}`));
  }
  return version;
}

export function generatedStatement(source: Source, version: GeneratedVersion, key: string): string {
  const { random, isKeyed } = source;
  const { name, columns } = pick(random, version.tables);
  const [column, id, value] = [pick(random, columns), pick(random, ids), pick(random, values)];
  const newId = (): string => pick(random, isKeyed ? [...ids, "'a'", "'A'"] : [...ids, 'NULL']);
  const row = (): string => `('${key}', ${newId()}, ${pick(random, values)})`;
  const or = pick(random, ['', '', '', 'OR IGNORE', 'OR REPLACE', 'OR FAIL']);
  const insert = `INSERT ${or} INTO ${name} (k, id, ${column}) VALUES`;
  const where = `WHERE k = '${key}' ${pick(random, ['', `AND id = ${id}`, `AND ${column} > 1`])}`;
  const changed = pick(random, [value, `abs(${column})`, `${column} + 1`, `json(${column})`]);
  const searches = version.searches.flatMap((search) => [
    `SELECT rowid, * FROM ${search}('milk')`,
    `SELECT rowid FROM ${search}('milk OR a') ORDER BY rank`,
    `INSERT INTO ${search} (${search}) VALUES ('${pick(random, ['rebuild', 'delete-all'])}')`,
  ]);
  return pick(random, [
    ...Array.from({ length: 4 }, () => `${insert} ${row()}`),
    `${insert} ${row()}, ${row()}`,
    `${insert} ${row()} RETURNING id, ${column}`,
    `${insert} ${row()} ON CONFLICT DO UPDATE SET ${column} = ${changed}`,
    `UPDATE ${or} ${name} SET ${column} = ${changed} ${where}`,
    `UPDATE ${or} ${name} SET id = ${id} ${where}`,
    `DELETE FROM ${name} ${where}`,
    `SELECT count(*), total(length(${column})) FROM ${name} ${where}`,
    ...searches,
  ]);
}

type Step = (source: Source, version: GeneratedVersion, name: string) => Partial<GeneratedVersion>;

const additions: readonly Step[] = [addTable, addIndex, addTrigger, addSearch];

function after(version: GeneratedVersion, change: Partial<GeneratedVersion>): GeneratedVersion {
  return { ...version, ...change, sql: `${version.sql}${change.sql};\n` };
}

function changing(
  { tables }: GeneratedVersion,
  table: GeneratedTable,
  change: Partial<GeneratedTable>,
): readonly GeneratedTable[] {
  return tables.map((each) => (each === table ? { ...table, ...change } : each));
}

function creation({ name, parts, suffix }: GeneratedTable): string {
  return `CREATE TABLE ${name} (${parts.join(', ')}) ${suffix}`;
}

function plainColumn(random: Random, name: string, type = pick(random, types)): string {
  const rule = pick(random, [
    ...['', '', '', `DEFAULT ${pick(random, ids)}`, "NOT NULL DEFAULT 'milk'"],
    ...[`CHECK (${name} <= CURRENT_DATE)`, `CHECK (length(${name}) < 9)`],
    `CHECK (${name} IS NULL OR CURRENT_DATE > '2000')`,
  ]);
  return `${name} ${type} ${rule}`;
}

function computed(random: Random, column: string): string {
  return pick(random, [`lower(${column})`, `abs(${column})`, `${column} ->> 'n'`, `${column} * 2`]);
}

function addTable({ random, isKeyed }: Source, { tables }: GeneratedVersion, name: string) {
  const isStrict = random.below(6) === 0;
  const identity = pick(random, [
    ['id ANY', 'PRIMARY KEY (k, id)'],
    ['id TEXT COLLATE NOCASE', 'PRIMARY KEY (id COLLATE BINARY DESC, k)'],
    ['id INTEGER', `UNIQUE (k, id) ON CONFLICT ${pick(random, ['ABORT', 'REPLACE', 'IGNORE'])}`],
    ...(isKeyed
      ? [['id INTEGER', 'UNIQUE (id, k)']]
      : [['id INTEGER PRIMARY KEY'], ['id INTEGER PRIMARY KEY AUTOINCREMENT']]),
  ]);
  const parent = tables.find(({ parts }) => parts.includes('PRIMARY KEY (k, id)'));
  const action = pick(random, ['', 'ON DELETE CASCADE ON UPDATE CASCADE']);
  const parts = [
    `k ${pick(random, ['TEXT', 'INTEGER'])}`,
    identity[0],
    plainColumn(random, 'a', isStrict ? 'ANY' : undefined),
    `b TEXT DEFAULT ${pick(random, ['CURRENT_TIMESTAMP', '(length(randomblob(3)))', 'NULL'])}`,
    random.below(3) === 0 && `g ANY AS (${computed(random, 'a')}) ${pick(random, ['', 'STORED'])}`,
    identity[1],
    parent && random.below(3) === 0 && `FOREIGN KEY (k, id) REFERENCES ${parent.name} ${action}`,
  ].filter((part) => typeof part === 'string');
  const hasNoRowid = identity[1]?.startsWith('PRIMARY') && random.below(2) === 0;
  const suffix = [isStrict && 'STRICT', hasNoRowid && 'WITHOUT ROWID'].filter(Boolean).join();
  const table = { name, parts, suffix, columns: ['a', 'b'], companions: [] };
  return { sql: creation(table), tables: [...tables, table] };
}

function adding(version: GeneratedVersion, table: GeneratedTable, sql: string) {
  return { sql, tables: changing(version, table, { companions: [...table.companions, sql] }) };
}

function addIndex({ random }: Source, version: GeneratedVersion, name: string) {
  const table = pick(random, version.tables);
  const column = pick(random, table.columns);
  const term = pick(random, [column, `${column} DESC`, computed(random, column)]);
  const [unique, where] = [pick(random, ['', 'UNIQUE']), pick(random, ['', 'WHERE id > 1'])];
  const sql = `CREATE ${unique} INDEX ${name} ON ${table.name} (k, ${term}) ${where}`;
  return adding(version, table, sql);
}

function addTrigger({ random }: Source, version: GeneratedVersion, name: string) {
  const [table, other] = [pick(random, version.tables), pick(random, version.tables)];
  const event = pick(random, ['INSERT', 'UPDATE', 'DELETE']);
  const row = event === 'DELETE' ? 'OLD' : 'NEW';
  const body = pick(random, [
    `UPDATE ${other.name} SET b = length(b) || 'x' WHERE k = ${row}.k`,
    `INSERT OR IGNORE INTO ${other.name} (k, id, a) VALUES (${row}.k, 3, ${row}.a)`,
    `SELECT RAISE(${pick(random, ["ABORT, 'no'", "FAIL, 'no'", 'IGNORE'])}) WHERE ${row}.id = 2`,
  ]);
  const sql = `CREATE TRIGGER ${name} AFTER ${event} ON ${table.name} BEGIN ${body}; END`;
  return adding(version, table, sql);
}

/** As the manual of FTS5 shows it, but nobody fills the index, and REPLACE runs no trigger. */
function addSearch(source: Source, version: GeneratedVersion, name: string) {
  const table = version.tables.find(({ suffix }) => !suffix.includes('ROWID'));
  if (source.isKeyed || table === undefined) return addTrigger(source, version, name);
  const content = pick(source.random, [table.name, table.name, "''"]);
  const learn = `INSERT INTO ${name} (rowid, a) VALUES (NEW.rowid, NEW.a);`;
  const forget = `INSERT INTO ${name} (${name}, rowid, a) VALUES ('delete', OLD.rowid, OLD.a);`;
  const triggers = Object.entries({ INSERT: learn, DELETE: forget, UPDATE: forget + learn }).map(
    ([event, body]) =>
      `CREATE TRIGGER ${name}_${event} AFTER ${event} ON ${table.name} BEGIN ${body} END`,
  );
  const { sql, tables } = adding(version, table, triggers.join(';\n'));
  return {
    sql: `CREATE VIRTUAL TABLE ${name} USING fts5 (a, content = ${content});\n${sql}`,
    tables,
    searches: [...version.searches, name],
  };
}

function addColumn({ random }: Source, version: GeneratedVersion, name: string) {
  const table = pick(random, version.tables);
  const isGenerated = random.below(3) === 0;
  const part = isGenerated
    ? `${name} ANY AS (${computed(random, 'a')})`
    : plainColumn(random, name, table.suffix.includes('STRICT') ? 'ANY' : undefined);
  const end = table.parts.findLastIndex((each) => /^[a-z]/.test(each)) + 1;
  const parts = table.parts.toSpliced(end, 0, part);
  const columns = isGenerated ? table.columns : [...table.columns, name];
  return {
    sql: `ALTER TABLE ${table.name} ADD ${part}`,
    tables: changing(version, table, { parts, columns }),
  };
}

function rebuild({ random }: Source, version: GeneratedVersion) {
  const table = pick(random, version.tables);
  const list = ['k', 'id', ...table.columns].join();
  const sql = `CREATE TEMP TABLE old AS SELECT ${list} FROM ${table.name};
    DROP TABLE ${table.name}; ${creation(table)};
    INSERT INTO ${table.name} (${list}) SELECT * FROM old; DROP TABLE old;
    ${table.companions.join(';\n')}`;
  return { sql };
}

function update({ random }: Source, version: GeneratedVersion) {
  const { name } = pick(random, version.tables);
  return { sql: `UPDATE ${name} SET a = ${pick(random, values)} WHERE id = ${pick(random, ids)}` };
}

// A service with its state in SQLite declares a schema for each of its versions: the `CREATE`
// statements for an empty database. A later version may also have `migrate`, which must turn the
// tables of the version before into that schema. This file checks both:
//
// - `checkedSchema` runs the schema in a throwaway database, and reads its tables back. If the
//   option `keys` is given, it also checks that the rows can be split and merged by key.
// - `stagesOf` turns a migration into stages. A stage is the `migrate` of one version, with the
//   checks that must pass after it.
// - `checkStored` compares a stored database with the schema of its version.
//
// A dry run is a migration whose result is discarded. `Sources` are the time and the random numbers
// that SQL gets in place of the real ones, so that all replicas compute the same rows.

import { invalidOption, UntypedKommanderError } from '../base/errors.ts';
import { reasonOf } from '../services/commands/thrown.ts';
import { type Sources, type Storage, storageOf } from '../services/service/store.ts';
import {
  formerVersionOf,
  startOverAdvice,
  type Version,
  type Versions,
  versionAt,
  versionsBetween,
} from '../services/service/versions.ts';
import type { SqliteOptions } from './api.ts';
import { Connection } from './connection.ts';
import { Changes, type KeySide, type Reference } from './migration-changes.ts';
import { counterChecks } from './migration-counters.ts';
import {
  type Check,
  type CheckedRow,
  firstStage,
  foreignKeyCheck,
  runStages,
  type Stage,
  temporaryCheck,
} from './migration-stages.ts';
import { lastRowid, libraryPrefix, normalized, quoted } from './sql.ts';

/** A checked argument of `sqlite`. */
export interface Schema {
  readonly sql: string;
  readonly definitions: Definitions;
  readonly tables: readonly Table[];
  readonly references: readonly Reference[];
  /**
   * Whether `sql` is not a list of `CREATE` statements but the series of all migrations so far, as
   * it may be in a build of `kommander freeze`. They run with foreign keys off.
   */
  readonly isHistory: boolean;
  /** Whether `sql` reads the time or draws random numbers, so that each run gives other rows. */
  readonly isVarying: boolean;
}

export interface SqliteStorage extends Storage {
  readonly schema: Schema;
}

/**
 * The `CREATE` statement of each table, index, view and trigger, by its name in lower case. That of
 * a trigger has a prefix, because a table may have the same name.
 */
type Definitions = ReadonlyMap<string, string>;

/** An ordinary table. All names of columns are quoted. */
export interface Table {
  readonly name: string;
  /** Without generated columns. */
  readonly columns: readonly string[];
  /** The generated columns that are not stored. */
  readonly computedColumns?: readonly string[];
  /** The columns that identify a row: the rowid, or else the primary key. */
  readonly identity: readonly string[];
  /** The collations of the primary key in `identity`, which may differ from the columns' own. */
  readonly collations?: readonly string[];
  /** For each column of that primary key, whether it is stored in descending order. */
  readonly areDescending?: readonly boolean[];
  /** The terms of `ORDER BY` for the order in which the rows are stored. */
  readonly order: string;
  /** The column with the row's partition key, if the option `keys` names one. */
  readonly key: string | undefined;
}

export const rowid = '_rowid_';
/**
 * The triggers of `digest.ts` give a row and five more values to a function, which takes at most
 * 1,000 arguments.
 */
export const columnCountMax = 995;

/**
 * The time and random numbers for a throwaway database. Each number differs from the others, so
 * that unique columns accept them.
 */
export function dryRunSources(onUse: () => void = () => {}): Sources {
  let drawCount = 0;
  return {
    key: '',
    get timeMs() {
      onUse();
      return 0;
    },
    random() {
      onUse();
      return drawCount++ / 2 ** 53;
    },
  };
}

/** @throws INVALID_OPTION */
export function checkedSchema({ schema: sql, keys }: SqliteOptions, isHistory = false): Schema {
  const connection = new Connection(':memory:');
  let isVarying = false;
  const sources = dryRunSources(() => {
    isVarying = true;
  });
  try {
    try {
      if (isHistory) connection.raw.exec('PRAGMA foreign_keys = OFF');
      runStages(connection, [firstStage(sql)], sources);
    } catch (error) {
      throw invalidOption('schema', `of sqlite() is not valid: ${reasonOf(error)}`);
    }
    if (keys !== undefined) checkKeys(connection, keys);
    const tables = tablesIn(connection, keys);
    const wide = tables.find(({ columns }) => columns.length > columnCountMax);
    if (wide !== undefined)
      throw invalidOption(
        'schema',
        `of sqlite() is not valid: "${wide.name}" has more than ${columnCountMax} columns; divide it`,
      );
    const references = referencesIn(connection, tables);
    return {
      sql,
      definitions: definitionsIn(connection),
      tables,
      references,
      isHistory,
      isVarying,
    };
  } finally {
    connection.close();
  }
}

export function schemaOf({ definition }: Version): Schema {
  return (storageOf(definition) as SqliteStorage).schema;
}

/** Runs the newest migration on an empty database of the version before. @throws INVALID_OPTION */
export function checkMigration(versions: Versions): void {
  const { newest, oldest } = versions;
  if (newest.number === oldest.number) return;
  const connection = new Connection(':memory:');
  try {
    connection.raw.exec('PRAGMA foreign_keys = OFF');
    const sources = dryRunSources();
    migrate(connection, versions, { from: 0, to: newest.number - 1, sources });
    const steps = { from: newest.number - 1, to: newest.number, sources };
    migrate(connection, versions, steps);
  } catch (error) {
    throw invalidOption(
      'migrate',
      `of version ${newest.number} fails in a dry run: ${reasonOf(error)}`,
    );
  } finally {
    connection.close();
  }
}

/** The versions before and after a migration. */
export interface Span {
  readonly from: number;
  readonly to: number;
  /**
   * A dry run also looks for AUTOINCREMENT counters that were set back, and for rows at which an
   * insert or split would fail.
   */
  readonly isDryRun?: boolean;
}

/**
 * Brings the tables from one version to a later one, on the event loop. Foreign keys must be off,
 * so that a table can be rebuilt; they are checked at the end.
 */
export function migrate(
  connection: Connection,
  versions: Versions,
  { sources, ...span }: Span & { readonly sources: Sources },
): void {
  runStages(connection, stagesOf(versions, span), sources);
}

/**
 * The stages that lead from one version to a later one. Version 0 is an empty database, which
 * simply gets the schema of `to`.
 *
 * Checking rows takes long in a large table. So `changes` records what the statements of a stage
 * may have changed, and `checks`, which is called after them, covers only those tables. A version
 * without a `migrate` thus reads no table.
 */
export function stagesOf(versions: Versions, { from, to, isDryRun }: Span): Stage[] {
  if (from === 0) return [firstStage(schemaOf(versionAt(versions, to)).sql)];
  const stages = versionsBetween(versions, from, to).map((version): Stage => {
    const { tables, references } = schemaOf(version);
    const before = schemaOf(formerVersionOf(versions, version));
    const changes = new Changes(before.definitions.values());
    const counters = isDryRun ? counterChecks(before.definitions.values(), changes) : undefined;
    const checks = (): Check[] => {
      const possiblyBroken = references.filter((each) => changes.mayViolate(each));
      const changedTables = (isDryRun && version.number === to ? tables : []).filter(({ name }) =>
        stages.some((each) => each.changes.mayAffect(name)),
      );
      return [
        temporaryCheck,
        definitionsCheck(version),
        ...(counters === undefined ? [] : [counters.after]),
        ...[...new Set(possiblyBroken.map(({ child }) => child.table))].map(foreignKeyCheck),
        ...changedTables.flatMap(rowChecks),
      ];
    };
    return { step: version.definition.migrate ?? '', changes, precheck: counters?.before, checks };
  });
  return stages;
}

function definitionsCheck(version: Version): Check {
  return {
    sql: definitionsSql,
    subject: 'the schema',
    problemOf(found) {
      const difference = differenceFrom(definitionsOf(found), version);
      return difference && `after migrate, the database ${difference}`;
    },
  };
}

/**
 * Checks that no row has the largest rowid, and that virtual generated columns can be computed.
 * SQLite computes them only on a read, so a bad one would otherwise fail later, in a split.
 */
function rowChecks({ name, identity, key, computedColumns = [] }: Table): Check[] {
  const from = `FROM ${quoted(name)}`;
  const subject = `the rows of "${name}"`;
  const last: Check = {
    sql: `SELECT 1 ${from} WHERE ${rowid} = ${lastRowid}`,
    subject,
    problemOf: ([row]) => row && `a rowid of "${name}" must be below ${lastRowid}`,
  };
  const computing = (key === undefined ? [] : computedColumns).map(
    (column): Check => ({
      sql: `SELECT count(${column}) ${from}`,
      subject,
      problemOf: () => undefined,
    }),
  );
  return identity[0] === rowid ? [last, ...computing] : computing;
}

/** @throws APPLY_FAILED the database is in another version, or the schema was changed in place */
export function checkStored(connection: Connection, versions: Versions, number: number): void {
  const difference =
    number && differenceFrom(definitionsIn(connection), versionAt(versions, number));
  if (typeof difference !== 'string') return;
  throw new UntypedKommanderError(
    `the database ${connection.path} ${difference}. Nothing is lost: put the schema of version ${number} back, make the change in a new version, and restart the node. ${startOverAdvice}`,
    { code: 'APPLY_FAILED' },
  );
}

function differenceFrom(found: Definitions, version: Version): string | undefined {
  const { definitions } = schemaOf(version);
  for (const name of new Set([...definitions.keys(), ...found.keys()])) {
    const [has, wanted] = [found.get(name), definitions.get(name)];
    if (has !== undefined && wanted !== undefined && normalized(has) === normalized(wanted))
      continue;
    const shown = (sql?: string): string => (sql === undefined ? `no "${name}"` : `\`${sql}\``);
    return `has ${shown(has)}, but the schema of version ${version.number} has ${shown(wanted)}`;
  }
  return undefined;
}

interface NameRow {
  readonly name: string;
}

function rows<Row>({ raw }: Connection, sql: string, ...values: string[]): Row[] {
  return raw.prepare(sql).all(...values) as Row[];
}

const ofApplication = `name NOT GLOB 'sqlite_*' AND name NOT GLOB '${libraryPrefix}*'`;
const tableList = `FROM pragma_table_list WHERE schema = 'main' AND ${ofApplication}`;

/** The tables behind a virtual table are left out, because they depend on the version of SQLite. */
const definitionsSql = `SELECT iif(type = 'trigger', 'trigger ', '') || lower(name) AS title, sql
  FROM main.sqlite_schema WHERE ${ofApplication} AND name NOT IN (SELECT name ${tableList} AND type = 'shadow')`;

function definitionsIn(connection: Connection): Definitions {
  return definitionsOf(rows(connection, definitionsSql));
}

function definitionsOf(found: readonly CheckedRow[]): Definitions {
  return new Map(found.map(({ title, sql }) => [title as string, sql as string]));
}

function referencesIn(connection: Connection, tables: readonly Table[]): Reference[] {
  /** @param column null stands for the primary key */
  const sideOf = (table: string, column: string | null): KeySide => {
    const ordinary = columnsOf(connection, table);
    const primary = ordinary.filter(({ pk }) => pk > 0).map(({ name }) => name);
    if (column === null) return { table, columns: primary };
    return {
      table,
      columns: ordinary.some((each) => isNamed(each, column)) ? [column] : undefined,
    };
  };
  return tables.flatMap(({ name }) =>
    rows<{ readonly table: string; readonly from: string; readonly to: string | null }>(
      connection,
      'SELECT * FROM pragma_foreign_key_list(?)',
      name,
    ).map(({ table, from, to }) => ({
      child: sideOf(name, from),
      parent: tables.some((each) => isNamed(each, table)) ? sideOf(table, to) : undefined,
    })),
  );
}

function isNamed({ name }: NameRow, wanted: string): boolean {
  return name.toLowerCase() === wanted.toLowerCase();
}

function tablesIn(connection: Connection, keys: SqliteOptions['keys'] = {}): Table[] {
  const sql = `SELECT name, wr ${tableList} AND type = 'table' ORDER BY lower(name)`;
  const computed = 'SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 2';
  return rows<NameRow & { readonly wr: number }>(connection, sql).map(({ name, wr }) => {
    const primary = rows<NameRow & { readonly coll: string; readonly desc: number }>(
      connection,
      `SELECT part.* FROM pragma_index_list(?) list, pragma_index_xinfo(list.name) part
        WHERE origin = 'pk' AND key ORDER BY seqno`,
      name,
    );
    const terms = primary.map(
      (part) => `${quoted(part.name)} COLLATE ${quoted(part.coll)}${part.desc ? ' DESC' : ''}`,
    );
    return {
      name,
      columns: columnsOf(connection, name).map((column) => quoted(column.name)),
      computedColumns: rows<NameRow>(connection, computed, name).map((column) =>
        quoted(column.name),
      ),
      identity: wr ? primary.map((part) => quoted(part.name)) : [rowid],
      collations: wr ? primary.map((part) => quoted(part.coll)) : [],
      areDescending: wr ? primary.map((part) => part.desc > 0) : [],
      order: wr ? terms.join() : rowid,
      key: Object.hasOwn(keys, name) ? quoted(keys[name] as string) : undefined,
    };
  });
}

function columnsOf(connection: Connection, table: string): (NameRow & { readonly pk: number })[] {
  return rows(connection, 'SELECT name, pk FROM pragma_table_info(?)', table);
}

/**
 * Validates the option `keys`, which names each table's partition key column. Every unique index
 * must include that column, and every foreign key must pair the key columns. Then rows of different
 * keys neither collide in a merge of partitions nor refer to each other across a split.
 */
function checkKeys(connection: Connection, keys: Readonly<Record<string, string>>): void {
  const mistake = (problem: string): Error => invalidOption('keys', `of sqlite() ${problem}`);
  const sql = `SELECT name, type ${tableList} AND type IN ('table', 'virtual')`;
  const tables = rows<NameRow & { readonly type: string }>(connection, sql);
  const unknown = Object.keys(keys).find((name) => !tables.some((each) => each.name === name));
  if (unknown !== undefined) throw mistake(`names "${unknown}", which is no table of the schema`);
  for (const { name, type } of tables) {
    if (type === 'virtual') throw mistake(`cannot divide the virtual table "${name}"`);
    if (!Object.hasOwn(keys, name))
      throw mistake(`lacks the table "${name}"; a split must know the key of every row`);
  }
  for (const [table, key] of Object.entries(keys)) {
    const columns = columnsOf(connection, table);
    if (!columns.some(({ name }) => name === key))
      throw mistake(`names "${key}", which is no ordinary column of "${table}"`);
    const [violation] = rows<Index>(
      connection,
      `SELECT name, origin FROM pragma_index_list(?) list WHERE "unique" AND NOT EXISTS (SELECT 1
        FROM pragma_index_xinfo(list.name) WHERE key AND name = ? AND coll = 'BINARY' COLLATE NOCASE)`,
      table,
      key,
    );
    const primary = columns.filter(({ pk }) => pk > 0).map(({ name }) => name);
    if (primary.length > 0 && !primary.includes(key))
      throw mistake(collisionMessage({ table, key, origin: 'pk', name: '' }, primary));
    if (violation !== undefined) {
      const parts = "SELECT coalesce(name, '…') AS name FROM pragma_index_info(?)";
      const names = rows<NameRow>(connection, parts, violation.name).map(({ name }) => name);
      throw mistake(collisionMessage({ table, key, ...violation }, names));
    }
    const parent = unpairedParent(connection, keys, table);
    if (parent !== undefined)
      throw mistake(
        `needs the foreign key from "${table}" to "${parent}" to pair their key columns; otherwise a split could separate the rows`,
      );
    if (rows(connection, `SELECT 1 FROM ${quoted(table)} LIMIT 1`).length > 0)
      throw mistake(`needs "${table}" to begin empty, because every partition runs the schema`);
  }
}

interface Index extends NameRow {
  /** A primary key, a UNIQUE constraint, or CREATE INDEX. */
  readonly origin: 'pk' | 'u' | 'c';
}

/** What is wrong with a unique index of these columns, and what to write instead. */
function collisionMessage(
  { table, key, origin, name }: Index & { readonly table: string; readonly key: string },
  columns: readonly string[],
): string {
  const kind = { pk: 'PRIMARY KEY', u: 'UNIQUE', c: `the unique index "${name}"` }[origin];
  const index = `${kind} (${columns.join(', ')}) of "${table}"`;
  const reason = 'rows of different keys could collide in a merge';
  if (columns.includes(key))
    return `needs "${key}" without a collation in ${index}, because ${reason}; bring the key to one spelling before the command`;
  return `cannot keep ${index} without the key column "${key}", because ${reason}. For values that are unique within each key, write (${[key, ...columns].join(', ')}). For values that are unique among all keys, reserve each by a command of its own, in a table whose key is that value`;
}

/** The parent table of a foreign key of `table` that does not pair the two key columns, if any. */
function unpairedParent(
  connection: Connection,
  keys: Readonly<Record<string, string>>,
  table: string,
): string | undefined {
  const [violation] = rows<NameRow>(
    connection,
    `SELECT "table" AS name FROM pragma_foreign_key_list(?) pair GROUP BY id HAVING NOT max(
      "from" = ? COLLATE NOCASE AND coalesce(
        coalesce("to", (SELECT name FROM pragma_table_info(pair."table") WHERE pk = pair.seq + 1))
        = (SELECT value FROM json_each(?) WHERE key = pair."table" COLLATE NOCASE) COLLATE NOCASE, 0))`,
    table,
    keys[table] as string,
    JSON.stringify(keys),
  );
  return violation?.name;
}

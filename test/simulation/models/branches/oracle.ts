// Says in plain SQLite what a deployment does to the tables of a cluster. It shares no code with
// the checks of the library: it puts the name of each column into a row, runs the files, and looks
// at what is left.

import { DatabaseSync } from 'node:sqlite';

export interface SqlFile {
  readonly name: string;
  readonly sql: string;
  /** The objects that its author has seen and has meant to remove, as `objectsOf` names them. */
  readonly removes: readonly string[];
}

export interface Verdict {
  /** Why the cluster must not switch. */
  readonly harm: string | undefined;
  /** Whether it must switch. What is neither harmful nor harmless, the library may refuse. */
  readonly isHarmless: boolean;
  readonly due: readonly SqlFile[];
}

export const irreversible = '-- kommander: irreversible\n';

/** Runs the files on an empty database, and lets `use` look at it. */
export function withDatabase<Result>(
  files: readonly Pick<SqlFile, 'sql'>[],
  use: (database: DatabaseSync) => Result,
): Result {
  const database = new DatabaseSync(':memory:', { enableForeignKeyConstraints: false });
  try {
    for (const { sql } of files) database.exec(sql);
    return use(database);
  } finally {
    database.close();
  }
}

export interface Column {
  readonly table: string;
  readonly name: string;
  readonly byDefault: string | null;
}

export const columnsSql = `SELECT list.name AS "table", part.name, dflt_value AS byDefault
  FROM sqlite_schema list, pragma_table_info(list.name) part
  WHERE list.type = 'table' AND list.name GLOB 't[0-9]*' ORDER BY list.name, cid`;
export const attachedSql = `SELECT type, name, tbl_name AS "table", sql FROM sqlite_schema
  WHERE name GLOB '[ig][0-9]*' ORDER BY name`;

export function columnsOf(database: DatabaseSync): Column[] {
  return database.prepare(columnsSql).all() as object[] as Column[];
}

/** The indexes and triggers. */
export function attachedOf(
  database: DatabaseSync,
): { type: string; name: string; table: string; sql: string }[] {
  return database.prepare(attachedSql).all() as never;
}

/** Each is `KIND TABLE NAME`, followed by what else tells it from another of that name. */
export function objectsOf(database: DatabaseSync): string[] {
  const columns = columnsOf(database).flatMap(({ table, name, byDefault }) => [
    `column ${table} ${name}`,
    ...(byDefault === null ? [] : [`default ${table} ${name} ${byDefault}`]),
  ]);
  const attached = attachedOf(database).map(
    ({ type, name, table, sql }) => `${type} ${table} ${name} ${/'\w+'|UNIQUE/.exec(sql)?.[0]}`,
  );
  return [...columns, ...attached];
}

/** Statements that give every table a row whose values are the names of their columns. */
export function fillingsOf(columns: readonly Column[]): string[] {
  return [...Map.groupBy(columns, ({ table }) => table)].map(([table, all]) => {
    const names = all.map(({ name }) => name);
    const changes = names.map((name) => `${name} = '${name}'`);
    return `INSERT INTO ${table} (${names.join()}) VALUES ('${names.join("','")}')
      ON CONFLICT (id) DO UPDATE SET ${changes.join()}`;
  });
}

/** What a cluster that has run the files `ran` may do with a build that has the files `own`. */
export function verdictOf(ran: readonly SqlFile[], own: readonly SqlFile[]): Verdict {
  const due = own.filter(({ sql }) => !ran.some((each) => each.sql === sql));
  const foreign = ran.filter(({ sql }) => !own.some((each) => each.sql === sql));
  const known = new Set<string>();
  const wanted = withDatabase([], (database) => {
    for (const { sql } of own) {
      database.exec(sql);
      for (const object of objectsOf(database)) known.add(object);
    }
    return objectsOf(database);
  });
  return withDatabase(ran, (database) => {
    const before = objectsOf(database);
    const lost = new Set<string>();
    const harmOfFiles = due.reduce<string | undefined>(
      (harm, file) => harm ?? harmOf(database, file, lost),
      undefined,
    );
    const after = objectsOf(database);
    const isMeant = (object: string): boolean => {
      // A table takes its indexes and triggers with it, and a column its default.
      const [kind, table, name] = object.split(' ');
      const owner = `column ${table} ${kind === 'default' ? name : 'id'}`;
      const removed = due.flatMap(({ removes }) => removes);
      // A trigger that is dropped for good goes in whatever revision it has.
      const isAmong = (all: readonly string[]): boolean => all.some((each) => isSame(each, object));
      const isGivenUp = isAmong(removed) && !isAmong(after);
      return !after.includes(owner) || removed.includes(object) || isGivenUp;
    };
    const gone = [...lost].filter((object) => !after.includes(object));
    const lacking = wanted.filter(
      (object) => !object.startsWith('default') && !after.some((each) => isSame(each, object)),
    );
    const harm =
      harmOfFiles ??
      lacking.map((object) => `lacks ${object}`)[0] ??
      gone.flatMap((object) => (isMeant(object) ? [] : `loses ${object}`))[0] ??
      foreign.flatMap(({ name, sql }) => (sql.startsWith(irreversible) ? `lacks ${name}` : []))[0];
    const isHarmless =
      harm === undefined &&
      gone.every((object) => known.has(object) && !wanted.includes(object)) &&
      after.every((object) => before.includes(object) || wanted.includes(object)) &&
      !foreign.some(({ name }) => due.some((each) => each.name === name));
    return { harm, isHarmless, due };
  });
}

/** A trigger that a later migration has revised is still that trigger. */
function isSame(one: string, other: string): boolean {
  const withoutText = (object: string): string => object.replace(/^(trigger .*) '\w+'$/, '$1');
  return withoutText(one) === withoutText(other);
}

/** Runs a file on filled tables, and adds what it removes to `lost`. */
function harmOf(database: DatabaseSync, file: SqlFile, lost: Set<string>): string | undefined {
  const [columns, before] = [columnsOf(database), objectsOf(database)];
  for (const sql of fillingsOf(columns)) database.exec(sql);
  try {
    database.exec(file.sql);
  } catch (error) {
    return `${file.name} fails: ${String(error)}`;
  }
  const after = objectsOf(database);
  for (const object of before) if (!after.includes(object)) lost.add(object);
  for (const { table, name } of columns) {
    const column = `column ${table} ${name}`;
    if (file.removes.includes(column)) continue;
    const row = after.includes(column) ? database.prepare(`SELECT * FROM ${table}`).get() : {};
    if (row?.[name] !== name) return `${file.name} loses or misplaces the values of ${column}`;
  }
  return undefined;
}

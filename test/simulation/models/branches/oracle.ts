// Says in plain SQLite what a deployment does to the tables of a cluster. It shares no code with
// the checks of the library: it puts the name of each column into a row, runs the files, and looks
// at what is left. It also runs the statements that the code of a release has.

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
  /** A statement of the running release that `kommander migrate` breaks, and so must warn of. */
  readonly risk?: string | undefined;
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
  readonly isNotNull: number;
}

export const columnsSql = `SELECT list.name AS "table", part.name, dflt_value AS byDefault,
    "notnull" AS isNotNull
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

/**
 * Each is `KIND TABLE NAME`, followed by what else tells it from another of that name. NOT NULL
 * has the kind `default`, because the same rules hold for both.
 */
export function objectsOf(database: DatabaseSync): string[] {
  const columns = columnsOf(database).flatMap(({ table, name, byDefault, isNotNull }) => [
    `column ${table} ${name}`,
    ...(byDefault === null ? [] : [`default ${table} ${name} ${byDefault}`]),
    ...(isNotNull ? [`default ${table} ${name} NOT NULL`] : []),
  ]);
  const attached = attachedOf(database).map(
    ({ type, name, table, sql }) =>
      `${type} ${table} ${name} ${/'\w+'|UNIQUE/.exec(sql)?.[0] ?? 'plain'}`,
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

/** What the code of a release does with its tables. */
export interface Usage {
  readonly statements: readonly string[];
  /** The tables, and the columns as `TABLE.COLUMN`, that no statement needs. */
  readonly unused: readonly string[];
}

/** The code does without most tables and columns of an odd number, and names every third index. */
export function usageOf(files: readonly SqlFile[]): Usage {
  const numberOf = (name: string): number => Number(name.slice(1));
  const isRequired = (it: Column): boolean => it.name === 'id' || (!!it.isNotNull && !it.byDefault);
  const isUsed = (it: Column): boolean =>
    numberOf(it.table) % 2 === 0 && (isRequired(it) || numberOf(it.name) % 2 === 0);
  return withDatabase(files, (database) => {
    const columns = columnsOf(database);
    const used = columns.filter(isUsed);
    const statements = used.flatMap(({ table, name, byDefault, isNotNull }) => {
      const given = used.filter((it) => it.table === table && isRequired(it)).map((it) => it.name);
      const insert = (...empty: string[]): string =>
        `INSERT INTO ${table} (${[...given, ...empty]}) VALUES (${[...given.map(() => "'new'"), ...empty.map(() => 'NULL')]})`;
      return [
        `SELECT ${name} FROM ${table}`,
        ...(byDefault || name === 'id' ? [`${insert()} RETURNING ${name} NOT NULL AS ok`] : []),
        ...(isNotNull || name === 'id' ? [] : [insert(name)]),
      ];
    });
    for (const { type, name, table, sql } of attachedOf(database)) {
      const isOnUsed = used.some((it) => it.table === table && sql.includes(`\`${it.name}\``));
      if (type === 'index' && isOnUsed && numberOf(name) % 3 === 0)
        statements.push(`SELECT id FROM ${table} INDEXED BY ${name}`);
    }
    const unused = columns
      .filter((it) => !isUsed(it))
      .map(({ table, name }) => (name === 'id' ? table : `${table}.${name}`));
    return { statements, unused };
  });
}

/** The statements that fail, or that store NULL where they count on a default. */
function brokenIn(database: DatabaseSync, { statements }: Usage): string[] {
  return statements.filter((sql) => {
    database.exec('BEGIN');
    try {
      return database.prepare(sql).get()?.ok === 0;
    } catch {
      return true;
    } finally {
      database.exec('ROLLBACK');
    }
  });
}

/** What `kommander migrate` may do with the files `own`, while the release `running` goes on. */
export function earlyVerdictOf(
  ran: readonly SqlFile[],
  { own, running }: Record<'own' | 'running', readonly SqlFile[]>,
): Verdict {
  const { harm, isHarmless, due } = verdictOf(ran, own);
  // The command does not know the code of the new release, which its deployment will check.
  if (harm !== undefined && !harm.startsWith('fails in')) return { harm, isHarmless, due };
  const afterwards = verdictOf([...ran, ...due], running);
  const usage = usageOf(running);
  const [before = [], after = []] = [ran, [...ran, ...due]].map((files) =>
    withDatabase(files, (database) => brokenIn(database, usage)),
  );
  const broken = after.filter((sql) => !before.includes(sql));
  // An insert could succeed with other values, unless it must fill a column that it does not know.
  const known = withDatabase(running, columnsOf);
  const closedTables = withDatabase([...ran, ...due], columnsOf)
    .filter((it) => it.isNotNull && !it.byDefault)
    .filter((it) => !known.some(({ table, name }) => table === it.table && name === it.name));
  const certain = broken.find(
    (sql) => sql.startsWith('SELECT') || closedTables.some((it) => sql.includes(` ${it.table} `)),
  );
  return {
    harm: afterwards.harm ?? (certain && `breaks ${certain}`),
    risk: broken[0],
    isHarmless: isHarmless && afterwards.isHarmless,
    due,
  };
}

/**
 * The value of KOMMANDER_UNUSED that a refusal offers, if all that it says is true.
 *
 * @param filesOf gives the files of a build
 */
export function trueOfferIn(
  refusal: string,
  filesOf: (build: string) => readonly SqlFile[],
): string | undefined {
  const [, value] = /KOMMANDER_UNUSED=(\S+)/.exec(refusal) ?? [];
  const claims = value?.split(',').map((each) => each.split(':')) ?? [];
  const isTrue = ([build = '', name = '']: string[]) =>
    usageOf(filesOf(build)).unused.includes(name);
  return claims.every(isTrue) ? value : undefined;
}

/** What a cluster that has run the files `ran` may do with a build that has the files `own`. */
export function verdictOf(ran: readonly SqlFile[], own: readonly SqlFile[]): Verdict {
  const due = own.filter(({ sql }) => !ran.some((each) => each.sql === sql));
  const foreign = ran.filter(({ sql }) => !own.some((each) => each.sql === sql));
  const known = new Set<string>();
  const [wanted, attached] = withDatabase([], (database) => {
    for (const { sql } of own) {
      database.exec(sql);
      for (const object of objectsOf(database)) known.add(object);
    }
    return [objectsOf(database), attachedOf(database)] as const;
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
    const gone = [...lost].filter((object) => !isPlain(object) && !after.includes(object));
    // A unique index or a trigger is needed for as long as its column or table is there.
    const lacking = wanted.filter((object) => {
      const { table, sql } = attached.find(({ name }) => name === object.split(' ')[2]) ?? {};
      const column = `column ${table} ${/\(`(\w+)`\)/.exec(sql ?? '')?.[1] ?? 'id'}`;
      const isNeeded = !isPlain(object) && after.includes(column);
      return isNeeded && !after.some((each) => isSame(each, object));
    });
    const broken = brokenIn(database, usageOf(own));
    const harm =
      harmOfFiles ??
      lacking.map((object) => `lacks ${object}`)[0] ??
      gone.flatMap((object) => (isMeant(object) ? [] : `loses ${object}`))[0] ??
      foreign.flatMap(({ name, sql }) =>
        sql.startsWith(irreversible) ? `lacks ${name}` : [],
      )[0] ??
      broken.flatMap((sql) => (sql.startsWith('SELECT') ? `fails in ${sql}` : []))[0];
    const isHarmless =
      harm === undefined &&
      broken.length === 0 &&
      gone.every((object) => known.has(object) && !wanted.includes(object)) &&
      after.every(
        (object) => isPlain(object) || before.includes(object) || wanted.includes(object),
      ) &&
      !foreign.some(({ name }) => due.some((each) => each.name === name));
    return { harm, isHarmless, due };
  });
}

/** Whether it is an index that is not unique. */
function isPlain(object: string): boolean {
  return object.endsWith(' plain');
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

// Generates the releases of a service whose project has branches. Each release adds files of SQL to
// an earlier one, as drizzle-kit writes them for the tables that this branch knows; or it takes a
// file of another branch under a new number; or it merges two branches.

import { isKommanderError } from '../../../../src/base/errors.ts';
import type { Random } from '../../../../src/base/random.ts';
import type { BuildMigration } from '../../../../src/frozen/builds/format.ts';
import { checkMerge, inheritedFrom } from '../../../../src/frozen/freeze/migrations.ts';
import { lossIn } from '../../../../src/sqlite/migrations/losses.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import { file } from '../../../support/builds.ts';
import {
  attachedOf,
  type Column,
  columnsOf,
  objectsOf,
  type SqlFile,
  verdictOf,
  withDatabase,
} from './oracle.ts';

export type Release = readonly SqlFile[];

/** What a branch knows of one table. */
interface Table {
  readonly name: string;
  readonly columns: readonly Column[];
  readonly attached: ReturnType<typeof attachedOf>;
}

/** `runs` gets a row from each file, so a file that runs twice fails or shows. */
export const firstRelease: Release = [
  {
    name: '0.sql',
    sql: `CREATE TABLE calls (id TEXT NOT NULL); CREATE TABLE runs (file INT);
      CREATE TABLE t0 (id TEXT PRIMARY KEY, c0 TEXT DEFAULT 'first')`,
    removes: [],
  },
];

export function migrationsOf(release: Release): BuildMigration[] {
  return release.map(({ name, sql }) => file(name, sql));
}

export class Project {
  readonly releases: Release[] = [firstRelease];
  readonly #random: Random;
  /** Whether the files have only numbers, so that two branches use the same names. */
  readonly #hasPlainNames: boolean;
  #count = 0;

  constructor(random: Random) {
    this.#random = random;
    this.#hasPlainNames = random.below(6) === 0;
  }

  /** The release that is deployed after `running`: an earlier one, or a new one. */
  next(running: Release): Release {
    const random = this.#random;
    const other = oneOf(random, this.releases.slice(-6));
    const way = oneOf(random, ['earlier', 'edit', 'edit', 'hotfix', 'hotfix', 'merge']);
    if (way === 'earlier') return other;
    let release = way === 'hotfix' ? other : running;
    if (way === 'merge') release = merged(random.below(2) ? [running, other] : [other, running]);
    for (let count = way === 'merge' ? random.below(2) : 1 + random.below(2); count > 0; count--)
      release = this.#extended(release, running);
    this.releases.push(release);
    return release;
  }

  /** The release with one more file, if that works for its author. */
  #extended(release: Release, running: Release): Release {
    const random = this.#random;
    const foreign = [...running, ...oneOf(random, this.releases)].filter(
      ({ sql }) => !release.some((each) => each.sql === sql),
    );
    const isBackport = foreign.length > 0 && random.below(3) === 0;
    const text = isBackport ? this.#backport(oneOf(random, foreign)) : this.#written(release);
    const name = `${release.length}${this.#hasPlainNames ? '' : `_${++this.#count}`}.sql`;
    const next = text && [...release, { ...text, name }];
    const isNameFree = !release.some((each) => each.name === name);
    return next && isNameFree && works(release, next) ? next : release;
  }

  /** Some people write a backport again, and it is then another migration. */
  #backport({ sql, removes }: SqlFile): Omit<SqlFile, 'name'> {
    const isRewritten = this.#random.below(5) === 0;
    return { sql: isRewritten ? sql.replace(/\(\d+\)$/, `(${++this.#count})`) : sql, removes };
  }

  #written(release: Release): Omit<SqlFile, 'name'> | undefined {
    const number = ++this.#count;
    return withDatabase(release, (database) => {
      const columns = columnsOf(database);
      const { table: name } = oneOf(this.#random, columns);
      const statements = changeOf(this.#random, number, {
        name,
        columns: columns.filter(({ table }) => table === name),
        attached: attachedOf(database).filter(({ table }) => table === name),
      });
      const sql = [...statements, `INSERT INTO runs VALUES (${number})`].join(breakpoint);
      const before = objectsOf(database);
      try {
        database.exec(sql);
      } catch {
        // An index may need the column that was to be dropped.
        return undefined;
      }
      const after = objectsOf(database);
      return { sql, removes: before.filter((object) => !after.includes(object)) };
    });
  }
}

const breakpoint = ';--> statement-breakpoint\n';

function works(release: Release, next: Release): boolean {
  try {
    return verdictOf(release, next).harm === undefined;
  } catch {
    return false;
  }
}

/** The first branch if `kommander freeze` would refuse the merge. */
function merged(branches: readonly [Release, Release]): Release {
  const builds = branches.map((each) => ({ id: '', migrations: migrationsOf(each) }));
  const migrations = inheritedFrom(builds);
  const release = migrations.flatMap(({ name, sql }) => {
    const original = branches.flat().find((each) => each.sql === sql);
    return original ? { ...original, name } : [];
  });
  const hasAll = branches.flat().every(({ sql }) => release.some((each) => each.sql === sql));
  try {
    withDatabase(release, () => undefined);
  } catch {
    return branches[0];
  }
  try {
    if (hasAll) checkMerge({ lossIn }, builds, migrations);
  } catch (error) {
    if (isKommanderError(error, 'INVALID_ARGUMENT')) return branches[0];
    throw error;
  }
  return hasAll ? release : branches[0];
}

function changeOf(random: Random, number: number, table: Table): string[] {
  const { name, columns, attached } = table;
  const column = oneOf(random, columns.slice(1).length > 0 ? columns.slice(1) : columns).name;
  const { type, name: old } = attached[random.below(attached.length || 1)] ?? {};
  const trigger = (title: string): string =>
    `CREATE TRIGGER ${title} AFTER DELETE ON \`${name}\` BEGIN SELECT 'v${number}'; END`;
  const addColumn = [`ALTER TABLE \`${name}\` ADD \`c${number}\` text`];
  const changed = (change: Partial<Column>): string[] => {
    const isChanged = (each: Column): boolean => each.name === column && column !== 'id';
    const next = columns.map((each) => (isChanged(each) ? { ...each, ...change } : each));
    return rebuilt({ ...table, columns: next }, 'drizzle');
  };
  const names = columns.map((each) => each.name).join();
  const unique = random.below(2) === 0 ? 'UNIQUE ' : '';
  const removal = old === undefined ? [] : [`DROP ${type} ${old}`];
  const index = `CREATE ${unique}INDEX \`i${number}\` ON \`${name}\` (\`${column}\`)`;
  return oneOf(random, [
    addColumn,
    addColumn,
    addColumn,
    [`CREATE TABLE \`t${number}\` (\`id\` text PRIMARY KEY, \`c${number}\` text)`],
    [index],
    [...(type === 'index' ? removal : []), index],
    [trigger(`g${number}`)],
    type === 'trigger' && random.below(2) === 0 ? [...removal, trigger(old ?? '')] : removal,
    changed({ byDefault: `'v${number}'` }),
    changed(oneOf(random, [{ isNotNull: 1 }, { isNotNull: 1 }, { byDefault: null }])),
    [`ALTER TABLE \`${name}\` DROP COLUMN \`${column}\``],
    rebuilt(table, oneOf(random, ['drizzle', 'byPosition', 'byPosition', 'renamedFirst'])),
    oneOf(random, [
      name === 't0' ? [] : [`DROP TABLE \`${name}\``],
      [`REPLACE INTO ${name} (${names}) SELECT ${names} FROM ${name}`],
    ]),
  ]);
}

function rebuilt(
  { name, columns, attached }: Table,
  style: 'drizzle' | 'byPosition' | 'renamedFirst',
): string[] {
  const definitions = columns.map(
    ({ name: column, byDefault, isNotNull }) =>
      `\`${column}\` text${column === 'id' ? ' PRIMARY KEY' : ''}${byDefault ? ` DEFAULT ${byDefault}` : ''}${isNotNull ? ' NOT NULL' : ''}`,
  );
  const names = columns.map((each) => `"${each.name}"`).join(', ');
  const create = (table: string): string => `CREATE TABLE \`${table}\` (${definitions.join()})`;
  const copy = (to: string, from: string): string =>
    style === 'byPosition'
      ? `INSERT INTO \`${to}\` SELECT * FROM \`${from}\``
      : `INSERT INTO \`${to}\`(${names}) SELECT ${names} FROM \`${from}\``;
  const steps =
    style === 'renamedFirst'
      ? [`ALTER TABLE ${name} RENAME TO old`, create(name), copy(name, 'old'), 'DROP TABLE old']
      : [
          create(`__new_${name}`),
          copy(`__new_${name}`, name),
          `DROP TABLE \`${name}\``,
          `ALTER TABLE \`__new_${name}\` RENAME TO \`${name}\``,
        ];
  return [
    'PRAGMA foreign_keys=OFF',
    ...columns.flatMap((it) =>
      it.isNotNull ? `UPDATE ${name} SET ${it.name} = '' WHERE ${it.name} IS NULL` : [],
    ),
    ...steps,
    'PRAGMA foreign_keys=ON',
    ...attached.map(({ sql }) => sql),
  ];
}

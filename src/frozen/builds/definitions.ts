// Turns builds into the definitions that `defineMachine` takes. A build is a service's bundled code
// with its migrations, and a version is a build that the cluster has numbered. A build's
// `sourceDefinition` is its definition as the application wrote it, and `hasFolder` says that its
// tables come from a folder of SQL files.
//
// The written definition is not enough, because it knows neither its version number nor what the
// cluster ran before. After a rollback, for example, the tables have been changed by migrations
// that the build does not have. So two kinds of definition are derived from it:
//
// - `definitionOf`: the code of one version, with the tables that all migrations so far lead to.
// - `stepOf`: the same, plus the migration that brings the state there from an earlier version.

import { must } from '../../base/assert.ts';
import { sqlOfFiles } from '../../base/migration-files.ts';
import type { KnownMigration, NumberedBuild, OfferedMigration } from '../../ports/builds.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { canSplit, type Storage, storageOf } from '../../services/service/store.ts';
import { aliasMin } from '../../services/service/versions.ts';
import type { Database, SqliteOptions } from '../../sqlite/api.ts';
import {
  addingFields,
  type Codecs,
  define,
  earlierChain,
  keepsTimers,
  withCodecs,
} from '../chain.ts';
import type { Migration } from '../origin.ts';
import { counterpartsOf } from './counterparts.ts';
import { filesOf } from './format.ts';
import { idOf } from './next-version.ts';
import type { LoadedBuild, Require } from './script.ts';

/** What all versions of a service on one node share. */
export interface Linker {
  readonly require: Require;
  readonly codecs: Codecs;
}

/** A numbered version, with all migrations that have been applied to its state. */
export interface VersionHistory {
  readonly version: NumberedBuild;
  readonly migrations: readonly KnownMigration[];
}

type Keys = Readonly<Record<string, string>>;
type Initial = AnyDefinition['initial'];

/** The number by which a call or a message names a build. */
function aliasOf(id: string): number {
  return aliasMin + Number.parseInt(id.slice(0, 12), 16);
}

/**
 * The definition of a version, without a migration or a `previous`. The exception is the service's
 * first build (`isFirst`), which keeps both if it follows hand-written versions. It also gets no
 * `id`, because the cluster may have run the same code before it was bundled.
 */
export function definitionOf(
  linker: Linker,
  loaded: LoadedBuild,
  history: VersionHistory,
): AnyDefinition {
  const { build, sourceDefinition, mapStackToSource: locate } = loaded;
  const { version } = history;
  const id = version.isFirst ? undefined : idOf(version);
  const previous = version.isFirst
    ? earlierChain(sourceDefinition.previous, linker.codecs)
    : undefined;
  return {
    ...withCodecs(sourceDefinition, linker.codecs),
    ...(previous === undefined && { migrate: undefined, migrateTimer: undefined }),
    previous,
    initial: initialOf(linker, loaded, history),
    version: version.number,
    _code: { id, alias: aliasOf(build.id), locate },
  } as AnyDefinition;
}

/**
 * The option `initial` of a version. It is the build's own, unless the cluster has run other SQL
 * files or run them in another order. Then the tables are made from the files as the cluster has
 * run them.
 */
function initialOf(
  linker: Linker,
  { build, sourceDefinition }: LoadedBuild,
  history: VersionHistory,
): Initial {
  const files = appliedFilesOf(build.migrations, history.migrations);
  const schema = sqlOfFiles(files);
  const isOwn = schema === sqlOfFiles(filesOf(build.migrations));
  if (!build.hasFolder || (isOwn && sourceDefinition.initial !== undefined))
    return sourceDefinition.initial as Initial;
  const ownKeys = keysOf(sourceDefinition.initial);
  if (ownKeys === undefined) return tablesOf(linker, schema);
  // A table that the build does not use may be gone.
  const tables = new Set(storageFor(linker, files).tables?.map((name) => name.toLowerCase()));
  const keptKeys = Object.entries(ownKeys).filter(([table]) => tables.has(table.toLowerCase()));
  // The history has the routing keys of the tables that only other builds know.
  const otherKeys = history.version.keys.map(({ table, column }) => [table, column] as const);
  return tablesOf(linker, schema, Object.fromEntries([...otherKeys, ...keptKeys]));
}

/**
 * All applied migration files, in the order in which the cluster has run them. A file's name and
 * text come from the build if it has that file, and otherwise from the cluster's history.
 */
export function appliedFilesOf(
  migrations: readonly OfferedMigration[],
  applied: readonly KnownMigration[],
): Migration[] {
  const counterparts = counterpartsOf(applied, migrations);
  return filesOf(applied.map((each) => counterparts.get(each.name) ?? each));
}

function tablesOf({ require }: Linker, schema: string, keys?: Keys): Initial {
  const { sqlite } = require('kommander/sqlite') as { sqlite: (options: SqliteOptions) => Initial };
  return sqlite({ schema, ...(keys && { keys }), _isHistory: true } as SqliteOptions);
}

/** The option `keys` of an `initial` that `sqlite()` has made: each table's routing key column. */
export function keysOf(initial: object | undefined): Keys | undefined {
  const { _shape = '{}' } = Object(initial) as { readonly _shape?: string };
  return (JSON.parse(_shape) as SqliteOptions).keys;
}

/** The tables that these files make. */
export function storageFor(linker: Linker, files: readonly Migration[]): Storage {
  return must(storageOf({ initial: tablesOf(linker, sqlOfFiles(files)) }), 'SQLite is a storage');
}

/**
 * The routing key column of each table that only other builds know, as after a rollback.
 *
 * @param given `otherKeys` gives the key columns that those builds name
 */
export function keysOfOtherTables(
  linker: Linker,
  { build, sourceDefinition }: LoadedBuild,
  given: {
    readonly migrations: VersionHistory['migrations'];
    otherKeys(): Keys;
  },
): NumberedBuild['keys'] {
  const files = appliedFilesOf(build.migrations, given.migrations);
  const ownFiles = filesOf(build.migrations);
  if (!build.hasFolder || sqlOfFiles(files) === sqlOfFiles(ownFiles)) return [];
  const ownKeys = keysOf(sourceDefinition.initial);
  if (ownKeys === undefined) return [];
  const presentStorage = storageFor(linker, files);
  return Object.entries(given.otherKeys()).flatMap(([table, column]) =>
    presentStorage.tables?.includes(table) && !Object.hasOwn(ownKeys, table)
      ? { table, column }
      : [],
  );
}

/**
 * A migration that the state still lacks: an SQL file, or the `migrate` of the build `code`. For a
 * state in memory, `previousBuild` is the build that preceded `code`.
 */
export type DueMigration =
  | { readonly name: string; readonly sql: string }
  | { readonly code: LoadedBuild; readonly previousBuild: LoadedBuild | undefined };

/**
 * The definition of `to` with a `migrate` and a `migrateTimer` that lead there from `from`.
 *
 * @param own the build of `to`
 * @throws INVALID_OPTION `to` cannot follow `from`, or the migrations do not lead to its tables
 */
export function stepOf(
  { codecs }: Linker,
  {
    from,
    to,
    own,
  }: { readonly from: AnyDefinition; readonly to: AnyDefinition; readonly own: LoadedBuild },
  due: readonly DueMigration[],
): AnyDefinition {
  const lostOption = lostOptionOf(from, to);
  if (lostOption !== undefined)
    throw new Error(
      `it lacks the option ${lostOption}, which the service must keep once it has had it. Add that option, and freeze`,
    );
  const withoutHistory = { previous: undefined, migrate: undefined, migrateTimer: undefined };
  const previous = define({
    ...withCodecs(from, codecs),
    ...withoutHistory,
    version: Number(to.version) - 1,
  });
  const migrate =
    storageOf(to) === undefined ? memoryMigration(from, to, due) : sqliteMigration(due);
  const timerMigrations = due.flatMap((each) =>
    'code' in each ? (each.code.sourceDefinition.migrateTimer ?? []) : [],
  );
  // `migrateTimer: () => undefined` declares that the timers stay as they are. It is not recorded
  // as a migration, so it is missing from `due`.
  if (keepsTimers(own.sourceDefinition)) timerMigrations.push(() => undefined);
  const migrateTimer =
    timerMigrations.length === 0 ? undefined : chainTimerMigrations(timerMigrations);
  return define({ ...to, previous, migrate, migrateTimer }).definition;
}

/**
 * An option that `from` has and `to` must not drop. `defineMachine` checks this too, but its
 * message is written for hand-written versions, not for builds.
 */
function lostOptionOf(from: AnyDefinition, to: AnyDefinition): string | undefined {
  if (canSplit(from) && !canSplit(to)) return storageOf(to) ? 'keys' : 'keyed or split';
  return (['name', 'authorize'] as const).find((name) => from[name] && !to[name]);
}

type Migrate = (state: object) => object | void;

/**
 * Joins the migrations into one: an SQL string if possible, because only SQL as text runs without
 * blocking the event loop.
 */
function sqliteMigration(due: readonly DueMigration[]): AnyDefinition['migrate'] {
  const steps = due.flatMap((each) =>
    'sql' in each ? sqlOfFiles([each]) : (migrateOf(each.code) ?? []),
  );
  if (steps.every((each) => typeof each === 'string')) return steps.join('\n;\n') || undefined;
  return (database) => {
    for (const step of steps)
      if (typeof step === 'string') (database as Database).exec(step);
      else step(database);
  };
}

/**
 * Chains the migrations of an in-memory state. Each `migrate` sees the fields of the build before
 * it, even if that build was never deployed.
 */
function memoryMigration(
  from: AnyDefinition,
  to: AnyDefinition,
  due: readonly DueMigration[],
): Migrate | undefined {
  const intermediates = due.flatMap((each) =>
    'sql' in each
      ? []
      : [
          ...(each.previousBuild
            ? [{ ...each.previousBuild.sourceDefinition, migrate: undefined }]
            : []),
          { ...each.code.sourceDefinition, migrate: migrateOf(each.code) },
        ],
  );
  const definitions = [from, ...intermediates, { ...to, migrate: undefined }] as AnyDefinition[];
  // Each step runs a definition's `migrate`, and adds the fields that are new in its `initial`.
  const steps = definitions
    .slice(1)
    .flatMap((each, at) => addingFields(each, definitions[at] as AnyDefinition) ?? []);
  if (steps.length === 0) return undefined;
  return (initialState) =>
    (steps as Migrate[]).reduce<object>((state, step) => step(state) ?? state, initialState);
}

function migrateOf({
  sourceDefinition: { migrate },
  mapStackToSource,
}: LoadedBuild): AnyDefinition['migrate'] {
  if (typeof migrate !== 'function') return migrate;
  return (state) => {
    try {
      return migrate(state);
    } catch (error) {
      mapStackToSource(error);
      throw error;
    }
  };
}

type MigrateTimer = NonNullable<AnyDefinition['migrateTimer']>;

function chainTimerMigrations(steps: readonly MigrateTimer[]): MigrateTimer {
  return (originalTimer) => {
    let changedTimer: Exclude<ReturnType<MigrateTimer>, 'cancel'>;
    for (const step of steps) {
      const next = step(
        changedTimer ? { ...originalTimer, input: undefined, ...changedTimer } : originalTimer,
      );
      if (next === 'cancel') return next;
      changedTimer = next ?? changedTimer;
    }
    return changedTimer;
  };
}

// Turns builds (a service's bundled code with its migrations) into service definitions. One kind is
// the definition of a version, with the tables that all its migrations lead to. The other is that
// of an upgrade step, which migrates the state from one version to another.

import { hasFiles, sqlOfFiles } from '../../base/migration-files.ts';
import type { KnownMigration, NumberedBuild } from '../../ports/builds.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { storageOf } from '../../services/service/store.ts';
import { aliasMin } from '../../services/service/versions.ts';
import { canSplit } from '../../services/validation.ts';
import type { Database, SqliteOptions } from '../../sqlite/api.ts';
import {
  addingFields,
  type Codecs,
  define,
  earlierChain,
  keepsTimers,
  withCodecs,
} from '../chain.ts';
import { type BuildMigration, filesOf } from './format.ts';
import { idOf } from './next-version.ts';
import type { LoadedBuild, Require } from './script.ts';

/** What all versions of a service on one node share. */
export interface Linker {
  readonly require: Require;
  readonly codecs: Codecs;
}

/** What a version's number means, with the migrations that its state has had. */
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

/** The definition of a version. It has neither a migration nor a `previous`, unless it is first. */
export function definitionOf(
  linker: Linker,
  loaded: LoadedBuild,
  meaning: VersionHistory,
): AnyDefinition {
  const { build, written, locate } = loaded;
  const { version } = meaning;
  const id = version.isFirst ? undefined : idOf(version);
  const previous = version.isFirst ? earlierChain(written.previous, linker.codecs) : undefined;
  return {
    ...withCodecs(written, linker.codecs),
    ...(previous === undefined && { migrate: undefined, migrateTimer: undefined }),
    previous,
    initial: initialOf(linker, loaded, meaning),
    version: version.number,
    _code: { id, alias: aliasOf(build.id), locate },
  } as AnyDefinition;
}

/** The state is that of the build, unless the cluster has run other files, or in another order. */
function initialOf(
  linker: Linker,
  { build, written }: LoadedBuild,
  meaning: VersionHistory,
): Initial {
  const schema = schemaOf(build.migrations, meaning.migrations);
  const isOwn = schema === sqlOfFiles(filesOf(build.migrations));
  if (!build.hasFolder || (isOwn && written.initial !== undefined))
    return written.initial as Initial;
  const own = keysOf(written.initial);
  const others = meaning.version.keys.map(({ table, column }) => [table, column] as const);
  return tablesOf(linker, schema, own && { ...Object.fromEntries(others), ...own });
}

function schemaOf(own: readonly BuildMigration[], run: readonly KnownMigration[]): string {
  const texts = new Map(own.map(({ name, sql }) => [name, sql]));
  return sqlOfFiles(filesOf(run.map(({ name, sql }) => ({ name, sql: texts.get(name) ?? sql }))));
}

function tablesOf({ require }: Linker, schema: string, keys?: Keys): Initial {
  const { sqlite } = require('kommander/sqlite') as { sqlite: (options: SqliteOptions) => Initial };
  return sqlite({ schema, ...(keys && { keys }), _isHistory: true } as SqliteOptions);
}

function keysOf(initial: object | undefined): Keys | undefined {
  const { _shape = '{}' } = Object(initial) as { readonly _shape?: string };
  return (JSON.parse(_shape) as SqliteOptions).keys;
}

/**
 * Compares a build with the tables to which other builds' migrations have led.
 *
 * @param last the definition of the version before
 * @returns the keys of the tables that the build does not know
 * @throws why the build cannot work on those tables
 */
export function foreignKeysOf(
  linker: Linker,
  { build, written }: LoadedBuild,
  given: { readonly migrations: VersionHistory['migrations']; last(): AnyDefinition | undefined },
): NumberedBuild['keys'] {
  const schema = schemaOf(build.migrations, given.migrations);
  const ownSchema = sqlOfFiles(filesOf(build.migrations));
  if (!build.hasFolder || schema === ownSchema) return [];
  const storageFor = (sql: string) => storageOf({ initial: tablesOf(linker, sql) });
  const present = storageFor(schema);
  // The bundle may have the migrations themselves, as its `schema`.
  const code = build.text.split('\n').filter((line) => !hasFiles(line));
  const misfit = present && storageFor(ownSchema)?.misfitWith?.(present, code.join('\n'));
  if (misfit !== undefined) throw new Error(misfit);
  const own = keysOf(written.initial);
  if (own === undefined) return [];
  return Object.entries(keysOf(given.last()?.initial) ?? {}).flatMap(([table, column]) =>
    present?.tables?.includes(table) && !Object.hasOwn(own, table) ? { table, column } : [],
  );
}

/** A migration that a step runs. */
export type DueMigration =
  | { readonly name: string; readonly sql: string }
  | { readonly code: LoadedBuild; readonly before: LoadedBuild | undefined };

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
  const lost = lostOptionOf(from, to);
  if (lost !== undefined)
    throw new Error(
      `it lacks the option ${lost}, which the service must keep once it has had it. Add that option, and freeze`,
    );
  const alone = { previous: undefined, migrate: undefined, migrateTimer: undefined };
  const previous = define({
    ...withCodecs(from, codecs),
    ...alone,
    version: Number(to.version) - 1,
  });
  const migrate =
    storageOf(to) === undefined ? memoryMigration(from, to, due) : sqliteMigration(due);
  const timerMigrations = due.flatMap((each) =>
    'code' in each ? (each.code.written.migrateTimer ?? []) : [],
  );
  if (keepsTimers(own.written)) timerMigrations.push(() => undefined);
  const migrateTimer =
    timerMigrations.length === 0 ? undefined : chainTimerMigrations(timerMigrations);
  return define({ ...to, previous, migrate, migrateTimer }).definition;
}

/** `defineMachine` refuses these too, but in the words of versions by hand. */
function lostOptionOf(from: AnyDefinition, to: AnyDefinition): string | undefined {
  if (canSplit(from) && !canSplit(to)) return storageOf(to) ? 'keys' : 'keyed or split';
  return (['name', 'authorize'] as const).find((name) => from[name] && !to[name]);
}

type Migrate = (state: object) => object | void;

/** It stays a string if it can, because only SQL as text runs without blocking the event loop. */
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

/** Each `migrate` finds the fields that its predecessor had, even if that was never deployed. */
function memoryMigration(
  from: AnyDefinition,
  to: AnyDefinition,
  due: readonly DueMigration[],
): Migrate | undefined {
  const stops = due.flatMap((each) =>
    'sql' in each
      ? []
      : [
          ...(each.before ? [{ ...each.before.written, migrate: undefined }] : []),
          { ...each.code.written, migrate: migrateOf(each.code) },
        ],
  );
  const way = [from, ...stops, { ...to, migrate: undefined }] as AnyDefinition[];
  const steps = way
    .slice(1)
    .flatMap((each, at) => addingFields(each, way[at] as AnyDefinition) ?? []);
  if (steps.length === 0) return undefined;
  return (first) =>
    (steps as Migrate[]).reduce<object>((state, step) => step(state) ?? state, first);
}

function migrateOf({ written: { migrate }, locate }: LoadedBuild): AnyDefinition['migrate'] {
  if (typeof migrate !== 'function') return migrate;
  return (state) => {
    try {
      return migrate(state);
    } catch (error) {
      locate(error);
      throw error;
    }
  };
}

type MigrateTimer = NonNullable<AnyDefinition['migrateTimer']>;

function chainTimerMigrations(steps: readonly MigrateTimer[]): MigrateTimer {
  return (first) => {
    let changed: Exclude<ReturnType<MigrateTimer>, 'cancel'>;
    for (const step of steps) {
      const next = step(changed ? { ...first, input: undefined, ...changed } : first);
      if (next === 'cancel') return next;
      changed = next ?? changed;
    }
    return changed;
  };
}

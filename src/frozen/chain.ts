// Links the definitions of frozen bundles (code that `kommander freeze` has bundled) into the
// versions of one service: a chain in which each definition has its `version` number, and names the
// one before it as `previous`. A bundle itself knows neither, so that old bundles can be removed
// without changing the others.
//
// `chainOf` does this for a folder of release 0.5.0, whose `record` (`versions.json`) lists the
// numbered bundles and their SQL files. The other exports also serve the present format, in
// `builds/`.

import { invalidOption } from '../base/errors.ts';
import { sqlOfFiles } from '../base/migration-files.ts';
import { isObject } from '../base/plain-object.ts';
import { copyOf } from '../services/data/copy.ts';
import type { AnyDefinition } from '../services/definition.ts';
import { defineMachine } from '../services/machine.ts';
import { storageOf } from '../services/service/store.ts';
import { type AbsentField, absentFields } from '../services/state/absent-fields.ts';
import type { Database, SqliteOptions } from '../sqlite/api.ts';
import { bundleName, type VersionsRecord } from './record.ts';

/** A result of `defineMachine`. */
export type Defined = NonNullable<AnyDefinition['previous']> & {
  readonly definition: AnyDefinition;
};

/** What a bundle exports: the definition as it was written, which may lack `initial`. */
export interface Bundled {
  readonly definition: Partial<AnyDefinition>;
}

/** What the versions are made of. @internal */
export interface VersionParts {
  readonly record: VersionsRecord;
  /** By number. */
  readonly bundles: Readonly<Record<number, Bundled | undefined>>;
  /** The function `sqlite` of `kommander/sqlite`, if the service has a folder of migrations. */
  readonly sqlite?: ((options: SqliteOptions) => () => Database) | undefined;
}

/**
 * @returns the newest version, whose `previous` leads to the others
 * @throws INVALID_OPTION
 */
export function chainOf({ record, bundles, sqlite }: VersionParts): Defined {
  const steps = record.versions.map((version) => {
    const written = bundles[version.number]?.definition;
    if (written !== undefined) return { ...version, written };
    throw invalidOption(
      'previous',
      `is missing: the folder of the versions does not import ${bundleName(version.number)}; run kommander freeze`,
    );
  });
  const codecs = codecsOf(steps.at(-1)?.written ?? {});
  let newest = earlierChain(steps[0]?.written.previous, codecs);
  for (const [at, { number, id, migrationCount, written }] of steps.entries()) {
    const migrations = record.migrations.slice(0, migrationCount);
    const history = { schema: sqlOfFiles(migrations), _isHistory: true };
    const initial = written.initial ?? sqlite?.(history);
    // The first version has no SQL to run: its schema is where the service begins.
    const sql = sqlOfFiles(migrations.slice(steps[at - 1]?.migrationCount ?? migrationCount));
    const own = { ...withCodecs(written, codecs), initial, version: number, _code: { id } };
    newest = define(linked(own as AnyDefinition, { previous: newest, sql }));
  }
  if (newest === undefined) throw invalidOption('version', 'is missing: run kommander freeze');
  return newest;
}

/** `defineMachine` for a definition whose types are not known. @throws INVALID_OPTION */
export function define(definition: object): Defined {
  return defineMachine(definition as never) as object as Defined;
}

export type Codecs = Pick<AnyDefinition, 'codec' | 'resultCodec'>;

/**
 * All versions must have the very same codecs, but each bundle has its own copy. So the codecs of
 * one version are picked out here, and `withCodecs` gives them to the others.
 */
export function codecsOf({ codec, resultCodec }: Codecs): Codecs {
  return { ...(codec && { codec }), ...(resultCodec && { resultCodec }) };
}

/**
 * Replaces the codecs that the definition has by the shared ones. If it has one codec more or fewer
 * than those, that difference stays, so that `defineMachine` refuses the definition.
 */
export function withCodecs<Given extends Codecs>(definition: Given, codecs: Codecs): Given {
  const shared = Object.entries(codecs).filter(([name]) => name in codecsOf(definition));
  return { ...definition, ...Object.fromEntries(shared) };
}

/** The versions written by hand before the first frozen one. They are in that version's bundle. */
export function earlierChain(last: AnyDefinition['previous'], codecs: Codecs): Defined | undefined {
  const definitions: AnyDefinition[] = [];
  for (let each = last; each !== undefined; each = definitions[0]?.previous)
    definitions.unshift(each.definition as AnyDefinition);
  let previous: Defined | undefined;
  for (const each of definitions) previous = define({ ...withCodecs(each, codecs), previous });
  return previous;
}

/** Adds `previous`, and the migration from it. `sql` has the files that are new in this version. */
function linked(
  definition: AnyDefinition,
  { previous, sql }: { readonly previous: Defined | undefined; readonly sql: string },
): object {
  if (previous === undefined) return { ...definition, migrate: undefined, migrateTimer: undefined };
  // Only the first frozen version has no id. A cluster may have run it before it was frozen, so its
  // migration stays as written. An `initial` that is no function is left for `defineMachine` to
  // refuse.
  if (definition._code?.id === undefined || typeof definition.initial !== 'function')
    return { ...definition, previous };
  const migrate =
    storageOf(definition) === undefined
      ? addingFields(definition, previous.definition)
      : afterSql(sql, definition.migrate);
  return { ...definition, previous, migrate };
}

/**
 * The migration that runs the new SQL files and then the version's own `migrate`. It stays a string
 * if it can, because only SQL as text runs without blocking the event loop.
 */
function afterSql(sql: string, migrate: AnyDefinition['migrate']): AnyDefinition['migrate'] {
  if (sql === '') return migrate;
  if (typeof migrate !== 'function') return migrate === undefined ? sql : `${sql}\n;\n${migrate}`;
  return (database) => {
    (database as Database).exec(sql);
    migrate(database);
  };
}

/**
 * The migration of a state in memory from `previous`: runs the written `migrate`, and then gives
 * each field that is new in `initial` its initial value, unless `migrate` has given it one.
 */
export function addingFields(
  { initial, migrate: writtenMigrate, stateCodec }: AnyDefinition,
  previous: AnyDefinition,
): AnyDefinition['migrate'] {
  const added = (): AbsentField[] => absentFields(initial(), previous.initial());
  if (added().length === 0 || typeof writtenMigrate === 'string') return writtenMigrate;
  return (earlier) => {
    const state = writtenMigrate?.(earlier) ?? earlier;
    for (const { path, value } of added()) {
      let holder: unknown = state;
      for (const name of path.slice(0, -1)) holder = isObject(holder) && Reflect.get(holder, name);
      const name = path.at(-1) as string;
      if (!isObject(holder) || name in holder) continue;
      // `initial` may return objects that all partitions would share, so the value is copied. A
      // state with its own codec may not be plain data, and so cannot be copied.
      Reflect.set(holder, name, stateCodec === undefined ? copyOf(value) : value);
    }
    return state;
  };
}

/**
 * The draft: a definition that runs the present source in place of the newest frozen version. Its
 * migration is still that of the frozen version, because a migration in the source may be meant for
 * the next version.
 */
export function draftOf(written: AnyDefinition, frozen: AnyDefinition): AnyDefinition {
  const { version, previous, migrate, migrateTimer, _code } = frozen;
  const isInMemory = storageOf(frozen) === undefined && storageOf(written) === undefined;
  const initial = isInMemory ? written.initial : frozen.initial;
  const frozenFields = { version, previous, initial, migrate, migrateTimer, _code };
  return { ...withCodecs(written, codecsOf(frozen)), ...frozenFields } as AnyDefinition;
}

/**
 * Whether it is `migrateTimer: () => undefined`, which is no migration: it declares that timers are
 * kept although their schemas transform.
 */
export function keepsTimers({ migrateTimer }: Partial<AnyDefinition>): boolean {
  return migrateTimer?.length === 0 && (migrateTimer as () => unknown)() === undefined;
}

// Links numbered versions into the chain of one service. Their `record` (`versions.json`) lists the
// bundles and their SQL files.

import { invalidOption } from '../../base/errors.ts';
import { sqlOfFiles } from '../../base/migration-files.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { storageOf } from '../../services/service/store.ts';
import type { Database, SqliteOptions } from '../../sqlite/api.ts';
import {
  addingFields,
  type Bundled,
  codecsOf,
  type Defined,
  define,
  earlierChain,
  withCodecs,
} from '../chain.ts';
import { bundleName, type VersionsRecord } from './record.ts';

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

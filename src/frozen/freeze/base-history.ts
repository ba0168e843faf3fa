// The first step of `kommander freeze` for a service, before its code is bundled into a new build
// (the code with its migrations). It works out the baseline on which that build is made: it reads
// what the service's folder has frozen so far, and adds the SQL files as they are now. A cluster
// may have run a frozen migration, so that must not change, unless the user withdraws it with
// `--replace`.
//
// The folder numbers its builds with a `serial`, and each migration has the serial of the build
// that introduced it. A head is the item of `builds.json` that names the current build; after a Git
// merge there may be several. A folder may have a `record` of numbered versions instead of builds,
// and their numbers count as serials.

import { resolve } from 'node:path';
import type { Build, BuildMigration } from '../builds/format.ts';
import { inheritedFromRecord, recordBefore } from '../earlier/baseline.ts';
import { pathFrom } from './bundling.ts';
import { type FolderContents, storedIn } from './folder.ts';
import { type Inheritance, inheritedFrom, withFiles } from './migrations.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';

/** A service, and what the command line says of it. */
export interface Order extends Service {
  /** Default: the folder that the service has had so far. */
  readonly migrationsFolder?: string | undefined;
  /**
   * The values of `--replace`. Each names a frozen migration that may change or be removed,
   * or a build's `serial`, which stands for all migrations frozen with that build or later.
   */
  readonly replaced?: readonly (string | number)[] | undefined;
  /** The values of `--repeat`: frozen migrations in code that may run once more. */
  readonly repeated?: readonly string[] | undefined;
}

/**
 * What a new build starts from. `Inheritance` adds the migrations that are `frozen` so far, the
 * test whether `--replace` withdraws one, and the `serial` of the new build.
 */
export interface FreezeBaseline extends Inheritance {
  readonly order: Order;
  /** Without the numbered versions that are replaced. */
  readonly stored: FolderContents;
  /** The builds that the heads name. */
  readonly currentBuilds: readonly Build[];
  /** Whether the new build stands for the code that a cluster may have run before it was frozen. */
  readonly isFirst: boolean;
  /** Relative to the folder of builds. */
  readonly migrationsFolder: string | undefined;
  /** The frozen migrations, with the files as they are now. */
  readonly migrations: readonly BuildMigration[];
}

/** @throws INVALID_ARGUMENT */
export function freezeBaselineOf(order: Order): FreezeBaseline {
  const { name, folder } = order;
  const folderContents = storedIn(folder);
  const frozen = inheritanceOf(folderContents);
  const { heads } = folderContents;
  const lastSerial = Math.max(
    folderContents.record?.versions.at(-1)?.number ?? 0,
    ...heads.map((it) => it.serial),
  );
  const known = { frozen, lastSerial, isNumbered: heads.length === 0 };
  const replaced = (order.replaced ?? []).map((each) => replacedOf(order, each, known));
  const isReplaced = (migration: BuildMigration): boolean =>
    replaced.some((each) =>
      typeof each === 'number' ? migration.serial >= each : migration.name === each,
    );
  // With `--replace N`, the new build takes the place of build N and of all later ones.
  const serial = Math.min(lastSerial + 1, ...replaced.filter((each) => typeof each === 'number'));
  const stored = {
    ...folderContents,
    record: folderContents.record && recordBefore(order, folderContents.record, serial),
  };
  // A head's `first` is the build that a cluster is assumed to run if it has recorded none. The new
  // build becomes the first if nothing is frozen yet, or if it replaces the first.
  const firstBuildIds = new Set(heads.flatMap(({ first }) => first ?? []));
  if (firstBuildIds.size > 1)
    throw refusal(
      `two branches have begun to freeze "${name}"; take ${shown(folder)} from the one that is deployed, and freeze again`,
    );
  const firstSerial =
    [...firstBuildIds].map((id) => folderContents.builds.get(id)?.version ?? 1)[0] ?? 0;
  const isFirst = heads.length === 0 ? stored.record === undefined : serial <= firstSerial;
  const knownSqlFolder =
    heads.find((each) => each.migrationsFolder)?.migrationsFolder ??
    folderContents.record?.migrationsFolder;
  const sqlFolder = order.migrationsFolder ?? (knownSqlFolder && resolve(folder, knownSqlFolder));
  if (sqlFolder !== undefined && knownSqlFolder === undefined && !isFirst)
    throw refusal(
      `"${name}" was frozen without a folder of migrations, so it cannot be told which of those files its cluster has run. Go on with schema and migrate in its definition`,
    );
  const inheritance = { frozen, isReplaced, serial };
  return {
    ...inheritance,
    order,
    stored,
    currentBuilds: currentsOf(folderContents),
    isFirst,
    migrationsFolder: sqlFolder && pathFrom(folder, sqlFolder),
    migrations: sqlFolder === undefined ? frozen : withFiles(inheritance, sqlFolder),
  };
}

/** The migrations that a folder has frozen. */
export function inheritanceOf(stored: FolderContents): BuildMigration[] {
  if (stored.heads.length > 0) return inheritedFrom(currentsOf(stored));
  return stored.record === undefined ? [] : inheritedFromRecord(stored.record);
}

function currentsOf({ heads, builds }: FolderContents): Build[] {
  return heads.flatMap(({ current }) => builds.get(current) ?? []);
}

/**
 * Validates `--replace`. In a folder of numbered versions, a migration's name becomes the number of
 * its version: that version would still run the old file, so it must be replaced too.
 */
function replacedOf(
  { name }: Order,
  replaced: string | number,
  known: {
    readonly frozen: readonly BuildMigration[];
    readonly lastSerial: number;
    readonly isNumbered: boolean;
  },
): string | number {
  if (typeof replaced === 'number' && replaced > known.lastSerial)
    throw refusal(`"${name}" has no frozen version ${replaced} to replace`);
  if (typeof replaced !== 'string') return replaced;
  const migration = known.frozen.find((each) => each.name === replaced);
  if (migration !== undefined) return known.isNumbered ? migration.serial : replaced;
  const latest = known.frozen.slice(-3).map((each) => each.name);
  throw refusal(
    `"${name}" has no frozen migration ${replaced} to replace; its latest are: ${latest.join(', ') || 'none'}`,
  );
}

/** The name of the only service that has frozen this migration. @throws INVALID_ARGUMENT */
export function ownerOf(services: readonly Service[], migration: string): string | undefined {
  const owners = services.filter(({ folder }) =>
    inheritanceOf(storedIn(folder)).some(({ name }) => name === migration),
  );
  return owners.length === 1 ? owners[0]?.name : undefined;
}

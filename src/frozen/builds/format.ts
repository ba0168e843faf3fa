// The file `builds.json`, in which `kommander freeze` keeps the recent builds of a service (its
// bundled code with its migrations). It lives in the application's repository, and a node stores
// its builds in the same form, so every later release must read it. It is a list with one item on
// each line, which Git can merge.

import type { OfferedMigration } from '../../ports/builds.ts';
import { exactHash } from '../hashes.ts';
import type { Migration, Origin } from '../origin.ts';

/** The format of a folder with builds. */
export const buildsFormat = 2;

/** The code of a service at one time, and the migrations that lead to its state. */
export interface Build {
  /** A hash of the code and the migrations. Comments and layout do not count. */
  readonly id: string;
  /** The option `version`, if the definition has hand-written earlier versions. */
  readonly version?: number | undefined;
  /** Whether the tables come from a folder of SQL files. */
  readonly hasFolder: boolean;
  /** In the order in which a new cluster runs them. */
  readonly migrations: readonly BuildMigration[];
  /** The entry points of Kommander that `text` requires. */
  readonly imports: readonly string[];
  /** For `freeze` alone: see `FrozenVersion`. */
  readonly made: { readonly esbuild: string; readonly code: string; readonly inputs: string };
  readonly checksum: string;
  readonly places: SourceLines;
  /** The bundle, as CommonJS. */
  readonly text: string;
}

/**
 * One migration: an SQL file if it has `sql`, and otherwise the options `migrate` and
 * `migrateTimer` of a definition.
 */
export interface BuildMigration extends OfferedMigration {
  /** The `serial` with which it was frozen. */
  readonly serial: number;
  /** The build whose definition has the options, unless that is this one. */
  readonly build?: string | undefined;
  /** For a state in memory: the build before that one, whose fields `migrate` may expect. */
  readonly before?: string | undefined;
}

/** A reduced source map: the origin of each line of a bundle that does not come from a package. */
export interface SourceLines {
  readonly files: readonly string[];
  /**
   * Three numbers for each line: its number in the bundle, the index of its file, and its line
   * there.
   */
  readonly lines: readonly number[];
}

/**
 * The index item of the file. `current` is the id of the build that was frozen last. A Git merge of
 * two branches leaves two heads.
 */
export interface Head extends Origin {
  readonly current: string;
  /** Counts the builds of this folder. A cluster has numbers of its own. */
  readonly serial: number;
  /** The other builds that the folder carries, the latest first. */
  readonly earlier: readonly string[];
  /** The build that a cluster is assumed to run if it has recorded none. */
  readonly first?: string | undefined;
}

/** The last item is null, so that every other line ends with a comma. */
export type BuildsFile = readonly (Head | Build | null)[];

export function headsIn(file: BuildsFile): Head[] {
  return file.filter((item): item is Head => item !== null && 'current' in item);
}

export function buildsIn(file: BuildsFile): Map<string, Build> {
  const builds = file.filter((item): item is Build => item !== null && 'id' in item);
  return new Map(builds.map((build) => [build.id, build]));
}

/** The checksum covers every field that affects what a replica computes. */
export function checksumOf(build: Omit<Build, 'checksum'>): string {
  const { id, version, hasFolder, migrations, text } = build;
  return exactHash(`${JSON.stringify([id, version, hasFolder, migrations])}${text}`);
}

/**
 * The build in the file of a node's store; undefined if it is damaged, or is not the build `id`.
 */
export function intactBuildIn(text: string, id: string): Build | undefined {
  try {
    const build = JSON.parse(text) as Build;
    return build.id === id && build.checksum === checksumOf(build) ? build : undefined;
  } catch {
    return undefined;
  }
}

/** The other builds that the migrations of this one need. */
export function pinnedBy({ migrations }: Pick<Build, 'migrations'>): string[] {
  return migrations.flatMap(({ build, before }) => [build ?? [], before ?? []].flat());
}

/** The migrations that are files. */
export function filesOf(
  migrations: readonly { readonly name: string; readonly sql?: string | undefined }[],
): Migration[] {
  return migrations.flatMap(({ name, sql }) => (sql === undefined ? [] : { name, sql }));
}

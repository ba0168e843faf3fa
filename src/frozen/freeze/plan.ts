// Decides what `kommander freeze` does for each service. It bundles the source, and compares it
// with the last build (bundled code with migrations) in the service's folder. If code or migrations
// have changed, it makes and validates a new build. The resulting `Plan` has the folder's new
// contents. Nothing is written here, so that a refusal for one service leaves the folders of all
// services unchanged.
//
// An `Order` is a service with its command-line options. Its `FreezeBaseline` is the state before
// this freeze:
//
// - `stored` is what the folder contains. Its head names the current build; a Git merge leaves
//   several heads, and so several `currentBuilds`. Its `record` lists the numbered versions,
//   the format before builds.
// - `frozen` are the migrations frozen so far, and `migrations` the same with today's SQL files.

import { resolve } from 'node:path';
import { sqlOfFiles } from '../../base/migration-files.ts';
import { storageOf } from '../../services/service/store.ts';
import {
  type Build,
  type BuildMigration,
  checksumOf,
  filesOf,
  type Head,
} from '../builds/format.ts';
import { placeOf } from '../edits.ts';
import { exactHash } from '../hashes.ts';
import type { Origin } from '../origin.ts';
import {
  type FreezeBaseline,
  freezeBaselineOf,
  inheritanceOf,
  type Order,
} from './base-history.ts';
import {
  type Bundle,
  bundleOf,
  earlierCodeHash,
  pathFrom,
  scriptOf,
  withoutLayout,
  withSchemas,
} from './bundling.ts';
import { contentsAfterFreeze } from './carried-builds.ts';
import { checkEnvironment } from './environment.ts';
import type { Esbuild } from './esbuild.ts';
import { type Contents, contentsOf, hasIndex, storedIn } from './folder.ts';
import { checkDefinition, loaded, tryBuild } from './load-check.ts';
import { sourceMigrationOf } from './migration-identity.ts';
import {
  checkBackports,
  checkMerge,
  checkRebuilds,
  type RebuildSearches,
  withCode,
} from './migrations.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';

/** What freezing makes of one service. */
export interface Plan {
  readonly service: Service;
  readonly contents: Contents;
  /** What has changed since the last time, for people; empty if the folder is up to date. */
  readonly changes: readonly string[];
  readonly isNew: boolean;
  /** The migrations that the folder has not had so far. */
  readonly migrations: readonly string[];
  /** The frozen migration that one of them repeats. */
  readonly repeated?: string | undefined;
}

interface Tools {
  readonly esbuild: Esbuild;
  readonly rebuildChecks: RebuildSearches;
  /** The SQL that a folder of builds exports as `schema`. */
  readonly schemaIn: (folder: string) => string;
}

/** @throws INVALID_ARGUMENT */
export async function plansFor(
  tools: Omit<Tools, 'schemaIn'>,
  orders: readonly Order[],
): Promise<Plan[]> {
  const baselines = orders.map(freezeBaselineOf);
  const schemaIn = (folder: string): string => {
    const baseline = baselines.find(({ order }) => order.folder === folder);
    const files = filesOf(baseline?.migrations ?? inheritanceOf(storedIn(folder)));
    if (files.length > 0) return sqlOfFiles(files);
    throw refusal(
      `${shown(folder)} has no schema. If the service was frozen before, restore that folder from your version control; otherwise name a folder of SQL files with --migrations`,
    );
  };
  const plans: Plan[] = [];
  for (const baseline of baselines) plans.push(await planFor({ ...tools, schemaIn }, baseline));
  return plans;
}

async function planFor(tools: Tools, baseline: FreezeBaseline): Promise<Plan> {
  const { esbuild } = tools;
  const { order: service, stored, migrationsFolder } = baseline;
  const bundle = await bundleOf(esbuild, service);
  const code = exactHash(await withoutLayout(esbuild, bundle.text));
  // The fingerprints by which a later freeze recognizes unchanged code.
  const made = { esbuild: esbuild.version, code, inputs: bundle.inputsHash };
  const origin = {
    module: pathFrom(service.folder, service.module),
    migrationsFolder,
    place: placeOf(service.folder),
    sources: bundle.sources,
    tokenHashes: bundle.tokenHashes,
  };
  const changes = changesOf(baseline, bundle);
  if (await isFrozen(esbuild, baseline, made)) {
    const contents = await withUpdatedSourceLines(tools, { start: baseline, bundle, origin });
    if (!hasIndex(service, contents)) changes.push(shown(resolve(service.folder, service.index)));
    return { service, contents, changes, isNew: false, migrations: [] };
  }
  if (bundle.refusal !== undefined) throw bundle.refusal;
  const { build, repeated } = await newBuild(tools, { start: baseline, bundle, made });
  // The serial counts the folder's builds. The first build continues from a hand-written `version`.
  const serial = baseline.isFirst ? (build.version ?? 1) : baseline.serial;
  const earlierBuildIds = [
    ...stored.heads.map(({ current }) => current),
    ...stored.heads.flatMap((each) => each.earlier),
  ];
  // `first` is the build that a cluster is assumed to run if it has recorded none.
  const first = baseline.isFirst ? build.id : stored.heads.find((each) => each.first)?.first;
  const head: Head = { current: build.id, serial, earlier: earlierBuildIds, first, ...origin };
  const contents = contentsAfterFreeze(service, { ...stored, head, build });
  checkBackports(baseline.currentBuilds, build.migrations);
  await tryBuild(baseline, contents);
  checkMerge(tools.rebuildChecks, baseline.currentBuilds, build.migrations);
  const known = new Set(baseline.frozen.map(({ hash, name }) => `${hash} ${name}`));
  const isKnown = ({ hash, name }: BuildMigration): boolean => known.has(`${hash} ${name}`);
  const files = build.migrations.filter(({ sql }) => sql !== undefined);
  const firstNew = files.findIndex((each) => !isKnown(each));
  checkRebuilds(tools.rebuildChecks, filesOf(files), firstNew === -1 ? files.length : firstNew);
  const cause = stored.heads.length > 1 ? 'a merge of two branches' : 'a package that it imports';
  return {
    service,
    contents,
    changes: changes.length > 0 ? changes : [cause],
    isNew: true,
    repeated,
    migrations: build.migrations.flatMap((each) => (isKnown(each) ? [] : each.name)),
  };
}

/** Whether the last frozen build already has the source's present code and migrations. */
async function isFrozen(
  esbuild: Esbuild,
  baseline: FreezeBaseline,
  made: Build['made'],
): Promise<boolean> {
  const { order, stored, currentBuilds, frozen, migrations } = baseline;
  const last = stored.record?.versions.at(-1);
  const frozenHashes =
    currentBuilds[0]?.made ?? (last && { esbuild: last.esbuild, ...last.hashes });
  if (frozenHashes === undefined || stored.heads.length > 1) return false;
  if (order.replaced !== undefined && currentBuilds.length > 0) return false;
  const hashes = (all: readonly BuildMigration[]): string => all.map(({ hash }) => hash).join();
  if (
    hashes(migrations) !==
    hashes(frozen.slice(0, currentBuilds[0] ? undefined : last?.migrationCount))
  )
    return false;
  // Another release of esbuild may make a different text from the same files, so in that case the
  // inputs are compared instead.
  if (
    frozenHashes.code === made.code ||
    (frozenHashes.esbuild !== made.esbuild && frozenHashes.inputs === made.inputs)
  )
    return true;
  // A numbered version was bundled with other options, so its hash is compared with such a bundle.
  return (
    currentBuilds.length === 0 && frozenHashes.code === (await earlierCodeHash(esbuild, order))
  );
}

interface BundledSource {
  readonly start: FreezeBaseline;
  readonly bundle: Bundle;
}

/**
 * For unchanged code: the same folder with updated source line numbers, since edits of comments and
 * layout may have moved the code.
 */
async function withUpdatedSourceLines(
  { esbuild, schemaIn }: Tools,
  { start, bundle, origin }: BundledSource & { readonly origin: Origin },
): Promise<Contents> {
  const { order, stored, currentBuilds } = start;
  const [[head], [current]] = [stored.heads, currentBuilds];
  if (head === undefined || current === undefined) {
    // A folder of numbered versions keeps its format while its code is unchanged.
    const later = { place: undefined, tokenHashes: undefined };
    const record = stored.record && { ...stored.record, ...origin, ...later };
    return contentsOf({ ...stored, record });
  }
  const script = await scriptOf(esbuild, order, bundle);
  // The frozen text is never replaced, because a cluster may run it. So the new line numbers
  // (`places`) are taken only if they describe that very text.
  const isSameText = withSchemas({ ...bundle, text: script.text }, schemaIn) === current.text;
  const build = isSameText ? { ...current, places: script.places } : current;
  return contentsAfterFreeze(order, { ...stored, head: { ...head, ...origin }, build });
}

async function newBuild(
  { esbuild, schemaIn }: Tools,
  { start, bundle, made }: BundledSource & Pick<Build, 'made'>,
): Promise<{ readonly build: Build } & Pick<Plan, 'repeated'>> {
  const { order: service, currentBuilds, migrationsFolder } = start;
  const module = withSchemas(bundle, schemaIn);
  const { definition } = await loaded(service, module);
  await checkEnvironment(service, bundle, module);
  await checkDefinition(start, definition);
  const isInMemory = migrationsFolder === undefined && !storageOf({ initial: definition.initial });
  // The options `migrate` and `migrateTimer` become a new migration, unless they are frozen
  // already.
  const { hash, repeated } = await sourceMigrationOf(esbuild, start, definition);
  const migrations = withCode(
    { ...start, frozen: start.migrations },
    {
      hash,
      isRepeated: repeated !== undefined,
      before: isInMemory ? currentBuilds[0]?.id : undefined,
    },
  );
  const { imports, places, text } = await scriptOf(esbuild, service, bundle);
  const migrationIdentities = migrations.map((each) => [
    each.name,
    each.hash,
    each.build,
    each.before,
    each.replaces,
  ]);
  const parts = {
    id: exactHash(JSON.stringify([made.code, migrationIdentities])),
    version: definition.version,
    hasFolder: migrationsFolder !== undefined,
    migrations,
    imports:
      migrationsFolder === undefined ? imports : [...new Set([...imports, 'kommander/sqlite'])],
    made,
  };
  const whole = { ...parts, places, text: withSchemas({ ...bundle, text }, schemaIn) };
  return { build: { ...parts, checksum: checksumOf(whole), ...whole }, repeated };
}

function changesOf(
  { order, stored, frozen, migrations, migrationsFolder }: FreezeBaseline,
  { sources }: Bundle,
): string[] {
  const frozenSources = stored.heads[0]?.sources ?? stored.record?.sources;
  if (frozenSources === undefined) return [shown(order.module)];
  const paths = new Set([...Object.keys(sources), ...Object.keys(frozenSources)]);
  const edited = [...paths].filter((path) => sources[path] !== frozenSources[path]);
  const added = migrations.filter(({ hash }) => !frozen.some((each) => each.hash === hash));
  const files = [...edited, ...added.map(({ name }) => `${migrationsFolder}/${name}`)];
  return files.map((path) => shown(resolve(order.folder, path)));
}

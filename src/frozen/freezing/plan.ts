// Decides what `kommander freeze` does for each service. Nothing is written here, so that a refusal
// for one service leaves the folders of all services unchanged.

import { resolve } from 'node:path';
import { sqlOfFiles } from '../../base/migration-files.ts';
import type { Parts } from '../chain.ts';
import { exactHash } from '../hashes.ts';
import { type FrozenVersion, joinedSql, recordFormat, type VersionsRecord } from '../record.ts';
import {
  type Bundle,
  bundleOf,
  earlierCodeHash,
  pathFrom,
  withoutLayout,
  withSchemas,
} from './bundling.ts';
import { checkEnvironment } from './environment.ts';
import type { Esbuild } from './esbuild.ts';
import { checkBundles, type FolderChange, hasIndex, recordIn } from './folder.ts';
import { checkRebuilds, migrationsAfter, type RebuildSearches } from './migrations.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';
import { loaded, newestIn, tryVersion } from './trial.ts';

/** A service, and what the command line says of it. */
export interface Order extends Service {
  /** Default: the folder that the service has had so far. */
  readonly migrationsFolder?: string | undefined;
  /** The present source takes the place of this version and of all later ones. */
  readonly replaced?: number | undefined;
}

/** What freezing makes of one service. */
export interface Plan extends FolderChange {
  readonly service: Service;
  /** What has changed since the last time, for people; empty if the folder is up to date. */
  readonly changes: readonly string[];
}

interface Tools extends Pick<Parts, 'sqlite'> {
  readonly esbuild: Esbuild;
  readonly searches: RebuildSearches;
}

/** A service before its code is looked at. */
interface Start {
  readonly order: Order;
  /** Undefined if the service was never frozen. */
  readonly stored: VersionsRecord | undefined;
  /** Without the replaced versions, and with all present migrations. */
  readonly base: VersionsRecord;
}

/** @throws INVALID_ARGUMENT */
export async function plansFor(tools: Tools, orders: readonly Order[]): Promise<Plan[]> {
  const starts = orders.map(startOf);
  const schemaIn = (folder: string): string => {
    const record = starts.find(({ order }) => order.folder === folder)?.base ?? recordIn(folder);
    if (record?.migrationsFolder !== undefined) return sqlOfFiles(record.migrations);
    throw refusal(`${shown(folder)} has no schema; name a folder of SQL files with --migrations`);
  };
  const plans: Plan[] = [];
  for (const start of starts) plans.push(await planFor(tools, start, schemaIn));
  return plans;
}

/** The plan without the versions below `neededVersion`. The newest version always stays. */
export function pruned(plan: Plan, neededVersion: number): Plan {
  const { versions } = plan.record;
  const gone = versions.slice(0, -1).filter(({ number }) => number < neededVersion);
  return {
    ...plan,
    record: { ...plan.record, versions: versions.slice(gone.length) },
    removed: [...gone.map(({ number }) => number), ...plan.removed],
  };
}

function startOf(order: Order): Start {
  const { folder } = order;
  const stored = recordIn(folder);
  if (stored !== undefined) checkBundles(folder, stored);
  const versions = keptVersions(order, stored?.versions ?? []);
  const known = stored?.migrationsFolder;
  const sqlFolder = order.migrationsFolder ?? (known && resolve(folder, known));
  const frozen: VersionsRecord = {
    format: recordFormat,
    module: pathFrom(folder, order.module),
    sources: {},
    migrationsFolder: sqlFolder && pathFrom(folder, sqlFolder),
    migrations: stored?.migrations.slice(0, versions.at(-1)?.migrationCount ?? 0) ?? [],
    versions,
  };
  if (sqlFolder !== undefined && known === undefined && versions.length > 0)
    throw refusal(
      `"${order.name}" was frozen without a folder of migrations, so it cannot be told which of those files its cluster has run. Go on with schema and migrate in its definition`,
    );
  const migrations = sqlFolder === undefined ? [] : migrationsAfter(frozen, sqlFolder);
  return { order, stored, base: { ...frozen, migrations } };
}

function keptVersions(
  { name, replaced }: Order,
  all: readonly FrozenVersion[],
): readonly FrozenVersion[] {
  if (replaced === undefined) return all;
  const at = all.findIndex(({ number }) => number === replaced);
  if (at < 0) throw refusal(`"${name}" has no frozen version ${replaced} to replace`);
  if (at === 0 && all[0]?.id !== undefined)
    throw refusal(`version ${replaced} of "${name}" cannot be replaced: the one before it is gone`);
  return all.slice(0, at);
}

async function planFor(
  { esbuild, sqlite, searches }: Tools,
  start: Start,
  schemaIn: (folder: string) => string,
): Promise<Plan> {
  const { order: service, stored, base } = start;
  const bundle = await bundleOf(esbuild, service);
  const record = { ...base, sources: bundle.sources };
  const compact = { ...bundle, text: await withoutLayout(esbuild, bundle.text) };
  const code = exactHash(compact.text);
  const last = base.versions.at(-1);
  const changes = changesOf(start, bundle);
  const numbersAbove = (kept: number): number[] =>
    stored?.versions.map(({ number }) => number).filter((number) => number > kept) ?? [];
  // Another release of esbuild may make a different text from the same files, so in that case the
  // inputs are compared instead.
  const isSame =
    last?.hashes.code === code ||
    (last?.esbuild !== esbuild.version && last?.hashes.inputs === bundle.inputsHash) ||
    (last !== undefined && last.hashes.code === (await earlierCodeHash(esbuild, service)));
  if (isSame && last?.migrationCount === base.migrations.length) {
    if (!hasIndex(service, record)) changes.push(shown(resolve(service.folder, service.index)));
    return { service, record, changes, removed: numbersAbove(last.number) };
  }
  if (bundle.refusal !== undefined) throw bundle.refusal;
  const text = withSchemas(bundle, schemaIn);
  const next = await loaded(service, text);
  await checkEnvironment(service, bundle, text);
  const { migrate, version: firstNumber = 1 } = next.definition;
  const commands =
    typeof migrate === 'function' ? await hashWithoutMigrate(service, compact, schemaIn) : code;
  const hashes = { file: exactHash(text), code, commands, inputs: bundle.inputsHash };
  const number = last === undefined ? firstNumber : last.number + 1;
  const version: FrozenVersion = {
    number,
    id: idFor(start, { number, hashes }),
    migrationCount: base.migrations.length,
    esbuild: esbuild.version,
    hashes,
  };
  const grown = { ...record, versions: [...base.versions, version] };
  tryVersion(service, { record: grown, sqlite }, { next, last: await newestIn(service, base) });
  checkRebuilds(searches, base.migrations, last?.migrationCount ?? 0);
  return {
    service,
    record: grown,
    bundle: text,
    changes: changes.length > 0 ? changes : ['a package that it imports'],
    removed: numbersAbove(number),
  };
}

/** A function's text is that of its module, so the text that is hashed must itself be loaded. */
async function hashWithoutMigrate(
  service: Service,
  bundle: Bundle,
  schemaIn: (folder: string) => string,
): Promise<string> {
  const { migrate } = (await loaded(service, withSchemas(bundle, schemaIn))).definition;
  return exactHash(bundle.text.replace(String(migrate), ''));
}

/**
 * The id of a new version. If it replaces a version only to correct `migrate`, it keeps the
 * replaced version's id, because some partitions may have switched before the migration failed in
 * another.
 */
function idFor(
  { stored, base }: Start,
  { number, hashes }: Pick<FrozenVersion, 'number' | 'hashes'>,
): string | undefined {
  const last = base.versions.at(-1);
  if (last === undefined) return undefined;
  const replaced = stored?.versions.find((each) => each.number === number);
  if (replaced?.hashes.commands === hashes.commands) return replaced.id;
  const sql = joinedSql(base.migrations);
  return exactHash(JSON.stringify([last.id ?? last.hashes.code, hashes.code, sql]));
}

function changesOf({ order, stored, base }: Start, { sources }: Bundle): string[] {
  if (stored === undefined) return [shown(order.module)];
  const paths = new Set([...Object.keys(sources), ...Object.keys(stored.sources)]);
  const edited = [...paths].filter((path) => sources[path] !== stored.sources[path]);
  const added = base.migrations.slice(base.versions.at(-1)?.migrationCount ?? 0);
  const files = [...edited, ...added.map(({ name }) => `${base.migrationsFolder}/${name}`)];
  return files.map((path) => shown(resolve(order.folder, path)));
}

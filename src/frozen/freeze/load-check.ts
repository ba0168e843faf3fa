// Validates a new build (a service's bundled code with its migrations) for `kommander freeze`, so
// that code which a node would refuse is never frozen. `loaded` runs the bundle, `checkDefinition`
// checks the definition that it exports, and `tryBuild` opens the build as a node would during a
// deployment. The last functions tell whether two definitions have the same `migrate`, so that a
// migration that stays in the source does not run twice.
//
// A `FreezeBaseline` is the state before this freeze: `order` is the service with its command-line
// options, `stored` the contents of its folder, and `currentBuilds` the last frozen build
// (several after a Git merge). `isFirst` says that the new build is the service's first. The
// folder's `record` lists the numbered versions, the format before builds.

import { mkdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { must } from '../../base/assert.ts';
import { messageOf } from '../../base/thrown.ts';
import { removePathSync } from '../../ports/file-system.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { storageOf } from '../../services/service/store.ts';
import { counterpartsOf } from '../builds/counterparts.ts';
import type { Build } from '../builds/format.ts';
import type { Image } from '../builds/library.ts';
import { knownOf, plainVersion } from '../builds/next-version.ts';
import { imageOf } from '../builds/open-versions.ts';
import { BuildVersions, historyWith } from '../builds/versions.ts';
import { type Bundled, keepsTimers } from '../chain.ts';
import { bundleName, type VersionsRecord } from '../earlier/record.ts';
import { exactHash } from '../hashes.ts';
import type { FreezeBaseline } from './base-history.ts';
import type { Contents } from './folder.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';

/** The exports of a bundle. `others` is added only for the check in `environment.ts`. */
interface Exports {
  readonly service?: Partial<Bundled>;
  readonly others?: readonly Partial<Bundled>[];
}

/**
 * Imports the text from a temporary file in the project, where its imports of Kommander resolve.
 *
 * @throws INVALID_ARGUMENT
 */
export async function loadedModule(service: Service, text: string): Promise<Exports> {
  const path = join(service.folder, `.trial-${process.pid}.mjs`);
  const created = mkdirSync(service.folder, { recursive: true });
  try {
    writeFileSync(path, text);
    return await moduleIn(path, exactHash(text));
  } catch (cause) {
    const problem = `its bundle fails to load: ${messageOf(cause)}`;
    throw refusal(`"${service.name}" cannot be frozen: ${problem}`, cause);
  } finally {
    removePathSync(created ?? path, { recursive: true });
  }
}

/** The service that the text exports. @throws INVALID_ARGUMENT */
export async function loaded(service: Service, text: string): Promise<Bundled> {
  const exported: unknown = (await loadedModule(service, text)).service;
  // If the definition lacks `...versions`, `defineMachine` returns a function instead.
  if (typeof exported === 'object' && exported !== null && 'definition' in exported)
    return exported as Bundled;
  throw refusal(
    `the export "${service.name}" of ${shown(service.module)} must be defineMachine({ ...versions, … })`,
  );
}

/** @param hash makes the URL new, or Node.js would return what it has cached for this path */
async function moduleIn(path: string, hash: string): Promise<Exports> {
  return (await import(`${pathToFileURL(path).href}?${hash}`)) as Exports;
}

/** The numbered versions, as `index.js` would import them. */
async function bundlesOf(
  { folder }: Service,
  versions: VersionsRecord['versions'],
): Promise<Record<number, Bundled>> {
  const bundles: Record<number, Bundled> = {};
  for (const { number, hashes } of versions)
    bundles[number] = (await moduleIn(join(folder, bundleName(number)), hashes.file))
      .service as Bundled;
  return bundles;
}

/**
 * Checks the definition as the source has it: it must be complete and, unless this is the first
 * build, have no fields left over from an earlier version. @throws INVALID_ARGUMENT
 */
export async function checkDefinition(
  baseline: FreezeBaseline,
  next: Partial<AnyDefinition>,
): Promise<void> {
  const { order, stored, isFirst, migrationsFolder } = baseline;
  const versions = stored.record?.versions.slice(-1) ?? [];
  const [last] = Object.values(await bundlesOf(order, versions));
  const problem =
    problemOf(next, migrationsFolder !== undefined) ??
    (isFirst ? undefined : leftoverOf(next, last?.definition ?? {}, versions[0]?.number ?? 0));
  if (problem !== undefined) throw refusal(`the definition of "${order.name}" ${problem}`);
}

/**
 * Simulates the deployment: opens the new build on a node whose cluster runs the folder's previous
 * build.
 * @throws INVALID_ARGUMENT
 */
export async function tryBuild(
  baseline: FreezeBaseline,
  { head, builds, record }: Contents,
): Promise<void> {
  const { order, currentBuilds, isFirst } = baseline;
  const versions = currentBuilds.length === 0 ? (record?.versions.slice(-1) ?? []) : [];
  const bundles = await bundlesOf(order, versions);
  const numbered = record && { record: { ...record, versions }, bundles };
  const folder = { builds: [...baseline.stored.builds.values(), ...builds.values()], numbered };
  const { current } = must(head, 'a folder with a new build has a head');
  // `first` is the build that a cluster is assumed to run if it has recorded none.
  const first = isFirst ? current : undefined;
  try {
    const image = imageOf(folder, { current, first }, createRequire(order.module));
    // With `--replace`, the build is not meant for a cluster that has run the old migration.
    if (order.replaced === undefined) for (const each of currentBuilds) checkFollows(image, each);
    else if (!isFirst) checkNotSquashed(baseline, image);
    // Also open the build without any history from a cluster. If it follows numbered versions,
    // `between` throws unless a state can migrate from the last of them.
    const withoutHistory = new BuildVersions(image);
    if (image.numberedVersions !== undefined)
      withoutHistory.between(withoutHistory.lastNumber - 1, withoutHistory.lastNumber);
  } catch (cause) {
    throw refusal(`"${order.name}" cannot be frozen: ${messageOf(cause)}`, cause);
  }
}

/** Tells the new build that the cluster runs an earlier one. @throws why it cannot follow that */
function checkFollows(image: Image, earlier: Build): void {
  const opened = new BuildVersions(image, undefined, { runsSource: false, store: new Map() });
  const migrations = earlier.migrations.map(knownOf);
  const history = historyWith({ after: 0, version: plainVersion(earlier, 1), migrations });
  opened.hear({ space: 0, history });
  opened.check();
}

/**
 * Other files may never have been deployed, but every cluster has run the first. So if that one is
 * replaced, and files are gone, the build must be able to follow the builds that had them.
 */
function checkNotSquashed({ frozen, isReplaced, stored }: FreezeBaseline, image: Image): void {
  const first = frozen.find(({ sql }) => sql !== undefined);
  const { migrations } = image.deployedBuild.build;
  if (first === undefined || !isReplaced(first)) return;
  try {
    for (const earlier of stored.builds.values()) {
      const files = earlier.migrations.filter(({ sql }) => sql !== undefined);
      if (files.length > 1 && counterpartsOf(files, migrations).size < files.length)
        checkFollows(image, earlier);
    }
  } catch (cause) {
    throw new Error(
      'migrations cannot be squashed, because no node of an existing cluster would start. Put the files back. Only if no cluster has run the service, delete its folder of builds, and freeze with --migrations',
      { cause },
    );
  }
}

/**
 * A hash that identifies the options `migrate` and `migrateTimer`; undefined without a migration.
 */
export function migrationHashOf(definition: Partial<AnyDefinition>): string | undefined {
  const steps = migrationStepsOf(definition);
  return steps.some(Boolean) ? exactHash(JSON.stringify(steps.map(comparableTextOf))) : undefined;
}

export function migrationStepsOf(
  definition: Partial<AnyDefinition>,
): AnyDefinition['migrate' | 'migrateTimer'][] {
  return [definition.migrate, keepsTimers(definition) ? undefined : definition.migrateTimer];
}

function problemOf(next: Partial<AnyDefinition>, hasSql: boolean): string | undefined {
  const { initial, commands } = next;
  if (commands === undefined) return 'needs commands';
  if (initial === undefined && !hasSql)
    return 'has no initial; give it one, or name a folder of SQL files with --migrations';
  if (initial !== undefined && hasSql && storageOf({ initial }) === undefined)
    return 'has a folder of SQL migrations, but its initial is not in SQLite; leave initial out';
  return undefined;
}

/** Names a field that was meant only for a numbered version, and is still in the source. */
function leftoverOf(
  next: Partial<AnyDefinition>,
  last: Partial<AnyDefinition>,
  lastNumber: number,
): string | undefined {
  const versionFields = (['version', 'previous'] as const).filter(
    (name) => next[name] !== undefined,
  );
  if (versionFields.length > 0)
    return `has ${versionFields.join(' and ')}, which ...versions gives it now; delete that`;
  const repeated = (['migrate', 'migrateTimer'] as const).find(
    (name) =>
      next[name] !== undefined && comparableTextOf(next[name]) === comparableTextOf(last[name]),
  );
  if (repeated === undefined || (repeated === 'migrateTimer' && keepsTimers(next)))
    return undefined;
  return `still has the ${repeated} of version ${lastNumber}, which would run a second time; delete it`;
}

/**
 * The text of a migration for comparing it: without white space, and without the numbers that
 * esbuild appends to colliding names, which change with other imports.
 */
function comparableTextOf(step: unknown): string {
  return typeof step === 'function'
    ? withoutNaming(String(step)).replace(/(?<=[\s(,[{!][a-z_$]+)\d+\b|\s/gi, '')
    : String(step);
}

/** Strips the `__name(…)` calls of esbuild's `keepNames`, which numbered versions lack. */
export function withoutNaming(source: string): string {
  const statement =
    /static \{\s*__name\d*\(this, "[^"]*"\);\s*\}|^ *__name\d*\([\w$]+, "[^"]*"\);$/gm;
  const piece =
    /(\/\* @__PURE__ \*\/ __name\d*\()|(?:, "[^"\\\n]*")?\)|\(|\\.|(["'`])(?:\\.|(?!\2)[^\\])*\2/gs;
  /** For each open parenthesis, whether it is that of such a call. */
  const open: boolean[] = [];
  return source.replace(statement, '').replace(piece, (found, naming?: string) => {
    if (naming !== undefined || found === '(') open.push(naming !== undefined);
    const isEnd = /^[,)]/.test(found) && open.pop() === true;
    return naming !== undefined || isEnd ? '' : found;
  });
}

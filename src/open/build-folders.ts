// Refuses to begin storing data in a folder that the next build empties. A relative path easily
// ends up there: the standalone server of Next.js changes its working directory to
// `.next/standalone`. Data that is there already still opens, with a warning, because a refusal
// would stop a running service and save nothing.

import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs';
import { basename, dirname, join, resolve, sep } from 'node:path';
import { invalidOption } from '../base/errors.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import { guardedObserver } from '../ports/observer.ts';
import { blueprintOf } from '../ports/portable.ts';
import { dataNamesIn } from '../wal/directory/ignored-names.ts';
import { stateFolderName } from '../wal/directory/store-directory.ts';

/** The output of Next.js, SvelteKit, Nuxt and Nitro. */
const frameworkFolders: readonly string[] = ['.next', '.svelte-kit', '.nuxt', '.output'];
/** These names mean the output of a build only in the root of a package. */
const usualFolders: readonly string[] = ['dist', 'build'];

/** A directory in which a node stores data. */
interface Place {
  readonly option: string;
  readonly path: string;
  /** The names in it that show a node's data. A log store itself refuses all but its own. */
  readonly dataName: RegExp;
  /** For states: their log. If that exists, the node has run before, and must go on starting. */
  readonly log?: Place | undefined;
}

/**
 * The node has not checked the options yet. Nothing is created here, or a second start would pass.
 *
 * @param data the option `data`, which the others may come from
 * @throws INVALID_OPTION
 */
export async function checkBuildFolders(options: NodeOptions, data: unknown): Promise<void> {
  for (const place of placesOf(options, data)) {
    const { option, path, log } = place;
    const folder = buildFolderOf(path);
    if (folder === undefined) continue;
    if (!(await hasData(place)) && !(log !== undefined && (await hasData(log))))
      throw invalidOption(
        option,
        `leads to ${path}, which the next build deletes with ${folder}. Give an absolute path outside of that folder, or mount a volume there`,
      );
    if (typeof options.logger !== 'function') continue;
    const advice = `The next build may delete ${folder}, and this data with it. Stop the node, move the data out, and give an absolute path.`;
    const fields = { path, advice };
    guardedObserver(options.logger)({ level: 'warn', name: 'data-in-build-folder', fields });
  }
}

async function hasData({ path, dataName }: Place): Promise<boolean> {
  const names = await dataNamesIn(path).catch(() => []);
  return names.some((name) => dataName.test(name));
}

function placesOf({ wal, stateDirectory, backup }: NodeOptions, data: unknown): Place[] {
  const { path: walPath } = Object(blueprintOf(wal)?.options) as { readonly path?: unknown };
  const [home, log, state, backups] = [data, walPath, stateDirectory, backup?.to].map((path) =>
    typeof path === 'string' && path !== '' && !path.includes('://') ? resolve(path) : undefined,
  );
  const places: Place[] = [];
  if (log !== undefined)
    places.push({ option: log === home ? 'data' : 'wal', path: log, dataName: /./ });
  // The folder beside a log shares its fate, and need not exist while all states are in memory.
  if (state !== undefined && dirname(state) !== log) {
    const option = home && state === join(home, stateFolderName) ? 'data' : 'stateDirectory';
    places.push({ option, path: state, dataName: /^(?:partition-|builds$)/, log: places[0] });
  }
  if (backups !== undefined)
    places.push({ option: 'backup', path: backups, dataName: /^(?:records|merged|states)$/ });
  return places;
}

/** The build folder that has the files of `path`. Links and volumes may lead in or out. */
function buildFolderOf(path: string): string | undefined {
  try {
    const real = realPathOf(path);
    const folders = [path, real].flatMap((each) => buildFolderAround(each) ?? []).map(realPathOf);
    return folders.find((folder) => isWithin(real, folder) && !hasVolumeBetween(folder, real));
  } catch {
    // A path that this process may not examine is reported by whatever opens it.
    return undefined;
  }
}

function buildFolderAround(path: string): string | undefined {
  for (let folder = path; folder !== dirname(folder); folder = dirname(folder)) {
    const name = basename(folder);
    const hasBeside = (file: string): boolean => existsSync(join(dirname(folder), file));
    if (frameworkFolders.includes(name)) return folder;
    if (usualFolders.includes(name) && hasBeside('package.json')) return folder;
    // Next.js with a `distDir` of another name.
    if (name === 'standalone' && hasBeside('BUILD_ID')) return dirname(folder);
  }
  return undefined;
}

/** The end of the path need not exist. */
function realPathOf(path: string): string {
  if (existsSync(path) || path === dirname(path)) return realpathSync(path);
  return join(realPathOf(dirname(path)), basename(path));
}

function isWithin(path: string, folder: string): boolean {
  return (path + sep).startsWith(folder + sep);
}

/** Whether a volume is mounted below `folder`, at or above `path`. */
function hasVolumeBetween(folder: string, path: string): boolean {
  const mountPoints = listedMountPoints();
  for (let each = path; each !== folder; each = dirname(each)) {
    if (!existsSync(each)) continue;
    if (mountPoints.has(each) || statSync(each).dev !== statSync(folder).dev) return true;
  }
  return false;
}

/** Only this list of Linux shows a bind mount from the same device. */
function listedMountPoints(): Set<string> {
  const unescaped = (field = ''): string =>
    field.replace(/\\([0-7]{3})/g, (_, code: string) => String.fromCodePoint(Number(`0o${code}`)));
  try {
    const lines = readFileSync('/proc/self/mountinfo', 'utf8').split('\n');
    return new Set(lines.map((line) => unescaped(line.split(' ')[4])));
  } catch {
    return new Set();
  }
}

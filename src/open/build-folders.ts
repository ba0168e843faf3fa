// Warns of data in a folder that the next build empties. A relative path easily ends up there: the
// standalone server of Next.js changes its working directory to `.next/standalone`.

import { existsSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import type { NodeOptions } from '../node/shared/api/options.ts';
import { guardedObserver } from '../ports/observer.ts';
import { blueprintOf } from '../ports/portable.ts';

/** The output of Next.js, SvelteKit, Nuxt and Nitro. */
const frameworkFolders: readonly string[] = ['.next', '.svelte-kit', '.nuxt', '.output'];
/** These names mean the output of a build only in the root of a package. */
const usualFolders: readonly string[] = ['dist', 'build'];

/** The node has not checked the options yet. */
export function warnOfBuildFolders({ wal, stateDirectory, backup, logger }: NodeOptions): void {
  const { path: walPath } = Object(blueprintOf(wal)?.options) as { readonly path?: unknown };
  const paths = [walPath, stateDirectory, backup?.to].filter(isLocalPath);
  for (const path of paths.map((each) => resolve(each))) {
    const folder = buildFolderAround(path);
    if (folder === undefined || typeof logger !== 'function') continue;
    const advice = `The next build may delete ${folder}, and this data with it. Stop the node, move the data out, and give an absolute path.`;
    const fields = { path, advice };
    guardedObserver(logger)({ level: 'warn', name: 'data-in-build-folder', fields });
    return;
  }
}

function isLocalPath(path: unknown): path is string {
  return typeof path === 'string' && !path.includes('://');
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

// The releases, taken from the history of the repository.
// Node.js runs the sources of each with the packages that it names.

import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../../src/base/assert.ts';
import { linkPackages, releaseParts, unpackCommit } from '../../support/release-files.ts';

/** The generation of each release, by its commit. */
export const releases: ReadonlyMap<string, number> = new Map([
  ['98b10a7', 1], // 0.1.0
  ['e37f017', 5], // 0.2.0
  ['e6bd94c', 6], // 0.3.0
  ['7c0c24c', 7], // 0.4.0
  ['9068625', 8], // 0.5.0
  ['df12ee8', 9], // 0.6.0
  ['1145c4d', 10], // 0.7.0
  ['12e7dc8', 11], // 0.8.0
  ['ead77db', 12], // 0.9.0
  ['91011f5', 13], // 0.10.0
  ['f83039b', 13], // 0.11.0
  ['ea72d37', 14], // 0.12.0
  ['71826d5', 15], // 0.13.0
]);

/** The commit of the release whose nodes work beside the present ones. */
export const lastRelease: string = must([...releases.keys()].at(-1), 'there is a release');

const root = join(import.meta.dirname, '../../..');
/** The module that loads most of a server: since release 0.3.0, and before it. */
const servePaths = ['src/server/serve/serve.ts', 'src/server/serve.ts'];

/**
 * Copies a release, or without `commit` the present files, into `parent`.
 * @returns the script of its command line
 */
export function checkOut(parent: string, commit?: string): string {
  const directory = join(parent, commit ?? 'present');
  mkdirSync(directory);
  if (commit === undefined) {
    for (const part of releaseParts)
      cpSync(join(root, part), join(directory, part), { recursive: true });
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'));
  } else {
    unpackCommit(commit, directory);
    linkPackages(commit, directory);
  }
  // Fills the cache of compiled modules once, for all nodes.
  const serve = servePaths.map((path) => join(directory, path)).find(existsSync);
  execFileSync(process.execPath, [must(serve, 'every release has a server')]);
  return join(directory, 'src/server/main.ts');
}

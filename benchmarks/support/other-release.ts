// Builds another release of the library under this benchmark's own program of the nodes, so that
// only the library differs.

import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { must } from '../../src/base/assert.ts';
import { dependenciesIn, unpackCommit } from '../../test/support/release-files.ts';
import { compile, compiledEntry } from './cluster-processes.ts';

const root = join(import.meta.dirname, '../..');

/**
 * @param release a commit, or a file made by `npm pack`
 * @returns the program of the nodes
 */
export function entryOfRelease(release: string, directory: string): string {
  const entry = compiledEntry(directory);
  rmSync(resolve(directory, 'src'), { recursive: true });
  libraryOfRelease(release, directory);
  return entry;
}

/**
 * Like `libraryOfRelease`, but a commit installs its own packages and runs its own build, which
 * takes minutes. That joins the modules, so they load as quickly as for users.
 */
export function packageOfRelease(release: string, directory: string): string {
  if (existsSync(release)) return libraryOfRelease(release, directory);
  const cwd = resolve(directory, 'checkout');
  mkdirSync(cwd, { recursive: true });
  unpackCommit(release, cwd, ['.']);
  console.error(`building the package of ${release}`);
  execFileSync('npm', ['pack', '--loglevel=error'], {
    cwd,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  const packed = readdirSync(cwd).find((name) => name.endsWith('.tgz'));
  return libraryOfRelease(join(cwd, must(packed, 'npm pack makes a file')), directory);
}

/** @returns the folder with what its package has in `dist` */
export function libraryOfRelease(release: string, directory: string): string {
  const [library, unpacked] = [resolve(directory, 'src'), resolve(directory, 'unpacked')];
  mkdirSync(unpacked, { recursive: true });
  if (existsSync(release)) {
    execFileSync('tar', ['xf', release, '-C', unpacked, '--strip-components=1']);
    renameSync(join(unpacked, 'dist'), library);
  } else {
    unpackCommit(release, unpacked);
    const from = join(unpacked, 'src');
    const names = readdirSync(from, { recursive: true, encoding: 'utf8' });
    const files = names
      .filter((name) => /(?<!\.test)\.ts$/.test(name))
      .map((name) => join(from, name));
    compile(files, { from, to: library });
  }
  const installed = dependenciesIn(root);
  for (const [name, version] of Object.entries(dependenciesIn(unpacked))) {
    if (installed[name] !== version)
      console.error(
        `${release} wants ${name} ${version}, but runs with ${installed[name] ?? 'none'}`,
      );
  }
  return library;
}

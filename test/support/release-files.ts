// The files of another release, for the tests of upgrades and for benchmarks.

import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { join } from 'node:path';

const root = join(import.meta.dirname, '../..');

/** What a release needs to run from its sources. */
export const releaseParts: readonly string[] = ['src', 'package.json'];

/** Writes those parts of a commit into `directory`, an absolute path that exists. */
export function unpackCommit(
  commit: string,
  directory: string,
  parts: readonly string[] = releaseParts,
): void {
  const archive = `${directory}.tar`;
  execFileSync('git', ['archive', '--output', archive, commit, ...parts], { cwd: root });
  execFileSync('tar', ['xf', archive, '-C', directory]);
  rmSync(archive);
}

/**
 * Gives an unpacked release the packages that it names. They are the project's as long as it names
 * the same versions, which saves a download.
 */
export function linkPackages(commit: string, directory: string): void {
  const installed = dependenciesIn(root);
  const wanted = Object.entries(dependenciesIn(directory));
  const isSame = wanted.every(([name, version]) => installed[name] === version);
  const home = isSame ? root : installPackages(commit);
  symlinkSync(join(home, 'node_modules'), join(directory, 'node_modules'));
}

/** Installs what the lock file of a commit names, once. It stays in `.kommander/`. */
function installPackages(commit: string): string {
  const parent = join(root, '.kommander/releases');
  const home = join(parent, commit);
  if (existsSync(home)) return home;
  mkdirSync(parent, { recursive: true });
  const draft = mkdtempSync(`${home}-`);
  try {
    unpackCommit(commit, draft, ['package.json', 'package-lock.json', '.npmrc']);
    const options = ['--omit=dev', '--ignore-scripts', '--no-audit', '--no-fund'];
    execFileSync('npm', ['ci', ...options], { cwd: draft, stdio: ['ignore', 'ignore', 'inherit'] });
    renameSync(draft, home);
  } catch (error) {
    // Another test may have installed them meanwhile.
    if (!existsSync(home)) throw error;
  } finally {
    rmSync(draft, { recursive: true, force: true });
  }
  return home;
}

/** The lowest version of each. */
export function dependenciesIn(directory: string): Record<string, string> {
  const text = readFileSync(join(directory, 'package.json'), 'utf8');
  const lists = JSON.parse(text) as Record<string, Record<string, string>>;
  const ranges = Object.entries({ ...lists.dependencies, ...lists.optionalDependencies });
  return Object.fromEntries(ranges.map(([name, range]) => [name, range.replace('^', '')]));
}

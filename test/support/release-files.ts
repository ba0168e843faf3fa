// The files of another release, for the tests of upgrades and for benchmarks.

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

/** What a release needs to run from its sources. */
export const releaseParts: readonly string[] = ['src', 'package.json'];

/** Writes those parts of a commit into `directory`, an absolute path that exists. */
export function unpackCommit(commit: string, directory: string): void {
  const archive = `${directory}.tar`;
  const cwd = join(import.meta.dirname, '../..');
  execFileSync('git', ['archive', '--output', archive, commit, ...releaseParts], { cwd });
  execFileSync('tar', ['xf', archive, '-C', directory]);
}

export function dependenciesIn(directory: string): Record<string, string> {
  const text = readFileSync(join(directory, 'package.json'), 'utf8');
  const lists = JSON.parse(text) as Record<string, Record<string, string>>;
  return { ...lists.dependencies, ...lists.optionalDependencies };
}

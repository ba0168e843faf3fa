// Searches the Git history for a build that has been dropped from a service's `builds.json`.

import { execFileSync } from 'node:child_process';
import { type Build, buildsIn } from '../builds/format.ts';
import { buildsName, parseBuilds } from './builds-file.ts';

/** Each commit that adds or removes the build is looked at, up to this many. */
const commitsMax = 64;

/** Undefined if Git or the repository is missing, or no commit has the build. */
export function committedBuild(folder: string, id: string): Build | undefined {
  const git = (...gitArguments: string[]): string => {
    try {
      const stdio = ['ignore', 'pipe', 'ignore'] as const;
      return execFileSync('git', gitArguments, {
        cwd: folder,
        encoding: 'utf8',
        maxBuffer: 2 ** 29,
        stdio: [...stdio],
      });
    } catch {
      return '';
    }
  };
  const search = [`-S"id":"${id}"`, '--all', '--full-history', `--max-count=${commitsMax}`];
  for (const commit of git('log', '--format=%H', ...search, '--', buildsName).split('\n')) {
    const file = commit === '' ? undefined : parseBuilds(git('show', `${commit}:./${buildsName}`));
    const build = file && buildsIn(file).get(id);
    if (build !== undefined) return build;
  }
  return undefined;
}

// Runs the files of the guides that need packages which this project does not install: a bundle
// of esbuild, and the test with Vitest and with Jest.

import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { filesOf } from './pages.ts';
import { toolVersions } from './toolchains.ts';

export const guidePackages: readonly string[] = [
  ...['zod@4.7.4', `esbuild@${toolVersions.esbuild}`],
  ...['vitest@5.1.2', 'vite@8.4.6'],
  ...['jest@30.5.2', '@swc/jest@0.2.39', '@swc/core@1.16.32'],
];

/**
 * @param project has the package and `guidePackages`
 * @returns for each tool, what went wrong; undefined if nothing did
 */
export function guideProblems(project: string): [tool: string, problem: string | undefined][] {
  const cwd = path.join(project, 'guides');
  const files = new Map([
    ...filesOf('docs/start/first-service.md'),
    ...filesOf('docs/build/testing.md'),
  ]);
  const forJest = files.get('wallet.test.ts')?.replace("'vitest'", "'@jest/globals'");
  mkdirSync(cwd);
  for (const [name, text] of files.set('jest.test.ts', forJest ?? ''))
    writeFileSync(path.join(cwd, name), text);
  const bin = path.join(project, 'node_modules/.bin');
  const env = { ...process.env, PATH: `${bin}${path.delimiter}${process.env.PATH}` };
  const commands = {
    esbuild:
      'esbuild try.ts --bundle --platform=node --format=esm --outfile=dist/try.mjs && node dist/try.mjs',
    Vitest: 'vitest run --root . wallet.test.ts',
    Jest: 'NODE_OPTIONS=--experimental-vm-modules jest --config jest.config.json jest.test.ts',
  };
  return Object.entries(commands).map(([tool, command]) => {
    const options = { cwd, env, shell: true, encoding: 'utf8', timeout: 120_000 } as const;
    const { status, stdout, stderr } = spawnSync(command, options);
    return [tool, status === 0 ? undefined : stdout + stderr];
  });
}

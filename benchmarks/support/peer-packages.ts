// The npm packages of other products. They are downloaded for a run, and are no dependencies.

import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { UsageError } from './arguments.ts';

/** The directory with `packages`, which are installed when they are missing. */
export function installedPeers(packages: readonly string[]): string {
  const name = packages.join('+').replaceAll('/', '-');
  const place = join(import.meta.dirname, '../../.kommander', name);
  if (existsSync(join(place, 'node_modules/.package-lock.json'))) return place;
  mkdirSync(place, { recursive: true });
  writeFileSync(join(place, 'package.json'), '{ "private": true }');
  const flags = ['--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error'];
  const { status } = spawnSync('npm', ['install', ...flags, ...packages], {
    cwd: place,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  if (status === 0) return place;
  throw new UsageError(`${packages[0]} could not be installed: leave its side out of --sides`);
}

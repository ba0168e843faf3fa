// Other versions of Node.js and the toolchains that tests run with. They are packages, installed
// when they are first needed, and stay in `.kommander/`.

import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { root } from '../test/support/pages.ts';

/** Options with which npm prints only errors. */
export const quiet = ['--no-audit', '--no-fund', '--loglevel=error'];

/** The command of a package of the same name. @param peers as `name@version` */
export function installedCommand(name: string, version: string, ...peers: string[]): string {
  const place = path.join(root, '.kommander', name, version);
  const command = path.join(place, 'node_modules/.bin', name);
  if (existsSync(command)) return command;
  mkdirSync(place, { recursive: true });
  // A script of the package puts the program for this machine in its place.
  const manifest = { private: true, allowScripts: { [name]: true } };
  writeFileSync(path.join(place, 'package.json'), JSON.stringify(manifest));
  const parameters = [
    'install',
    '--ignore-scripts=false',
    ...quiet,
    `${name}@${version}`,
    ...peers,
  ];
  execFileSync('npm', parameters, { cwd: place, stdio: ['ignore', 'ignore', 'inherit'] });
  return command;
}

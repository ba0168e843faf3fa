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
  // A script of the package puts the program for this machine in its place.
  return installedFile(`.bin/${name}`, { name, version }, ['--ignore-scripts=false', ...peers]);
}

/** The program of a Node.js for another system, which npm installs only by force. */
export function foreignNode(system: 'win-x64' | 'linux-arm64', version: string): string {
  const name = `node-${system}`;
  const file = `${name}/bin/${system === 'win-x64' ? 'node.exe' : 'node'}`;
  return installedFile(file, { name, version }, ['--force', '--ignore-scripts', '--no-bin-links']);
}

/** @param file from `node_modules` */
function installedFile(
  file: string,
  { name, version }: { readonly name: string; readonly version: string },
  more: readonly string[],
): string {
  const place = path.join(root, '.kommander', name, version);
  const installed = path.join(place, 'node_modules', file);
  if (existsSync(installed)) return installed;
  mkdirSync(place, { recursive: true });
  const manifest = { private: true, allowScripts: { [name]: true } };
  writeFileSync(path.join(place, 'package.json'), JSON.stringify(manifest));
  const parameters = ['install', ...quiet, `${name}@${version}`, ...more];
  execFileSync('npm', parameters, { cwd: place, stdio: ['ignore', 'ignore', 'inherit'] });
  return installed;
}

// Which test files run in one process. Each process loads the sources that it tests, which takes
// longer than most test files do: those of one folder load about the same, and share it. Plain
// JavaScript for Node 20, like all that `npm test` needs first.

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { root } from './bootstrap.mjs';

/**
 * Folders whose test files leave nothing behind in their process. The others start processes, or
 * measure their own.
 */
const sharingFolders = ['src', 'test/cli', 'test/node', 'test/paper'];
/** A shared process may end its run while such a file still waits, and then lose its tests. */
const topLevelAwait = /^(?:await |const [^=\n]+= await )/m;
/** More would leave a processor without work at the end of a run. */
const filesPerProcess = 10;

/**
 * All test files, from the project's root: those that have a process for themselves, and one file
 * for each process that others share, which imports them.
 *
 * @returns {readonly string[]}
 */
export function testProcesses() {
  const files = ['src', 'test'].flatMap((folder) =>
    readdirSync(path.join(root, folder), { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('.test.ts'))
      .map((name) => path.posix.join(folder, ...name.split(path.sep))),
  );
  files.sort();
  const isSharing = (/** @type {string} */ file) =>
    sharingFolders.some((folder) => file.startsWith(`${folder}/`)) &&
    !topLevelAwait.test(readFileSync(path.join(root, file), 'utf8'));
  return [...sharedProcesses(files.filter(isSharing)), ...files.filter((file) => !isSharing(file))];
}

/** @param {readonly string[]} files */
function sharedProcesses(files) {
  const folder = '.kommander/test-processes';
  mkdirSync(path.join(root, folder), { recursive: true });
  /** @type {string[]} */
  const processes = [];
  for (let at = 0; at < files.length; at += filesPerProcess) {
    const imports = files
      .slice(at, at + filesPerProcess)
      .map((file) => `import ${JSON.stringify(pathToFileURL(path.join(root, file)).href)};\n`);
    const name = `${folder}/${String(processes.length + 1).padStart(2, '0')}.mjs`;
    writeFileSync(path.join(root, name), imports.join(''));
    processes.push(name);
  }
  return processes;
}

// Which test files a run has, and which of them run in one process. Each process loads the sources
// that it tests, which takes longer than most test files do: those of one folder load about the
// same, and share it, along with the code that V8 has optimised.

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { root } from './bootstrap.mjs';

/** In the name of a test or suite that `npm test` leaves to `npm run test:all`. */
export const slowMark = /\(slow\)/;
/** In the head comment of a file that it leaves out as a whole. */
const slowFileMark = /^\/\/ Slow: /m;

/**
 * Folders whose test files leave nothing behind in their process. Those of one row load about the
 * same sources, and share processes. Those that take long are first.
 */
const sharingFolders = [
  ['test/node', 'test/services', 'test/sqlite', 'test/backup', 'test/recipes', 'test/key-value'],
  ['src'],
  ['test/simulation'],
  ['test/compatibility'],
  ['test/workflows'],
  ['test/server'],
  ['test/offline'],
  ['test/cli'],
  ['test/fuzz'],
  ['test/raft/hazards'],
  ['test/raft/paper'],
];
/** Here the slow files share a process too: alone, they spend half their time warming up. */
const sharingSlowFolders = [
  'test/backup/cluster',
  'test/node',
  'test/services',
  'test/simulation',
  'test/workflows',
];
/** In the head comment of a file of those folders that needs a process of its own. */
const aloneMark = /^\/\/ Alone: /m;
/** More would leave a processor without work at the end of a run. */
const filesPerProcess = 100;

/**
 * All test files, from the project's root.
 *
 * @returns {readonly string[]}
 */
export function testFiles() {
  return ['src', 'test']
    .flatMap((folder) =>
      readdirSync(path.join(root, folder), { recursive: true, encoding: 'utf8' })
        .filter((name) => name.endsWith('.test.ts'))
        .map((name) => path.posix.join(folder, ...name.split(path.sep))),
    )
    .sort();
}

/**
 * The test files in a folder. One that is named without `src` or `test` is looked for in both.
 *
 * @param {readonly string[]} files
 * @param {string} folder
 */
export function filesInFolder(files, folder) {
  const prefixes = ['', 'src', 'test'].map((top) =>
    path.posix.join(top, ...folder.split(path.sep), '/'),
  );
  return files.filter((file) => prefixes.some((prefix) => file.startsWith(prefix)));
}

/**
 * Whether these tests, or the files outside `src` that they name, may use the built package.
 *
 * @param {readonly string[]} files
 */
export function needBuild(files) {
  const reached = new Set(files);
  for (const file of reached) {
    if (!existsSync(path.join(root, file))) continue;
    const source = sourceOf(file);
    if (/\bdist\b|\bexamples\/|'pack'|(?:from |\(|node_modules\/)['"]?kommander['"/]/.test(source))
      return true;
    for (const [, name = ''] of source.matchAll(/'(\.\.?\/[^']+\.(?:ts|mjs))'/g)) {
      const named = path.posix.join(file, '..', name);
      if (!named.startsWith('src/')) reached.add(named);
    }
  }
  return false;
}

/** @param {string} file */
export function isSlowFile(file) {
  return slowFileMark.test(sourceOf(file));
}

/** @param {string} file */
export function hasSlowTests(file) {
  return slowMark.test(sourceOf(file));
}

/**
 * The tests and suites of a file that are marked as slow. One in a loop counts once.
 *
 * @param {string} file
 */
export function slowTestCount(file) {
  return sourceOf(file).split(slowMark).length - 1;
}

/**
 * What the runner starts: the files that have a process for themselves, and one file for each
 * process that others share, which imports them.
 *
 * @param {readonly string[]} files
 * @param {string} runName keeps these files apart from those of another run at the same time
 * @returns {readonly string[]}
 */
export function testProcesses(files, runName) {
  const groups = sharingFolders.flatMap((folders) => {
    const inside = files.filter((file) => folders.some((each) => file.startsWith(`${each}/`)));
    const shared = groupsOf(inside.filter((file) => !runsAlone(file)));
    return shared.map((group) => ({ folder: folders[0], group }));
  });
  const sharing = new Set(groups.flatMap(({ group }) => group));
  // The runner sorts by path. `test/support/warning-check.ts` looks at the folder.
  const importers = groups.map(({ folder, group }, at) =>
    writeImporter(`${runName}-${String(at + 1).padStart(2, '0')}/${folder}`, group),
  );
  return [...importers, ...files.filter((file) => !sharing.has(file))];
}

/** @param {string} file */
function sourceOf(file) {
  return readFileSync(path.join(root, file), 'utf8');
}

/** @param {string} file */
function runsAlone(file) {
  const source = sourceOf(file);
  const mayShare = sharingSlowFolders.some((folder) => file.startsWith(`${folder}/`));
  if (slowFileMark.test(source) && !mayShare) return true;
  if (aloneMark.test(source)) return true;
  // A shared process may end while such a file still waits, and would lose its tests in silence.
  if (/^(?:await |const [^=\n]+= await )/m.test(source))
    throw new Error(`${file} awaits at the top level; add a line "// Alone: the reason."`);
  return false;
}

/**
 * As few groups as can hold the files, of about the same size.
 *
 * @param {readonly string[]} files
 */
function groupsOf(files) {
  const length = Math.ceil(files.length / filesPerProcess);
  const startOf = (/** @type {number} */ at) => Math.round((at * files.length) / length);
  return Array.from({ length }, (_, at) => files.slice(startOf(at), startOf(at + 1)));
}

/**
 * @param {string} name
 * @param {readonly string[]} group
 */
function writeImporter(name, group) {
  const folder = `.kommander/test-processes/${name}`;
  mkdirSync(path.join(root, folder), { recursive: true });
  const imports = group.map(
    (file) => `import ${JSON.stringify(pathToFileURL(path.join(root, file)).href)};\n`,
  );
  const file = `${folder}/tests.mjs`;
  writeFileSync(path.join(root, file), imports.join(''));
  return file;
}

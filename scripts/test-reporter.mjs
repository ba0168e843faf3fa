// What a whole run of `npm test` prints: a line for each folder of tests as soon as it is done, and
// the runner's totals. What the tests write is shown only for a process that has failed. A run with
// failures ends with these, each with the command that repeats it.

import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { inspect } from 'node:util';
import { root } from './bootstrap.mjs';

/** The last lines of a process that are kept. */
const outputLinesMax = 40;

/**
 * @typedef {object} Folder
 * @property {Set<string>} processes those that have yet to finish its files
 * @property {number} passed
 * @property {number} failed
 * @property {number} skipped
 */

/** @param {AsyncIterable<import('node:test/reporters').TestEvent>} events */
export default async function* report(events) {
  const filesByProcess = new Map(process.argv.slice(1).map((each) => [each, filesOf(each)]));
  /** @type {Map<string, Folder>} */
  const folders = new Map();
  for (const [entry, files] of filesByProcess)
    for (const name of files.map(folderOf)) {
      const folder = folders.get(name) ?? {
        processes: new Set(),
        passed: 0,
        failed: 0,
        skipped: 0,
      };
      folders.set(name, folder);
      folder.processes.add(entry);
    }
  const testFiles = new Set([...filesByProcess.values()].flat());
  /** @type {string[]} */
  const failures = [];
  /** @type {string[]} */
  const totals = [];
  /** @type {string[]} */
  let output = [];
  /** The runner reports one process after the other. A helper may define a test for this file. */
  let lastFile = '';
  /** The name of the test or suite at the top that is being reported. */
  let topName = '';
  for await (const { type, data } of events) {
    if (type === 'test:stdout' || type === 'test:stderr')
      output = [...output, data.message].slice(-outputLinesMax);
    else if (type === 'test:start' && data.nesting === 0) topName = data.name;
    else if (type === 'test:diagnostic' && data.file === undefined)
      totals.push(`ℹ ${data.message}\n`);
    else if (type === 'test:pass' || type === 'test:fail') {
      const place = relative(data.file);
      // The runner names a process after its file if the process itself has failed.
      const ofProcess = relative(data.name) === place ? filesByProcess.get(place) : undefined;
      lastFile = ofProcess?.[0] ?? (testFiles.has(place) ? place : lastFile);
      const folder = folders.get(folderOf(lastFile));
      if (folder !== undefined && data.details.type !== 'suite')
        folder[type === 'test:fail' ? 'failed' : data.skip ? 'skipped' : 'passed'] += 1;
      if (type === 'test:pass' || isOfParts(data.details.error)) continue;
      const command = ofProcess?.join(' ') ?? `${lastFile} ${patternOf(topName)}`;
      failures.push(failureText(data, ofProcess ? output : [], command));
    } else if (type === 'test:summary' && data.file !== undefined) {
      if (!data.success) failures.push(...output);
      output = [];
      for (const [name, folder] of folders)
        if (folder.processes.delete(relative(data.file)) && folder.processes.size === 0)
          yield folderLine(name, folder);
    }
  }
  // A process that has crashed sends no summary.
  for (const [name, folder] of folders)
    if (folder.processes.size > 0) yield folderLine(name, folder);
  yield* totals;
  yield* failures;
}

/** @param {string | undefined} file */
function relative(file = '') {
  return path.relative(root, path.resolve(root, file)).replaceAll(path.sep, '/');
}

/**
 * The test files of a process, which is such a file, or imports several (`test-processes.mjs`).
 *
 * @param {string} entry
 */
function filesOf(entry) {
  if (!entry.endsWith('.mjs') || !existsSync(entry)) return [entry];
  const urls = readFileSync(entry, 'utf8').match(/file:[^"]+/g) ?? [];
  return urls.map((url) => relative(fileURLToPath(url)));
}

/** @param {string} file */
function folderOf(file) {
  return path.posix.dirname(file).split('/').slice(0, 2).join('/');
}

/**
 * @param {string} name
 * @param {Folder} folder
 */
function folderLine(name, { passed, failed, skipped }) {
  const counts = Object.entries({ passed, failed, skipped }).filter(([, count]) => count > 0);
  const text = counts.map(([word, count]) => `${count} ${word}`).join(', ') || 'only slow tests';
  return `${failed > 0 ? '✖' : '✔'} ${name.padEnd(20)} ${text}\n`;
}

/**
 * Whether a test or suite has failed only because one of its parts has.
 *
 * @param {Error} error
 */
function isOfParts(error) {
  return 'failureType' in error && error.failureType === 'subtestsFailed';
}

/**
 * The option that selects one test, quoted for a shell.
 *
 * @param {string} name
 */
function patternOf(name) {
  const quote = process.platform === 'win32' ? '"' : "'";
  return `--test-name-pattern=${quote}^${name.replaceAll(/[^\w ,:;-]/gu, '.')}$${quote}`;
}

/**
 * @param {{ name: string, details: { error: Error } }} test
 * @param {readonly string[]} output
 * @param {string} command
 */
function failureText({ name, details: { error } }, output, command) {
  const shown = inspect(error.cause ?? error).replaceAll(/^/gm, '  ');
  return `\n✖ ${name}\n${output.join('')}${shown}\n  repeat it: npm test -- ${command}\n`;
}

// What a whole run of tests prints: each failure when it happens, a line for each folder as soon as
// it is done, and the runner's totals. A terminal also shows a running count. A red run ends with
// its failures again, and with the last output of their processes, which is otherwise not shown.

import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { inspect } from 'node:util';
import { root } from './bootstrap.mjs';

/** The last lines of a process that are kept. */
const outputLinesMax = 40;
/** Files whose tests take longer are listed, for whoever keeps a run within its time. */
const listedFileMs = 30_000;
const clearLine = process.stdout.isTTY ? '\r\x1b[K' : '';

/**
 * @typedef {object} TestProcess
 * @property {readonly string[]} files
 * @property {string} lastFile a helper may define a test for this file
 * @property {string} topName of the test or suite at the top that is running
 * @property {string[]} output
 * @property {string[]} failures
 * @property {boolean} hasEnded
 * @property {boolean} [isComplete] it has reported all its tests, or its own failure
 *
 * @typedef {object} Run
 * @property {Map<string, TestProcess>} processes by the file that the runner starts
 * @property {Map<string, Counts>} folders those whose line is not printed yet
 * @property {number} testCount
 * @property {boolean} [isLive] Node.js 26.0 may report tests after the end of their process
 * @property {Map<string, number>} msByFile
 *
 * @typedef {{ passed: number, failed: number, skipped: number, 'failed process': number }} Counts
 * @typedef {import('node:test').EventData.TestComplete} Completion
 */

/** @param {AsyncIterable<import('node:test/reporters').TestEvent>} events */
export default async function* report(events) {
  const run = newRun(process.argv.slice(1));
  const progress = process.stdout.isTTY ? setInterval(showProgress, 500, run).unref() : undefined;
  /** @type {string[]} */
  const totals = [];
  /** @type {TestProcess | undefined} */
  let source;
  // Only `dequeue` and `complete` come at once. Other events wait until earlier processes end.
  for await (const { type, data } of events) {
    if (data === undefined) continue;
    source = processOf(run, data) ?? source;
    if (type === 'test:diagnostic' && data.file === undefined) totals.push(`ℹ ${data.message}\n`);
    if (source === undefined) continue;
    if (type === 'test:stdout' || type === 'test:stderr') noteOutput(source, data.message);
    // The runner reports an exception outside of all tests only in this way.
    else if (type === 'test:diagnostic' && data.file !== undefined)
      noteOutput(source, `${data.message}\n`);
    else if (type === 'test:summary' && data.file !== undefined) source.isComplete = true;
    else if (type === 'test:dequeue' && data.nesting === 0 && !isOfFile(data))
      source.topName = data.name;
    // A failed `after` at the top of a file has no other event, and may follow its folder's line.
    else if (type === 'test:fail' && isOfFile(data) && !('exitCode' in data.details.error))
      yield noteFailure(source, {
        name: `a hook of ${relative(data.file)}`,
        reason: inspect(data.details.error.cause),
        command: source.files.join(' '),
      });
    else if (type === 'test:complete') {
      const end = isOfFile(data) ? endProcess : endTest;
      for (const text of end(run, source, data)) yield `${clearLine}${text}`;
    }
  }
  clearInterval(progress);
  yield clearLine;
  for (const [name, counts] of run.folders) yield folderLine(name, counts);
  for (const [file, ms] of run.msByFile)
    if (ms > listedFileMs) yield `ℹ ${Math.round(ms / 1_000)} s for ${file}\n`;
  yield* totals;
  for (const [entry, each] of run.processes) {
    if (!each.isComplete) noteEarlyExit(entry, each);
    const { failures, output } = each;
    yield* failures;
    if (failures.length > 0 && output.length > 0)
      yield `  the last output of its process:\n${output.join('')}`;
  }
}

/**
 * @param {readonly string[]} entries
 * @returns {Run}
 */
function newRun(entries) {
  /** @type {Run} */
  const run = { processes: new Map(), folders: new Map(), msByFile: new Map(), testCount: 0 };
  for (const entry of entries) {
    const files = filesOf(entry);
    const start = { lastFile: files[0] ?? entry, topName: 'none', hasEnded: false };
    run.processes.set(entry, { ...start, files, output: [], failures: [] });
    for (const name of files.map(folderOf))
      run.folders.set(name, { passed: 0, failed: 0, skipped: 0, 'failed process': 0 });
  }
  return run;
}

/**
 * @param {Run} run
 * @param {object & { entryFile?: string | undefined, file?: string | undefined }} event
 */
function processOf({ processes }, { entryFile, file }) {
  const name = relative(entryFile ?? file);
  return processes.get(name) ?? [...processes.values()].find(({ files }) => files.includes(name));
}

/**
 * @param {Run} run
 * @param {TestProcess} source
 * @param {Completion} test
 */
function* endTest(run, source, test) {
  const { name, file, nesting, skip, details } = test;
  run.isLive ||= 'entryFile' in test;
  if (source.files.includes(relative(file))) source.lastFile = relative(file);
  const { lastFile, topName } = source;
  if (nesting === 0)
    run.msByFile.set(lastFile, (run.msByFile.get(lastFile) ?? 0) + details.duration_ms);
  const counts = run.folders.get(folderOf(lastFile));
  const error = ownError(test);
  if (counts !== undefined && (details.type !== 'suite' || error !== undefined))
    counts[details.passed ? (skip ? 'skipped' : 'passed') : 'failed'] += 1;
  run.testCount += 1;
  if (error === undefined) return;
  const command = `${lastFile} ${patternOf(topName)}`;
  yield noteFailure(source, { name, reason: inspect(error.cause ?? error), command });
}

/**
 * @param {Run} run
 * @param {TestProcess} source
 * @param {Completion} ending
 */
function* endProcess(run, source, ending) {
  source.hasEnded = true;
  const names = [...new Set(source.files.map(folderOf))];
  const error = source.failures.length > 0 ? ownError(ending) : ending.details.error;
  if (error !== undefined) {
    source.isComplete = true;
    const reason =
      'exitCode' in error && 'signal' in error
        ? `exit code ${inspect(error.exitCode)}, signal ${inspect(error.signal)}`
        : inspect(error);
    yield noteFailure(source, {
      name: `the process that tests ${names.join(', ')}`,
      reason: `${reason}\nthe last test that began: ${source.topName}`,
      command: ending.name,
    });
  }
  const unfinished = [...run.processes.values()].filter(
    ({ hasEnded }) => !(hasEnded && run.isLive),
  );
  for (const [name, counts] of run.folders) {
    if (error !== undefined && names.includes(name)) counts['failed process'] += 1;
    if (unfinished.some(({ files }) => files.some((file) => folderOf(file) === name))) continue;
    run.folders.delete(name);
    yield folderLine(name, counts);
  }
}

/**
 * @param {TestProcess} source
 * @param {string} text
 */
function noteOutput(source, text) {
  source.output = [...source.output, text].slice(-outputLinesMax);
}

/**
 * The runner takes `process.exit(0)` in a test for a success, although no later test has run.
 *
 * @param {string} entry
 * @param {TestProcess} source
 */
function noteEarlyExit(entry, source) {
  process.exitCode = 1;
  const reason = `it has exited before its last test\nthe last test that began: ${source.topName}`;
  noteFailure(source, { name: `the process of ${entry}`, reason, command: entry });
}

/** @param {Run} run */
function showProgress({ processes, testCount }) {
  const endedCount = [...processes.values()].filter(({ hasEnded }) => hasEnded).length;
  const done = `${testCount} tests, ${endedCount} of ${processes.size} processes`;
  process.stdout.write(`${clearLine}… ${done}, ${Math.round(process.uptime())} s`);
}

/**
 * The runner names a process, and a hook outside of all suites, after its file.
 *
 * @param {{ name: string, file?: string | undefined }} event
 */
function isOfFile({ name, file }) {
  return relative(name) === relative(file);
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
 * @param {Counts} counts
 */
function folderLine(name, counts) {
  const found = Object.entries(counts).filter(([, count]) => count > 0);
  const text = found.map(([word, count]) => `${count} ${word}`).join(', ') || 'only slow tests';
  const mark = counts.failed + counts['failed process'] > 0 ? '✖' : '✔';
  return `${mark} ${name.padEnd(20)} ${text}\n`;
}

/**
 * The error of a test, suite or process, unless it has failed only because one of its parts has.
 *
 * @param {Completion} test
 */
function ownError({ details: { error } }) {
  if (error === undefined || ('signal' in error && error.signal !== null)) return error;
  return 'failureType' in error && error.failureType === 'subtestsFailed' ? undefined : error;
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
 * @param {TestProcess} source
 * @param {{ name: string, reason: string, command: string }} failure
 * @returns its text
 */
function noteFailure({ failures }, { name, reason, command }) {
  const text = `\n✖ ${name}\n${reason.replaceAll(/^/gm, '  ')}\n  repeat it: npm test -- ${command}\n`;
  failures.push(text);
  return text;
}

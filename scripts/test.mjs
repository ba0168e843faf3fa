// `npm test [-- folder, file or pattern …] [-- --test-option …]`: sets up if needed, then runs
// Node's test runner. It leaves out the slow tests, and prints only a line for each folder
// (`test-reporter.mjs`), unless files or names are asked for. `npm run soak` runs all tests at full
// size (`test/support/test-size.ts`), from a new seed each time.

import process from 'node:process';
import { become, build, install, note } from './bootstrap.mjs';
import {
  filesInFolder,
  isSlowFile,
  needBuild,
  slowMark,
  slowTestCount,
  testFiles,
  testProcesses,
} from './test-processes.mjs';
import { prepareRunner } from './test-runner.mjs';

const isSoak = process.argv[2] === 'soak';
const args = process.argv.slice(isSoak ? 3 : 2);
const options = args.filter((arg) => arg.startsWith('--'));
const patterns = args.filter((arg) => !arg.startsWith('--'));
const isQuick =
  !isSoak &&
  patterns.length === 0 &&
  !options.some((option) => option.startsWith('--test-name-pattern'));

if (isSoak) {
  process.env.KOMMANDER_TEST_SIZE = 'full';
  process.env.KOMMANDER_SEED ??= String(Date.now() % 1_000_000);
  const seed = process.env.KOMMANDER_SEED;
  note(
    `soak: all random tests begin with seed ${seed}; KOMMANDER_SEED=${seed} npm run soak repeats them`,
  );
}

const allFiles = testFiles();
const found = patterns.map((pattern) => ({ pattern, files: filesInFolder(allFiles, pattern) }));
const areFolders = found.length > 0 && found.every(({ files }) => files.length > 0);
const named = [
  ...new Set(found.flatMap(({ pattern, files }) => (files.length > 0 ? files : pattern))),
];

const selected = selection();
if (areFolders && !needBuild(named)) install();
else build();
// Our own reporter has no table of coverage.
const isBrief = isQuick && !options.includes('--experimental-test-coverage');
become([
  ...prepareRunner(isSoak ? 7_200_000 : undefined, isBrief ? undefined : 'spec'),
  ...options,
  ...selected,
]);

function selection() {
  if (areFolders) return testProcesses(named, 'folders');
  if (patterns.length > 0) return named;
  if (!isQuick) return testProcesses(allFiles, 'all');
  const files = allFiles.filter((file) => !isSlowFile(file));
  const testCount = files.reduce((sum, file) => sum + slowTestCount(file), 0);
  const fileCount = allFiles.length - files.length;
  note(`left out: ${testCount} slow tests and ${fileCount} slow files; npm run test:all runs them`);
  return [`--test-skip-pattern=${slowMark.source}`, ...testProcesses(files, 'quick')];
}

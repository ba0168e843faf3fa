// `npm run mutate -- src/raft/quorum.ts [files]`: changes the files in many small ways, in a copy,
// and runs their tests with each change. One that no test notices is a missing assertion. Stryker
// is installed when it is first needed: too large for everybody who installs the tools.

import { spawnSync } from 'node:child_process';
import { existsSync, globSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { fail, install, nodePath, note, root } from './bootstrap.mjs';

const version = '10.1.1';
const folder = path.join(root, '.kommander/stryker');
const program = path.join(folder, 'node_modules/@stryker-mutator/core/bin/stryker.js');

const files = process.argv.slice(2);
if (files.length === 0) fail('usage: npm run mutate -- src/raft/FILE.ts …');
for (const file of files) if (!existsSync(path.join(root, file))) fail(`there is no ${file}`);

install();
if (!existsSync(program)) {
  note(`installing Stryker ${version}`);
  mkdirSync(folder, { recursive: true });
  writeFileSync(path.join(folder, 'package.json'), '{ "private": true }\n');
  const flags = ['--no-audit', '--no-fund', '--loglevel=error', '--prefix', folder];
  const { status } = spawnSync('npm', ['install', ...flags, `@stryker-mutator/core@${version}`], {
    stdio: ['ignore', 2, 2],
    shell: process.platform === 'win32',
  });
  if (status !== 0) process.exit(1);
}

// The tests beside the files are quick. Where there are none the core's other tests run, without
// the long random ones.
const beside = files.map((file) => file.replace(/\.ts$/, '.test.ts'));
const isTested = beside.every((file) => existsSync(path.join(root, file)));
const others = globSync(['src/raft/*.test.ts', 'test/paper/*.test.ts'], { cwd: root }).filter(
  (file) => !/replay|recording|random/.test(file),
);
const tests = isTested ? beside : others;
const config = path.join(folder, 'stryker.json');
const command = [nodePath(), '--test', '--test-isolation=none', '--test-reporter=dot', ...tests];
// Some changes make a loop endless. The system ends it when it has used this much of a processor:
// unlike a timeout, that mistakes no test for endless on a busy machine, and leaves nothing behind
// when this script is killed.
const cpuSecondsMax = isTested ? 10 : 60;
const isWindows = process.platform === 'win32';
const limit = isWindows ? '' : `ulimit -t ${cpuSecondsMax}; exec `;
writeFileSync(
  config,
  JSON.stringify({
    mutate: files,
    testRunner: 'command',
    commandRunner: { command: limit + command.join(' ') },
    plugins: [],
    reporters: ['progress-append-only', 'clear-text'],
    clearTextReporter: { logTests: false, allowColor: false },
    ignorePatterns: ['.kommander', 'dist', 'docs', 'benchmarks', 'examples'],
    // It would rewrite the project's with a TypeScript that still has a programming interface.
    tsconfigFile: 'none.json',
    tempDirName: '.kommander/stryker/copies',
    concurrency: 2,
    timeoutMS: isWindows ? 60_000 : 600_000,
  }),
);
// Its parser wants a newer Node.js 24 than the one among the packages, or this one.
const node = path.join(root, 'node_modules/node-22/bin/node');
const { status } = spawnSync(node, [program, 'run', config], { cwd: root, stdio: 'inherit' });
process.exitCode = status ?? 1;

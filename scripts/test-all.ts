// `npm run test:all [-- PART …]`: what `npm test` leaves out. All parts run, also after one has
// failed, and the last lines say how each has ended.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { build, fail, root } from './bootstrap.mjs';
import { installedCommand } from './installed-command.ts';
import { hasSlowTests, isSlowFile, slowMark, testFiles, testProcesses } from './test-processes.mjs';
import { prepareRunner, watchdogOption } from './test-runner.mjs';

/** A program and its arguments. */
type Command = readonly [string, ...string[]];

interface Part {
  readonly name: string;
  /** It mostly waits, so it runs beside the others, and its output follows theirs. */
  readonly isBeside?: true;
  command(): Command;
}

/** The oldest Node.js that the package admits, and the newest. */
const [oldestNode, newestNode] = ['22.18.0', '26.15.1'];

/**
 * The tests of services, SQLite, workflows, logs and the command line, which rely most on what
 * Node.js does.
 */
const runtimeFiles = [
  /^src\/(?:cli|services|sqlite|wal|workflows)\//,
  /^test\/(?:cli|services|sqlite|workflows)\//,
  /^test\/http\/services\/sql/,
  /^test\/(?:backup\/cluster|recipes)\/.*(?:services|versions)\./,
  /^test\/.*\/(?:killed-writers|mistakes|user-paths)\./,
];

/** Tests that fail on one of those versions of Node.js, and are left out there. */
const knownFailures: readonly { node: string; test: RegExp; reason: string }[] = [];

/** The exit code of a program that lacks something on this machine, such as root. */
const cannotRunCode = 77;

const repeatedLineCount = 60;

const parts: readonly Part[] = [
  {
    name: 'slow-tests',
    command() {
      const files = testFiles().filter((file) => hasSlowTests(file) && !isSlowFile(file));
      const only = `--test-name-pattern=${slowMark.source}`;
      return own(...prepareRunner(), watchdogOption, only, ...testProcesses(files, 'slow'));
    },
  },
  {
    name: 'slow-files',
    command() {
      const files = testFiles().filter(isSlowFile);
      return own(...prepareRunner(), watchdogOption, ...testProcesses(files, 'slow-files'));
    },
  },
  onNode(oldestNode, '--import=./test/support/using-declarations.ts'),
  onNode(newestNode, watchdogOption),
  { name: 'accidents', isBeside: true, command: () => own('scripts/accidents.ts') },
  { name: 'tabs', isBeside: true, command: () => own('test/client/tabs/main.ts') },
  { name: 'next-app', isBeside: true, command: () => own('test/frameworks/next-app.ts') },
  {
    name: 'upgrades',
    isBeside: true,
    command: () => own('scripts/upgrades.ts', '--engine', 'segment'),
  },
  {
    name: 'package',
    isBeside: true,
    command: () =>
      own(
        'scripts/package-matrix.ts',
        oldestNode,
        newestNode,
        'guides',
        'pnpm',
        'start',
        'example',
      ),
  },
];

const names = parts.map(({ name }) => name);
const given = process.argv.slice(2);
const unknown = given.find((name) => !names.includes(name));
if (unknown !== undefined) fail(`there is no part "${unknown}": choose ${names.join(', ')}`);
const chosen = parts.filter(({ name }) => given.length === 0 || given.includes(name));

build();
// Installations first: they block this process, and two parts need the same ones.
const commands = new Map(chosen.map((part) => [part, part.command()]));
const outputs: string[] = [];
/** The last lines of each part that has failed, which would be hard to find in the whole output. */
const failures: string[] = [];
const endings = await Promise.all([
  runInTurn(chosen.filter(({ isBeside }) => !isBeside)),
  runInTurn(chosen.filter(({ isBeside }) => isBeside)),
]);
process.stdout.write(`${outputs.join('')}${failures.join('')}\n${endings.flat().join('\n')}\n`);

function own(...parameters: readonly string[]): Command {
  return [process.execPath, ...parameters];
}

function onNode(version: string, option: string): Part {
  const name = `node-${version.split('.')[0]}`;
  return {
    name,
    command() {
      const files = testFiles().filter((file) => runtimeFiles.some((each) => each.test(file)));
      const leftOut = knownFailures
        .filter(({ node }) => node === version)
        .map(({ test }) => `--test-skip-pattern=${test.source}`);
      // In Node.js 22 the time limit is that of a whole process.
      const options = [...prepareRunner(600_000), option, ...leftOut];
      return [installedCommand('node', version), ...options, ...testProcesses(files, name)];
    },
  };
}

/** @returns a line for each part */
async function runInTurn(some: readonly Part[]): Promise<readonly string[]> {
  const lines: string[] = [];
  for (const part of some) {
    const startMs = performance.now();
    const code = await run(part);
    const ending = code === 0 ? 'ok' : code === cannotRunCode ? 'skipped' : 'FAILS';
    if (ending === 'FAILS') process.exitCode = 1;
    const seconds = Math.round((performance.now() - startMs) / 1_000);
    lines.push(`${ending.padEnd(7)} ${part.name} (${seconds} s)`);
  }
  return lines;
}

async function run(part: Part): Promise<number | null> {
  const [program, ...parameters] = commands.get(part) ?? fail('a part has its command');
  let output = '';
  const print = (text: string): void => {
    output += text;
    if (part.isBeside) outputs.push(text);
    else process.stdout.write(text);
  };
  print(`\n== ${part.name}\n`);
  const child = spawn(program, parameters, { cwd: root, stdio: ['ignore', 'pipe', 'pipe'] });
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', print);
  const [code] = (await once(child, 'close')) as [number | null];
  if (code !== 0 && code !== cannotRunCode) {
    const lastLines = output.split('\n').slice(-repeatedLineCount).join('\n');
    failures.push(`\n== the end of ${part.name}, which has failed\n${lastLines}`);
  }
  return code;
}

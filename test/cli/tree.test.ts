// What every command has, also a future one: a place in the help, examples that parse, JSON, and
// the options of a cluster.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { type Command, CommanderError } from 'commander';
import { pathOf, treeOf } from '../../src/cli/command.ts';
import { readDemoOptions } from '../../src/cli/demo/options.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { entryFile, runCommand, startCommand } from '../support/command-line.ts';
import { jsonLines } from './support.ts';

const program = buildProgram(entryFile);
const commands = treeOf(program);

function wordsOf(command: Command): string[] {
  return pathOf(command).split(' ').slice(1);
}

/** The command that a line of a shell would run. Nothing is run. */
function commandOf(line: string): Command | undefined {
  const words: string[] = line.replace(/ (?:[|<>]|&&).*/, '').match(/'[^']*'|"[^"]*"|\S+/g) ?? [];
  const idle = buildProgram(entryFile);
  let found: Command | undefined;
  for (const command of treeOf(idle)) {
    command.configureOutput({ writeOut() {}, writeErr() {} }).action(() => {
      found = command;
    });
  }
  try {
    idle.parse(words.slice(words.indexOf('kommander') + 1), { from: 'user' });
  } catch (error) {
    assert.ok(error instanceof CommanderError && error.exitCode === 0, `${line}: ${String(error)}`);
  }
  return found;
}

test('the help of every command has examples of it, which parse (slow)', async () => {
  assert.ok(commands.length > 35);
  for (const command of commands) {
    const path = pathOf(command);
    const { stdout } = await runCommand([...wordsOf(command), '--help']);
    assert.match(stdout, /^ {2}--output <FORMAT>/m, path);
    const examples = (stdout.split('\nExamples:\n')[1] ?? '').replaceAll('\\\n', '');
    const run = (examples.match(/^ {2}[^#].*/gm) ?? []).flatMap((line) => commandOf(line) ?? []);
    assert.ok(
      run.some((each) => treeOf(command).map(pathOf).includes(pathOf(each))),
      `${path} needs an example`,
    );
    for (const each of run) {
      const flags = each.opts<Record<string, string>>();
      if (each.name() === 'demo') readDemoOptions(flags);
      if (flags.nodeId && ['serve', 'restore'].includes(each.name()))
        readServeOptions({ flags, environment: {} });
    }
  }
});

test('every command has one line under a heading of the help, and is in the reference', () => {
  const page = ['reference', 'server']
    .map((part) => readFileSync(new URL(`../../docs/${part}/cli.md`, import.meta.url), 'utf8'))
    .join('');
  for (const command of program.commands) {
    assert.notEqual(command.helpGroup(), '', command.name());
    assert.match(command.summary(), /^[a-z].{5,56}$/);
  }
  const missing = commands
    .map((each) => wordsOf(each).join(' '))
    .filter((name) => !page.includes(`\`${name}`) && !page.includes(`kommander ${name}`));
  assert.deepEqual(missing, []);
});

test('every command reports a wrong command line as JSON (slow)', async () => {
  for (const command of commands) {
    const { code, stdout, stderr } = await runCommand([
      ...wordsOf(command),
      '--nonsense',
      '--output=json',
    ]);
    assert.deepEqual(
      [code, stdout, ...jsonLines(stderr).map((each) => each.code)],
      [2, '', 'INVALID_OPTION'],
      pathOf(command),
    );
  }
});

test('a command that names a cluster has all ways to do so', () => {
  const ways = ['--url', '--profile', '--token-file', '--ca', '--certificate'];
  for (const command of commands) {
    const found = ways.filter((way) => command.options.some(({ long }) => long === way));
    if (command.options.some(({ flags }) => flags.includes('<URL')) || found.length > 0)
      assert.deepEqual(found, ways, pathOf(command));
  }
});

test('the start loads neither the node nor a package that only some commands need (slow)', async () => {
  const hook = `import { registerHooks } from 'node:module';
    registerHooks({ load(url, context, next) { console.error(url); return next(url, context); } });`;
  const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(hook)}` };
  const loaded = (await startCommand(['--version'], { env })).stderr.split('\n');
  assert.ok(loaded.some((url) => url.endsWith('/cli/program.ts')));
  // The package has a copy of one function of @exodus/bytes instead, as its own test shows.
  const heavy =
    /\/src\/(?:index|node\/|raft\/|wal\/|offline\/)|node_modules\/(?!commander|valibot|@exodus\/bytes)/;
  assert.deepEqual(
    loaded.filter((url) => heavy.test(url)),
    [],
  );
});

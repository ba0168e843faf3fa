// Completion in the real shells. Bash and zsh get keys on a terminal; fish is asked what it would
// offer.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathOf, treeOf } from '../../src/cli/command.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { sized } from '../support/test-size.ts';

/** What is typed, and after `|` what Tab adds. */
const cases = [
  'mem|bers',
  'members repl|ace',
  'members --url http://a:7101 --profile set prom|ote',
  'members remove c --pl|an',
  'members remove c --plan --tok|en-file',
  '--profile pr|od',
  '--profile wal stat|us',
  'get k --consistency bo|unded',
  'status --output=j|son',
  'members --output=json dem|ote',
  'serve --wal sq|lite',
  'status --ca some-f|ile',
  'status --ca=some-f|ile',
  'replay some-f|ile',
  'wal verify some|-directory',
  'completion z|sh',
  'get some-f|',
  'put -- --enc|',
  ...treeOf(buildProgram(entryFile))
    .slice(sized(-3, 1))
    .map((each) => `${pathOf(each).replace('kommander ', '')} --outp|ut`),
];
const typed = cases.map((each) => `kommander ${each.replace(/\|.*/, '')}`);

const fakeCommand = `#!/bin/sh
if [ "$*" = 'profiles --names' ]; then echo prod; echo test; else echo "$*" >> completed; fi
`;
const fishTabs = `source completions
while read line
  set offers (complete -C $line | string split -f1 \\t)
  if set -q offers[1]; set line (string replace -r '\\S+$' -- "$offers" $line); end
  eval $line
end`;
const keys = `source ./completions\n${typed.join('\t\n')}\t\nexit\n`;
const sessions = {
  bash: ['script', ['-qc', 'bash --norc -i', '/dev/null'], keys],
  zsh: ['script', ['-qc', 'zsh -f -i', '/dev/null'], keys],
  fish: ['fish', ['-c', fishTabs], `${typed.join('\n')}\n`],
} as const;

for (const [shell, [program, parameters, input]] of Object.entries(sessions)) {
  const missing = [shell, program].find((name) => spawnSync(name, ['--version']).status !== 0);
  test(`${shell} completes commands, options, values, files and profiles (slow)`, {
    skip: missing !== undefined && `needs ${missing}`,
  }, async (t) => {
    const cwd = temporaryDirectory(t);
    writeFileSync(join(cwd, 'completions'), (await runCommand(['completion', shell])).stdout);
    writeFileSync(join(cwd, 'kommander'), fakeCommand, { mode: 0o755 });
    writeFileSync(join(cwd, 'some-file'), '');
    mkdirSync(join(cwd, 'some-directory'));
    const env = { PATH: `${cwd}:${process.env.PATH}`, HOME: cwd, TERM: 'vt100' };
    execFileSync(program, parameters, { cwd, env, input, timeout: 120_000 });
    const completed = readFileSync(join(cwd, 'completed'), 'utf8').trimEnd().split(/\/?\n/);
    assert.deepEqual(
      completed,
      cases.map((each) => each.replace('|', '')),
    );
  });
}

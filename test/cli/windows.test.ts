// The command line on Windows: the commands that it prints, and the programs that it runs. Shell
// scripts stand in for cmd.exe and taskkill.exe, and show what those would be told.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { shellWord } from '../../src/base/shell-word.ts';
import { examplesText } from '../../src/cli/command.ts';
import { batchCall } from '../../src/cli/running/batch-file.ts';
import { imitatesWindows, likeWindows } from '../support/like-windows.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { waitMsMax } from '../support/until.ts';

const sourceOf = (path: string): string =>
  JSON.stringify(new URL(`../../src/${path}`, import.meta.url));

function onWindows(print: () => string): string {
  const { platform } = process;
  Object.defineProperty(process, 'platform', { value: 'win32' });
  try {
    return print();
  } finally {
    Object.defineProperty(process, 'platform', { value: platform });
  }
}

function folderWith(t: TestContext, scripts: Readonly<Record<string, string>>): string {
  const folder = temporaryDirectory(t);
  mkdirSync(join(folder, 'System32'));
  for (const [name, text] of Object.entries(scripts))
    writeFileSync(join(folder, name), `#!/bin/sh\n${text}`, { mode: 0o755 });
  return folder;
}

/** Runs a module under the imitation, in which `run(words)` runs a program under a lease. */
function outputOf(folder: string, code: string, { hasConsole = false } = {}): string {
  const head = `import { runUnderLease } from ${sourceOf('cli/running/under-lease.ts')};
    const lost = new AbortController();
    const lease = { signal: lost.signal, restMs: () => 600_000 };
    const variables = { HOLDER: String(process.pid) };
    const run = async (words) =>
      console.log(JSON.stringify(await runUnderLease(lease, { words, variables, graceMs: 100 })));`;
  writeFileSync(join(folder, 'main.mjs'), head + code);
  const line = `exec ${shellWord(process.execPath)} main.mjs`;
  const env = { ...process.env, ...likeWindows, ComSpec: './cmd', SystemRoot: folder };
  const options = { cwd: folder, env, encoding: 'utf8', timeout: waitMsMax } as const;
  return hasConsole
    ? spawnSync('script', ['-qc', line, '/dev/null'], options).stdout
    : spawnSync('sh', ['-c', line], options).stdout;
}

test('printed words are quoted for cmd.exe', () => {
  for (const [text, word] of [
    ['./data', './data'],
    ['', '""'],
    ["C:\\Ada's data\\", `"C:\\Ada's data\\\\"`],
    ['a,b', '"a,b"'],
    ['a\\"&b', '"a\\\\""&b"'],
    ['50% or 60%', '"50% or 60%"'],
    ['%OS% x', '"%OS"^%" x"'],
  ] as const)
    assert.equal(
      onWindows(() => shellWord(text)),
      word,
    );
});

test('the examples of the help are printed for cmd.exe', () => {
  const line = `k '{"a":1}' "id = 'b'" \\\n--lease $LEASE -- ./job.sh`;
  assert.equal(
    onWindows(() => examplesText({ line }))
      .split('\n')
      .at(-1),
    `  k "{""a"":1}" "id = 'b'" --lease %LEASE% -- ./job.cmd`,
  );
});

test('a batch file is found in PATH, and gets only what stays text', (t) => {
  const PATH = folderWith(t, {
    job: '',
    'job.cmd': '',
    'own.exe': '',
    'own.cmd': '',
    '%a%.bat': '',
  });
  assert.match(batchCall(['job', 'a&b', ''], { PATH })?.at(-1) ?? '', /job\.cmd"? "a&b" """$/);
  for (const name of ['own', 'missing', './job'])
    assert.equal(batchCall([name, '%'], { PATH }), undefined);
  for (const words of [['job', '5%'], ['job', 'a\nb'], ['job.cmd', '\r'], ['%a%']])
    assert.throws(() => batchCall(words, { PATH }), { code: 'INVALID_ARGUMENT' });
});

test('a batch file ends with its lease, also if taskkill hangs (slow)', imitatesWindows, (t) => {
  const folder = folderWith(t, {
    'job.cmd': '',
    cmd: 'echo "$@"; kill -WINCH $HOLDER; exec sleep 60',
    'System32/taskkill.exe': 'echo "$@" > killed; exec sleep 60',
  });
  const output = outputOf(
    folder,
    `process.on('SIGWINCH', () => lost.abort());
    await run(['job', '%OS%']);
    await run(['job', 'a b']);`,
  );
  assert.match(output, /"exitCode":126.*is a batch file/);
  assert.match(output, /^\/d \/v:off \/s \/c ".*job\.cmd"? "a b""\n.*"wasStopped":true/m);
  assert.match(readFileSync(join(folder, 'killed'), 'utf8'), /^\/f \/t \/pid \d+$/m);
});

const withConsole = {
  skip: imitatesWindows.skip || (spawnSync('script', ['-V']).status !== 0 && 'it needs script'),
};

test('in a console, a program ends by itself after Ctrl-C (slow)', withConsole, (t) => {
  // The signal goes to all processes of the terminal, and only those can open /dev/tty.
  const job = 'trap "sleep 0.3; echo cleaned > /dev/tty; exit 5" INT; kill -INT 0';
  const output = outputOf(folderWith(t, { job }), `await run(['./job']);`, { hasConsole: true });
  assert.match(output, /cleaned\s+\{"exitCode":5/);
});

test('a node writes to the console through its parent (slow)', withConsole, (t) => {
  const folder = folderWith(t, { 'node.cjs': 'console.log("terminal: " + process.stdout.isTTY)' });
  const code = `import { forkNode } from ${sourceOf('supervisor/child.ts')};
    forkNode({ file: 'node.cjs', args: [], env: {} });`;
  assert.match(outputOf(folder, code, { hasConsole: true }), /terminal: undefined/);
});

// Commands of the documentation are executed: the
// ```sh run fences of a guide are one session of a shell, and the ```text output behind one of them
// is what it prints, … for anything. Like the README's test, it runs the built package.
// Slow: each guide starts clusters of processes.

import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { fingerprintOf } from '../../src/net/tls/certificate-owner.ts';
import { writeSelfSigned } from '../support/certificates.ts';
import {
  endOf,
  type Fence,
  fencesOf,
  filesOf,
  inDirectory,
  isLike,
  read,
  root,
  withFreePorts,
} from '../support/pages.ts';
import { quickStart } from '../support/quick-start.ts';
import { skipWithout } from '../support/registry-servers.ts';
import { expectWarnings } from '../support/warnings.ts';

/** Milliseconds for one session: most of them go to three nodes that start, twice. */
const sessionMsMax = 120_000;

/** What the pages' readers have. */
const withPrograms = { skip: skipWithout('bash', 'curl', 'openssl') };

for (const [file, subject, ...warnings] of [
  ['server/run-the-server', 'a first cluster'],
  ['operate/security', 'a secure cluster', 'http-callers-refused'],
  ['operate/members', 'growing, replacing and moving', 'node-removed'],
  ['operate/partitions', 'splitting and merging'],
] as const) {
  test(`the commands of the guide to ${subject} do what the page says`, withPrograms, async (t) => {
    expectWarnings(t, ...warnings);
    await inDirectory(async (directory) => {
      const page = await withFreePorts(read(`docs/${file}.md`));
      for (const [name, text] of filesOf('docs/operate/services.md'))
        await writeFile(path.join(directory, name), text);
      await checkCommands(directory, fencesOf(page));
    });
  });
}

async function checkCommands(directory: string, fences: readonly Fence[]): Promise<void> {
  const parts = fences.flatMap(({ language, mark, text }, at) => {
    if (language !== 'sh' || mark !== 'run') return [];
    const next = fences[at + 1];
    return [{ commands: text, expected: next?.mark === 'output' ? next.text : undefined }];
  });
  assert.ok(parts.length > 3, 'the page has commands');
  for (const { mark, text } of fences) {
    const [, file] = /^file=(.+)$/.exec(mark) ?? [];
    if (file !== undefined) await writeFile(path.join(directory, file), text);
  }
  const end = '--- the next part ---\n';
  const printed = await runShell(
    directory,
    parts.map(({ commands }) => `${commands}printf '%s' '${end}'\n`).join(''),
  );
  const answers = printed.split(end);
  for (const [at, { expected, commands }] of parts.entries()) {
    const answer = answers[at]?.trimEnd() ?? '';
    if (expected !== undefined && !isLike(answer, expected.trimEnd()))
      assert.equal(answer, expected, commands);
  }
}

test(
  'the command that the page about security has for pins gives what a node takes for the key',
  withPrograms,
  async () => {
    const [command] = fencesOf(read('docs/reference/security.md')).filter(
      ({ language }) => language === 'sh',
    );
    assert.ok(command, 'the page has the command');
    await inDirectory(async (directory) => {
      const { certificateFile } = await writeSelfSigned(directory, 'a');
      const printed = await runShell(directory, command.text);
      const certificate = new X509Certificate(readFileSync(certificateFile));
      assert.equal(`sha256/${printed.trim()}`, fingerprintOf(certificate));
    });
  },
);

/**
 * Runs commands as one session of a shell that knows `kommander`, and ends whatever they leave
 * behind.
 */
async function runShell(directory: string, commands: string): Promise<string> {
  const command = path.join(directory, 'kommander');
  const program = path.join(root, 'dist/server/main.js');
  await writeFile(
    command,
    `#!/bin/sh\nexec '${process.execPath}' '${quickStart}' '${program}' "$@"\n`,
    {
      mode: 0o755,
    },
  );
  const shown = Object.entries(process.env).filter(([name]) => !name.startsWith('KOMMANDER_'));
  const shell = spawn('bash', ['-e', '-c', commands], {
    cwd: directory,
    // A group of its own, with the nodes that it starts.
    detached: true,
    stdio: ['ignore', 'pipe', 'inherit'],
    env: {
      ...Object.fromEntries(shown),
      NODE_TEST_CONTEXT: undefined,
      NO_COLOR: '1',
      PATH: [directory, path.dirname(process.execPath), process.env.PATH].join(path.delimiter),
    },
  });
  const deadline = setTimeout(() => endGroup(shell), sessionMsMax);
  try {
    const ended = endOf(shell);
    const printed = await text(shell.stdout);
    assert.equal(await ended, 0, `the commands succeed; they printed:\n${printed}`);
    return printed;
  } finally {
    clearTimeout(deadline);
    endGroup(shell);
  }
}

function endGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid, 'SIGKILL');
  } catch (error) {
    // All of them have ended.
    if (!(error instanceof Error && 'code' in error && error.code === 'ESRCH')) throw error;
  }
}

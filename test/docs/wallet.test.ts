// The pages that build the wallet are followed as a reader follows them: in one directory, writing
// each fence that is marked file=NAME, or making the edits of such a ```diff, and typing each line
// of ```sh run in turn. The ```text output behind such a fence is what its lines print, … for
// anything. They use the built package: `npm test` builds first.
// Slow: it starts and restarts clusters of processes.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { connect } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { environmentWith } from '../support/environment.ts';
import { NodeProcess } from '../support/node-process.ts';
import {
  complaintsOfCompiler,
  fencesOf,
  fileOf,
  filesOf,
  inDirectory,
  isLike,
  read,
  root,
  textAfter,
  walletPages,
  writeInto,
} from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { quickStart } from '../support/quick-start.ts';
import { skipWithout } from '../support/registry-servers.ts';
import { waitMsMax } from '../support/until.ts';

interface Reader {
  readonly cwd: string;
  readonly env: NodeJS.ProcessEnv;
  readonly terminals: Map<string, NodeProcess>;
}

/** Those of the first page's `tsc --init`. */
const compilerOptions = {
  module: 'nodenext',
  target: 'esnext',
  types: ['node'],
  declaration: true,
  strict: true,
  noUncheckedIndexedAccess: true,
  exactOptionalPropertyTypes: true,
  verbatimModuleSyntax: true,
  skipLibCheck: true,
  allowImportingTsExtensions: true,
  noEmit: true,
};

test('a reader builds the wallet on three processes, edits it in place, undoes a mistake and divides it by keys', {
  skip: skipWithout('bash', 'curl'),
  // Some twenty nodes start in turn, which takes long on a busy host.
  timeout: 600_000,
}, async () => {
  await inDirectory(async (cwd) => {
    const ports = await freePorts(8);
    const moved = (text: string): string =>
      text.replace(
        /\b([78])10([1-4])\b/g,
        (_, kind: string, at: string) => `${ports[(Number(kind) - 7) * 4 + Number(at) - 1]}`,
      );
    const own = { KOMMANDER_URL: moved('127.0.0.1:7101'), NO_COLOR: '1' };
    const env = environmentWith(own);
    const reader: Reader = { cwd, env, terminals: new Map() };
    try {
      await writeInto(cwd, 'tsconfig.json', JSON.stringify({ compilerOptions }));
      for (const page of walletPages) {
        await follow(reader, moved(read(page)));
        if (filesOf(page).size > 0) assert.equal(complaintsOfCompiler(cwd, []), '', page);
      }
      // Ctrl-C ends a node in order even while a client keeps it busy.
      await Promise.all(ports.slice(0, 4).map(keepBusy));
      await interrupt(reader, [...reader.terminals.keys()]);
    } finally {
      for (const node of reader.terminals.values()) await node[Symbol.asyncDispose]();
    }
  });
});

async function follow(reader: Reader, page: string): Promise<void> {
  const fences = fencesOf(page);
  for (const [at, fence] of fences.entries()) {
    const { language, mark, text } = fence;
    const file = fileOf(fence);
    if (file !== undefined) {
      const earlier =
        language === 'diff' ? await readFile(path.join(reader.cwd, file), 'utf8') : '';
      await writeInto(reader.cwd, file, textAfter(fence, earlier));
    }
    if (language !== 'sh' || mark !== 'run') continue;
    let printed = '';
    for (const line of text.trimEnd().split('\n')) printed += await type(reader, line);
    const next = fences[at + 1];
    if (next?.mark === 'output' && !isLike(printed.trimEnd(), next.text.trimEnd()))
      assert.equal(printed, next.text, text);
  }
}

/** Carries out one line, and returns what the reader's first terminal shows. */
async function type(reader: Reader, line: string): Promise<string> {
  const { cwd, env, terminals } = reader;
  const program = `'${process.execPath}' '${quickStart}'`;
  const command = line
    .replace(/^node /, `${program} `)
    .replace(/^npx kommander /, `${program} '${path.join(root, 'dist/server/main.js')}' `);
  const [, name] = / # in terminal (\w+)$/.exec(line) ?? [];
  if (name !== undefined) {
    assert.ok(!terminals.has(name), `terminal ${name} is free`);
    terminals.set(
      name,
      new NodeProcess([`exec ${command}`], { command: ['bash', '-c'], cwd, env }),
    );
    return '';
  }
  for (const node of terminals.values())
    await node.until('it is ready', () => /\bready\b/.test(node.stdout));
  const [, names] = /^# press Ctrl-C in terminals? (.*)$/.exec(line) ?? [];
  if (names !== undefined) {
    await interrupt(reader, names.split(/, | and /));
    return '';
  }
  const [, killed] = /^# kill the process in terminal (\w+)$/.exec(line) ?? [];
  if (killed !== undefined) {
    await must(terminals.get(killed), `terminal ${killed} is open`).end('SIGKILL');
    terminals.delete(killed);
    return '';
  }
  const [, variable] = /^(\w+)=\$\(/.exec(line) ?? [];
  const script = variable === undefined ? command : `${command}; printf %s "$${variable}"`;
  const options = { cwd, env, timeout: waitMsMax };
  const { stdout } = await promisify(execFile)('bash', ['-c', script], options);
  if (variable === undefined) return stdout;
  env[variable] = stdout;
  return '';
}

async function interrupt({ terminals }: Reader, names: readonly string[]): Promise<void> {
  const chosen = names.map((name) => terminals.get(name) ?? assert.fail(`no terminal ${name}`));
  for (const { child } of chosen) child.kill('SIGINT');
  for (const node of chosen) assert.equal(await node.exited, 0, node.stderr);
  for (const name of names) terminals.delete(name);
}

/**
 * A client that keeps its connection, and always has requests under way. Resolves with the first
 * answer.
 */
async function keepBusy(port: number): Promise<void> {
  const socket = connect(port, '127.0.0.1');
  const request =
    'POST /v1/services/wallet/balance HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\n"x"';
  socket.write(request.repeat(10));
  socket.on('data', () => socket.write(request));
  socket.on('error', () => {});
  await once(socket, 'data');
}

// What was released keeps working: its exports are still there, and a cluster of the first release
// is upgraded with all nodes stopped. The releases come from the history of the repository.
// Slow: it loads other releases, and starts clusters of processes.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { createClient } from '../../src/client/with-recipes.ts';
import { assertKeys, writeKeys } from '../server/support.ts';
import { runCommand } from '../support/command-line.ts';
import { type NodeProcess, serveProcess } from '../support/node-process.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { onlyInSoak } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { checkOut, lastRelease } from './upgrades/releases.ts';

/** Of the released clusters. */
const nodeIds = ['a', 'b', 'c'];
const partitions = 4;

/** Minutes on a busy machine, because clusters of processes start. */
const limits = { timeout: 600_000 };

test(
  'every entry of the last release still has all exports that it does not deprecate',
  onlyInSoak,
  async (t) => {
    const released = path.join(checkOut(temporaryDirectory(t), lastRelease), '../../..');
    const [before, now] = [await exportsIn(released), await exportsIn(root)];
    const aliases = pathToFileURL(path.join(released, 'src/deprecated.ts')).href;
    const deprecated = Object.keys((await import(aliases)) as object).map((name) => `. ${name}`);
    assert.ok(before.includes('. openNode'));
    assert.deepEqual(
      before.filter((name) => !now.includes(name) && !deprecated.includes(name)),
      [],
    );
  },
);

test('a node stays out of a cluster of the first release, which works after all its nodes are replaced', {
  ...limits,
  ...onlyInSoak,
}, async (t) => {
  const directory = await mkdtemp(path.join(tmpdir(), 'kommander-released-'));
  const started: NodeProcess[] = [];
  t.after(async () => {
    for (const node of started) await node[Symbol.asyncDispose]();
    await rm(directory, { recursive: true });
  });
  const released = checkOut(directory, '98b10a7');
  const endpoints = (await freePorts(8)).map((port) => `127.0.0.1:${port}`);
  const members = nodeIds.map((id, at) => `${id}=${endpoints[at]}`).join();
  const listed = ['--members', members, '--partitions', `${partitions}`];
  const joining = (at: number): string[] => [
    '--listen',
    `${endpoints[3]}`,
    '--join',
    `${endpoints[at]}`,
  ];
  function start(nodeId: string, flags: readonly string[], entry?: string): NodeProcess {
    const http = endpoints[4 + 'abcd'.indexOf(nodeId)] ?? '';
    const store = ['--data', path.join(directory, nodeId), '--wal', 'segment'];
    const node = serveProcess(nodeId, http, [...flags, ...store], { entry });
    started.push(node);
    return node;
  }
  const nodes = nodeIds.map((nodeId) => start(nodeId, listed, released));
  await allReady(nodes);

  await writeKeys(nodes[0], 'before', 20);
  const backup = path.join(directory, 'backup');
  const backingUp = [released, 'backup', '--out', backup, '--http', `${nodes[0]?.url}`];
  assert.equal(spawnSync(process.execPath, backingUp, { env: {} }).status, 0);
  assert.equal(await nodes[2]?.end('SIGTERM'), 0);
  const early = start('c', listed);
  await until('c says what to do', () => /too old.*stop all nodes/.test(early.stderr));
  await writeKeys(nodes[0], 'beside', 20);
  for (const node of started) await node[Symbol.asyncDispose]();
  for (const [at, nodeId] of nodeIds.entries()) nodes[at] = start(nodeId, listed);
  await allReady(nodes);

  await createClient({ urls: nodes.map(({ url }) => url) }).put('k', '', { idempotencyKey: 'k' });
  await succeed(['partitions', 'split', '1'], nodes[0]);
  await succeed(['partitions', 'merge', '2', '5'], nodes[2]);
  const d = start('d', joining(0));
  await allReady([d]);
  await succeed(['members', 'remove', 'b'], d);
  await until('b exits', () => nodes[1]?.child.exitCode === 0);
  await writeKeys(d, 'after', 20);
  for (const prefix of ['before', 'beside']) await assertKeys(d, prefix, 20);

  for (const node of started) await node[Symbol.asyncDispose]();
  const data = path.join(directory, 'a');
  await rm(data, { recursive: true });
  const alone = ['--members', `a=${endpoints[0]}`];
  const store = ['--node-id', 'a', '--data', data, '--wal', 'segment'];
  const { code, stderr } = await runCommand(['restore', '--from', backup, ...store, ...alone]);
  assert.equal(code, 0, stderr);
  const node = start('a', [...alone, '--partitions', `${partitions}`]);
  await allReady([node]);
  await assertKeys(node, 'before', 20);
});

async function succeed(command: readonly string[], node: NodeProcess | undefined): Promise<void> {
  const { code, stderr } = await runCommand([...command, '--url', `${node?.url}`]);
  assert.equal(code, 0, stderr);
}

/** Each value that a package exports, after the name of its entry. */
async function exportsIn(directory: string): Promise<string[]> {
  const manifest = await readFile(path.join(directory, 'package.json'), 'utf8');
  const { exports } = JSON.parse(manifest) as { exports: Record<string, string> };
  const names: string[] = [];
  for (const [entry, built] of Object.entries(exports)) {
    if (!built.endsWith('.js')) continue;
    const source = path.join(directory, built.replace(/dist(.*)\.js$/, 'src$1.ts'));
    const values = (await import(pathToFileURL(source).href)) as object;
    names.push(...Object.keys(values).map((name) => `${entry} ${name}`));
  }
  return names;
}

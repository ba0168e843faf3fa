// What was released keeps working: its exports are still there, and a cluster of the first release
// is replaced node by node. The releases come from the history of the repository.
// Slow: it loads every release, and starts clusters of processes.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { createClient } from '../../src/client/with-recipes.ts';
import { assertKeys, writeKeys } from '../server/support.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { type NodeProcess, serveProcess } from '../support/node-process.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { onlyInSoak } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { checkOut, releases } from './upgrades/releases.ts';

/** Of the released clusters. */
const nodeIds = ['a', 'b', 'c'];
const partitions = 4;

/** Minutes on a busy machine, because clusters of processes start. */
const limits = { timeout: 600_000 };

test(
  'every entry of the last release still has all exports that it does not deprecate',
  onlyInSoak,
  async (t) => {
    const last = [...releases.keys()].at(-1);
    const released = path.join(checkOut(temporaryDirectory(t), last), '../../..');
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

test('joins, removals and splits are refused while a node of a release without them runs, and work after the last upgrade', {
  ...limits,
  ...onlyInSoak,
}, async (t) => {
  const directory = await mkdtemp(path.join(tmpdir(), 'kommander-released-'));
  const started: NodeProcess[] = [];
  t.after(async () => {
    for (const node of started) await node[Symbol.asyncDispose]();
    await rm(directory, { recursive: true });
  });
  // The nodes of the first release cannot join or leave.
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

  for (const [at, nodeId] of nodeIds.entries()) {
    // The first node is upgraded first, and the third one last.
    for (const asked of [0, 2]) {
      const removal = await runCommand([
        'members',
        'remove',
        'b',
        '--http',
        `${nodes[asked]?.url}`,
      ]);
      assert.equal(removal.code, 1, removal.stdout);
      assert.match(removal.stderr, /earlier version.*upgrade/);
      const split = await runCommand([
        'partitions',
        'split',
        '1',
        '--http',
        `${nodes[asked]?.url}`,
      ]);
      assert.equal(split.code, 1, split.stdout);
      assert.match(split.stderr, /earlier version.*upgrade/);
      const refused = start('d', joining(asked));
      await until('d is refused', () => refused.hasEnded && /^kommander: /m.test(refused.stderr));
      assert.match(refused.stderr, /^kommander: .*earlier (version|release).*upgrade/m);
    }
    for (const node of nodes) await assertClientServed(node, `client-${nodeId}-${node.nodeId}`);
    await writeKeys(nodes[at], `before-${nodeId}`, 20);
    await succeed(['backup', '--out', path.join(directory, `backup-${nodeId}`)], nodes[0]);
    assert.equal(await nodes[at]?.end('SIGTERM'), 0);
    nodes[at] = start(nodeId, listed);
    await allReady(nodes);
  }

  await createClient({ urls: nodes.map(({ url }) => url) }).put('k', '', { idempotencyKey: 'k' });
  await succeed(['partitions', 'split', '1'], nodes[0]);
  await succeed(['partitions', 'merge', '2', '5'], nodes[2]);
  const d = start('d', joining(0));
  await allReady([d]);
  await succeed(['members', 'remove', 'b'], d);
  await until('b exits', () => nodes[1]?.child.exitCode === 0);
  await writeKeys(d, 'after', 20);
  for (const nodeId of nodeIds) await assertKeys(d, `before-${nodeId}`, 20);

  // The first backup was made by the release, and the last one by this version. Each restores
  // that of the other.
  for (const [name, entry] of [
    ['a', entryFile],
    ['c', released],
  ] as const) {
    for (const node of started) await node[Symbol.asyncDispose]();
    const [data, backup] = [path.join(directory, name), path.join(directory, `backup-${name}`)];
    await rm(data, { recursive: true });
    const alone = ['--members', `${name}=${endpoints[0]}`];
    const store = ['--node-id', name, '--data', data, '--wal', 'segment'];
    const restoring = [entry, 'restore', '--from', backup, ...store, ...alone];
    const { status, stderr } = spawnSync(process.execPath, restoring, {
      env: {},
      encoding: 'utf8',
    });
    assert.equal(status, 0, stderr);
    const node = start(name, [...alone, '--partitions', `${partitions}`], entry);
    await allReady([node]);
    await assertKeys(node, `before-${name}`, 20);
  }
});

/** In a cluster that has a node without idempotency keys. */
async function assertClientServed({ url }: NodeProcess, key: string): Promise<void> {
  const client = createClient({ urls: [url] });
  await assert.rejects(client.put(key, '', { idempotencyKey: key }), { code: 'UPGRADE_NEEDED' });
  const { index } = await client.put(key, '', { ifIndex: 0 });
  assert.equal((await client.get(key, { consistency: 'lease' }))?.index, index);
  assert.equal(
    (await client.get(key, { consistency: 'bounded', maxStalenessMs: 0 }))?.index,
    index,
  );
  assert.equal((await client.list({ prefix: key }).next()).value?.index, index);
}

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

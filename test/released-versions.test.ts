// What was released keeps working: a program written against a released version runs and compiles,
// directories that it wrote open whole on every engine, and a cluster of it is replaced node by
// node under load. The releases, and the program that checks all of this with processes, are not
// part of the project: whoever has them puts them beside it.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { createClient } from '../src/client/with-recipes.ts';
import { allReady, assertKeys, entryFile, NodeProcess, writeKeys } from './server/node-process.ts';
import { eventually } from './server/support.ts';
import { runCommand } from './support/command-line.ts';
import { endOf, root } from './support/pages.ts';
import { freePorts } from './support/ports.ts';
import { sized } from './support/test-size.ts';
import { releases } from './upgrades/releases.ts';

const archives = path.join(root, '../shared/compat');
const program = path.join(archives, 'check.mjs');
const withReleases = { skip: !existsSync(program) && `there is no ${program}` };

/** Of the released clusters. */
const nodeIds = ['a', 'b', 'c'];
const partitions = 4;

/** Minutes on a busy machine: clusters of processes start, and npm installs each release. */
const limits = { ...withReleases, timeout: 600_000 };
/** The program runs the checks of all releases. */
const checkLimits = { ...limits, timeout: 1_800_000 };

/** The checks of a release. The first has none of embedded nodes' data and upgrade, or of names. */
const lineCountOf = (generation: number): number => (generation === 1 ? 5 : 8);

test(
  'a released version is replaced node by node without a loss, and programs written against it run and compile',
  sized({ ...checkLimits, skip: 'it takes minutes: npm run soak' }, checkLimits),
  async () => {
    const child = spawn(process.execPath, [program], {
      cwd: root,
      // Servers refuse variables that they do not know.
      env: { ...process.env, KOMMANDER_TEST_SIZE: undefined, KOMMANDER_SEED: undefined },
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const [said, code] = await Promise.all([text(child.stdout), endOf(child)]);
    assert.equal(code, 0, said);
    const checked = said.trimEnd().split('\n');
    assert.deepEqual(
      checked.map((line) => /^ok +(\w+) /.exec(line)?.[1]),
      [...releases].flatMap(([commit, generation]) =>
        Array<string>(lineCountOf(generation)).fill(commit),
      ),
      said,
    );
  },
);

/** The first release, whose nodes cannot join or leave. */
const fixedRelease = path.join(archives, '98b10a7/released.tgz');

test(
  'joins, removals and splits are refused while a node of a release without them runs, and work after the last upgrade',
  sized({ ...limits, skip: 'it takes a minute: npm run soak' }, limits),
  async (t) => {
    const directory = await mkdtemp(path.join(tmpdir(), 'kommander-released-'));
    const started: NodeProcess[] = [];
    t.after(async () => {
      for (const node of started) if (!node.hasEnded) await node.end('SIGKILL');
      await rm(directory, { recursive: true });
    });
    const released = await install(fixedRelease, directory);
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
      const node = new NodeProcess(nodeId, http, [...flags, ...store], entry);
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
        await eventually(
          'd is refused',
          () => refused.hasEnded && /^kommander: /m.test(refused.stderr),
        );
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
    await eventually('b exits', () => nodes[1]?.child.exitCode === 0);
    await writeKeys(d, 'after', 20);
    for (const nodeId of nodeIds) await assertKeys(d, `before-${nodeId}`, 20);

    // The first backup was made by the release, and the last one by this version. Each restores
    // that of the other.
    for (const [name, entry] of [
      ['a', entryFile],
      ['c', released],
    ] as const) {
      for (const node of started) if (!node.hasEnded) await node.end('SIGKILL');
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
  },
);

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
  const { code, stderr } = await runCommand([...command, '--http', `${node?.url}`]);
  assert.equal(code, 0, stderr);
}

/** Installs a release as a user does. @returns the script of its command line */
async function install(archive: string, directory: string): Promise<string> {
  await writeFile(path.join(directory, 'package.json'), '{"private":true}');
  const parameters = ['install', '--no-audit', '--no-fund', archive];
  const { status, stderr } = spawnSync('npm', parameters, { cwd: directory, encoding: 'utf8' });
  assert.equal(status, 0, stderr);
  return path.join(directory, 'node_modules/kommander/dist/server/main.js');
}

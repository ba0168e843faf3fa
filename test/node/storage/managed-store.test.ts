// A node opens, closes and deletes the store of a machine with `openReplicaStore`.
// Slow: it opens real nodes, also in worker threads.

import assert from 'node:assert/strict';
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { utf8Text } from '../../../src/base/bytes.ts';
import {
  type KommanderNode,
  openNode,
  type StartOptions,
  type StateMachine,
} from '../../../src/index.ts';
import { runningCallsMsMax } from '../../../src/node/replica/machine-store/managed-store.ts';
import { saveBackup } from '../../../src/offline/backup/directory.ts';
import { restoreBackup } from '../../../src/offline/backup/restore.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { nodeCluster, text } from '../../support/node-cluster.ts';
import { emptyStore, keyMachine } from '../../support/own-stores.ts';
import { realNodes } from '../../support/real-nodes.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const patient = { timeoutMs: 60_000 };
const keys = Array.from({ length: 12 }, (_, at) => `key-${at}`);

/** Machines that save their store when it is closed. A closed one fails at every use. */
function fileMachines() {
  const openPaths = new Set<string>();
  const stateMachine = (): StateMachine => {
    const closed = { index: Number.NaN, keys: undefined as never };
    const store = { ...closed };
    let file = '';
    return {
      ...keyMachine(store, true),
      async openReplicaStore(directory) {
        await setImmediate();
        file = join(directory, 'keys');
        assert.ok(!openPaths.has(file));
        if (!existsSync(file)) writeFileSync(file, JSON.stringify(emptyStore()));
        Object.assign(store, JSON.parse(readFileSync(file, 'utf8')));
        openPaths.add(file);
      },
      async closeReplicaStore() {
        await setImmediate();
        writeFileSync(file, JSON.stringify(store));
        Object.assign(store, closed);
        assert.ok(openPaths.delete(file));
      },
    };
  };
  return { openPaths, stateMachine };
}

async function fill(node: KommanderNode): Promise<void> {
  for (const key of keys) await node.route(key).replicate('add', key, { retry: true, ...patient });
}

async function expectKeys(node: KommanderNode): Promise<void> {
  for (const key of keys) {
    const { answer } = await node.route(key).query(text(''), patient);
    assert.equal(
      utf8Text(answer)
        .split(',')
        .filter((each) => each === key).length,
      1,
      key,
    );
  }
}

async function loneNode(t: TestContext, worker: boolean) {
  const nodes = await realNodes(['a'], t);
  const { openPaths, stateMachine } = fileMachines();
  const stateDirectory = temporaryDirectory(t);
  const open = (options: Partial<StartOptions> = { stateDirectory }) =>
    nodes.open('a', { stateMachine, worker, ...options });
  return { nodes, openPaths, stateDirectory, open };
}

test('a store that another node has open is refused, and a copy of it is not', async (t) => {
  const nodes = await realNodes(['a', 'b'], t);
  const [shared, copy] = [temporaryDirectory(t), temporaryDirectory(t)];
  const open = (nodeId: string, stateDirectory: string) =>
    nodes.open(nodeId, { stateMachine: fileMachines().stateMachine, stateDirectory });
  const [a, b] = await Promise.all([open('a', shared), open('b', temporaryDirectory(t))]);
  await fill(a);
  await b.close();
  await assert.rejects(open('b', shared), {
    code: 'APPLY_FAILED',
    message: /in use by another node/,
  });
  await a.close();
  cpSync(shared, copy, { recursive: true });
  for (const node of await Promise.all([open('a', shared), open('b', copy)]))
    await expectKeys(node);
});

test('the node keeps no file open for each store', {
  skip: !existsSync('/proc/self/fd'),
}, async (t) => {
  const { open, stateDirectory } = await loneNode(t, false);
  await using node = await open({ stateDirectory, partitions: 20 });
  await fill(node);
  const paths = readdirSync('/proc/self/fd').flatMap((name) => {
    try {
      return readlinkSync(`/proc/self/fd/${name}`);
    } catch {
      return [];
    }
  });
  assert.equal(paths.filter((path) => path.includes(basename(stateDirectory))).length, 2);
});

for (const worker of [false, true]) {
  test(`stores are opened, closed and deleted through a split, a merge and restarts (worker: ${worker})`, async (t) => {
    const { open, openPaths, stateDirectory } = await loneNode(t, worker);
    const first = await open();
    await fill(first);
    await first.splitPartition(1, patient);
    await first.close();
    assert.equal(openPaths.size, 0);
    const copy = temporaryDirectory(t);
    const folder = join(stateDirectory, 'partition-2.store');
    cpSync(folder, copy, { recursive: true });
    const second = await open();
    await expectKeys(second);
    await second.mergePartitions(1, 2, patient);
    await until(() => !readdirSync(stateDirectory).some((name) => name.includes('-2.')));
    assert.equal(openPaths.size, 1);
    await second.close();
    // As after a crash before the deletion, and during one.
    for (const path of [folder, `${folder}-deleted`]) cpSync(copy, path, { recursive: true });
    await using third = await open();
    await expectKeys(third);
    assert.deepEqual(readdirSync(stateDirectory), ['partition-1.store', 'stores.lock']);
  });

  test(`the store of another log is refused and kept, and a backup fills an empty one (worker: ${worker})`, async (t) => {
    const { nodes, open, openPaths, stateDirectory } = await loneNode(t, worker);
    const first = await open();
    await fill(first);
    const directory = join(temporaryDirectory(t), 'backup');
    await saveBackup(first.backup(), directory);
    await first.close();
    rmSync(nodes.at('a'), { recursive: true });
    const wal = durableWal({ path: nodes.at('a') });
    await restoreBackup({ directory, wal, nodeId: 'a', members: nodes.members });
    await assert.rejects(open(), { code: 'APPLY_FAILED', message: /belongs to another log/ });
    assert.equal(openPaths.size, 0);
    assert.match(
      readFileSync(join(stateDirectory, 'partition-1.store/data/keys'), 'utf8'),
      /key-11/,
    );
    await expectKeys(await open({}));
  });
}

test('beside a log in memory, the store ends with its node, and checkpoints take snapshots', async (t) => {
  const { open, openPaths } = await loneNode(t, false);
  const options = { wal: memoryWal(), trailingEntries: 0 };
  const node = await open(options);
  await fill(node);
  await node.checkpoint(1, patient);
  await until(() => node.status().partitions[1]?.compactedIndex);
  const paths = [...openPaths];
  await node.close();
  assert.deepEqual(
    paths.map((path) => existsSync(path)),
    [false],
  );
  await expectKeys(await open(options));
});

test("a store is deleted when its replica leaves, returns with it, and may be a peer's copy", async (t) => {
  const nodes = await realNodes(['a', 'b', 'c'], t);
  const { stateMachine } = fileMachines();
  const open = (nodeId: string) => nodes.open(nodeId, { stateMachine });
  const [a, b, c] = await Promise.all([open('a'), open('b'), open('c')]);
  const folderOf = (nodeId: string, id = 1) =>
    join(nodes.at(nodeId), `state/partition-${id}.store`);
  await fill(a);
  await a.setMembers({ c: 'none' }, { partitions: [1], ...patient });
  await until(() => !existsSync(folderOf('c')));
  await a.setMembers({ c: 'voter' }, { partitions: [1], ...patient });
  await a.splitPartition(1, patient);
  await Promise.all([c.read(1, patient), b.read(2, patient)]);
  await expectKeys(c);
  await Promise.all([b.close(), c.close()]);
  cpSync(folderOf('b', 2), folderOf('c'), { recursive: true });
  await assert.rejects(open('c'), /belongs to another log/);
  cpSync(folderOf('b'), folderOf('c'), { recursive: true });
  await expectKeys(await open('c'));
});

test('a store that cannot be opened, or lacks a method, is refused with the reason', async (t) => {
  const open = (change: object) =>
    openNode({
      data: temporaryDirectory(t),
      stateMachine: () => ({ ...fileMachines().stateMachine(), ...change }),
    });
  for (const name of ['openReplicaStore', 'closeReplicaStore', 'appliedIndex'])
    await assert.rejects(open({ [name]: undefined }), {
      code: 'INVALID_OPTION',
      message: new RegExp(`without ${name}`),
    });
  const openReplicaStore = () => Promise.reject(new Error('it is locked'));
  await assert.rejects(open({ openReplicaStore }), {
    code: 'APPLY_FAILED',
    message: /it is locked/,
  });
});

test('a store is not closed under a running query, unless that never ends', async () => {
  let isClosed = false;
  const machine = (): StateMachine => ({
    ...keyMachine(emptyStore()),
    query: () => new Promise(() => {}),
    openReplicaStore() {},
    closeReplicaStore() {
      isClosed = true;
    },
  });
  await using cluster = nodeCluster({ nodes: 1, machine });
  await cluster.openAll();
  await cluster.leader();
  void cluster.node('a').route('key').query(text(''));
  await cluster.run(10);
  const closing = cluster.node('a').close();
  await cluster.run(runningCallsMsMax / 2);
  assert.equal(isClosed, false);
  await cluster.drive(closing);
  assert.equal(isClosed, true);
});

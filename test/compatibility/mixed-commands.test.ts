// Commands become transactions once the last node of 0.12.0 is upgraded. Until then, and in the
// replay of their entries, they run as that release has run them. Slow: it loads a second release.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type * as library from '../../src/index.ts';
import type { KommanderNode } from '../../src/index.ts';
import type * as databases from '../../src/sqlite/index.ts';
import type { Database } from '../../src/sqlite/index.ts';
import { codeOf } from '../support/node-cluster.ts';
import { stores } from '../support/outbox.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { linkPackages, unpackCommit } from '../support/release-files.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { lastRelease } from './upgrades/releases.ts';

type Store = (typeof stores)[number];
type Release = Awaited<ReturnType<typeof loadRelease>>;

const wait = { timeoutMs: 60_000 };
const byKey = { key: (key: string) => key };

/** `slip` counts only without transactions: it refuses in memory, and has another key in SQLite. */
async function loadRelease(directory: string, store: Store) {
  const load = (file: string) => import(pathToFileURL(join(directory, 'src', file)).href);
  const { command, defineMachine, openNode, query } = (await load('index.ts')) as typeof library;
  const { sqlite } = (await load('sqlite/index.ts')) as typeof databases;
  const inMemory = defineMachine({
    initial: () => ({ count: 0 }),
    commands: {
      open: command(byKey, () => {}),
      slip: command(byKey, (state, _key, { refuse }) => {
        state.count += 1;
        refuse('NO');
      }),
    },
    queries: { count: query(byKey, (state) => state.count) },
  });
  const inTables = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE t (k, count)', keys: { t: 'k' } }),
    commands: {
      open: command(byKey, (db: Database, key) => void db.run('INSERT INTO t VALUES (?, 0)', key)),
      slip: command(byKey, (db: Database) => void db.run('UPDATE t SET count = count + 1')),
    },
    queries: { count: query(byKey, (db: Database) => db.get('SELECT count FROM t')?.count) },
  });
  return { openNode, service: (store === 'memory' ? inMemory : inTables) as typeof inMemory };
}

async function upgrade(t: TestContext, files: string, store: Store, ids: string[]): Promise<void> {
  const nodes = new Map<string, KommanderNode>();
  t.after(() => Promise.all([...nodes.values()].map((node) => node.close())));
  const directory = temporaryDirectory(t);
  const [released, present] = [await loadRelease(files, store), await loadRelease(root, store)];
  const ports = await freePorts(ids.length);
  const members = Object.fromEntries(ids.map((id, at) => [id, `127.0.0.1:${ports[at]}`]));
  async function start(nodeId: string, { openNode, service }: Release, worker = false) {
    await nodes.get(nodeId)?.close();
    const data = join(directory, nodeId);
    const options = { nodeId, members, data, worker, machines: { service }, logger() {} };
    const node = await openNode(options);
    nodes.set(nodeId, node);
    const { open, slip, count } = node.service(service);
    const countAfterSlip = async (): Promise<number> => {
      await slip('other', wait).catch((error: unknown) => assert.match(codeOf(error), /^COMMAND_/));
      return await count('own', wait);
    };
    return { node, open, countAfterSlip };
  }
  const [old, beside] = await Promise.all([
    start('a', released),
    ids.includes('b') ? start('b', present) : undefined,
  ]);
  await old.open('own', wait);
  const partitionId = old.node.partitionOf('', released.service);
  let count = 0;
  for (const leader of ids) {
    await old.node.transferLeadership(partitionId, leader, wait);
    assert.equal(await (beside ?? old).countAfterSlip(), ++count);
  }
  if (beside) assert.equal((await beside.node.verify(partitionId, wait)).outcome, 'equal');

  for (const worker of [true, false]) {
    const { node, countAfterSlip } = await start('a', present, worker);
    assert.equal(await countAfterSlip(), count);
    const isUsed = async () =>
      (await node.upgradeStatus()).wayBack.endedBy.includes('transactions');
    await until('the status tells that the way back has ended', isUsed);
    if (beside) assert.equal((await node.verify(partitionId, wait)).outcome, 'equal');
  }
}

test('commands are transactions from the first write after an upgrade on (slow)', async (t) => {
  const files = join(temporaryDirectory(t), 'released');
  mkdirSync(files);
  unpackCommit(lastRelease, files);
  linkPackages(lastRelease, files);
  for (const store of stores)
    for (const ids of [['a'], ['a', 'b']])
      await t.test(`in ${store}, on ${ids.length} nodes`, (inner) =>
        upgrade(inner, files, store, ids),
      );
});

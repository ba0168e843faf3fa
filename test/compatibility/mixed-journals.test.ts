// Nodes of the last release and of today keep equal journals side by side, although a consumer
// fails and the journal is full.
// Slow: it loads a second release.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type * as library from '../../src/index.ts';
import type { KommanderNode } from '../../src/index.ts';
import type * as databases from '../../src/sqlite/index.ts';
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

async function loadRelease(directory: string, store: Store) {
  const load = (file: string) => import(pathToFileURL(join(directory, 'src', file)).href);
  const { command, defineMachine, openNode, unchecked } = (await load(
    'index.ts',
  )) as typeof library;
  const { sqlite } = (await load('sqlite/index.ts')) as typeof databases;
  const kept: { readonly initial: () => object; readonly keyed?: true } =
    store === 'memory'
      ? { initial: () => new Map(), keyed: true }
      : { initial: sqlite({ schema: 'CREATE TABLE t (k)', keys: { t: 'k' } }) };
  const service = defineMachine({
    ...kept,
    journal: { keptMs: 0, keptBytes: 0, bytesMax: 4_096 },
    events: { said: unchecked<string>() },
    commands: {
      say: command({ key: (key: string) => key }, (_state: object, key, { emit }) =>
        emit('said', key),
      ),
    },
  });
  return { openNode, service };
}

/**
 * Lets a consumer fail at one key while twice the journal's size passes, and compares the replicas.
 * @returns whether it has lost that key's event
 */
async function isOvertaken(
  node: KommanderNode,
  { service }: Release,
  consumer: string,
): Promise<boolean | undefined> {
  const { say } = node.service(service);
  const ending = new AbortController();
  let [seenCount, hasEnded] = [0, false];
  const options = { consumer, from: 'now', attempts: 100, signal: ending.signal } as const;
  const handle = ({ event }: { readonly event: { readonly key: string } }): void => {
    if (event.key === 'stuck') throw new Error('rejected');
    seenCount += 1;
  };
  const consuming = node
    .consume(service, handle, { ...options, onError() {} })
    .catch((error: unknown) => {
      hasEnded = true;
      if ((error as { code?: string }).code !== 'CURSOR_GONE') throw error;
    });
  const statusOf = async () =>
    (await node.consumers(service, wait)).find(({ name }) => name === consumer);
  await until('the consumer exists', async () => hasEnded || (await statusOf()));
  await say('stuck', wait);
  for (let round = 0; round < 10; round++) {
    const wantedCount = seenCount + 10;
    await Promise.all(Array.from({ length: 10 }, () => say('other', wait)));
    await until('the consumer keeps up', () => hasEnded || seenCount >= wantedCount);
  }
  ending.abort();
  await consuming;
  assert.equal((await node.verify(node.partitionOf('', service), wait)).outcome, 'equal');
  return (await statusOf())?.isOvertaken;
}

async function upgrade(t: TestContext, files: string, store: Store): Promise<void> {
  const nodes = new Map<string, KommanderNode>();
  t.after(() => Promise.all([...nodes.values()].map((node) => node.close())));
  const directory = temporaryDirectory(t);
  const [released, present] = [await loadRelease(files, store), await loadRelease(root, store)];
  const [portA, portB] = await freePorts(2);
  const members = { a: `127.0.0.1:${portA}`, b: `127.0.0.1:${portB}` };
  async function start(nodeId: 'a' | 'b', { openNode, service }: Release) {
    await nodes.get(nodeId)?.close();
    const data = join(directory, nodeId);
    const node = await openNode({ nodeId, members, data, machines: { service }, logger() {} });
    nodes.set(nodeId, node);
    return node;
  }
  const [node] = await Promise.all([start('a', present), start('b', released)]);
  await node.service(present.service).say('first', wait);
  const partitionId = node.partitionOf('', present.service);
  for (const leader of ['a', 'b']) {
    await node.transferLeadership(partitionId, leader, wait);
    assert.equal(await isOvertaken(node, present, `led-by-${leader}`), false);
    // It would have the next round's commands refused.
    await node.removeConsumer(present.service, `led-by-${leader}`, wait);
  }
}

test('nodes of the last release and of today keep equal journals (slow)', async (t) => {
  const files = join(temporaryDirectory(t), 'released');
  mkdirSync(files);
  unpackCommit(lastRelease, files);
  linkPackages(lastRelease, files);
  for (const store of stores) await t.test(`in ${store}`, (inner) => upgrade(inner, files, store));
});

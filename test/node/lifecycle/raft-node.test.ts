// The Raft node by itself, and how services and backups are attached to it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { raftNodeOf } from '../../../src/node/node.ts';
import { checkedSettings, openRaftLayers } from '../../../src/node/opening.ts';
import { Life } from '../../../src/node/shared/life.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { nodeCluster, testSettings } from '../../support/node-cluster.ts';

test('three nodes without services and backups replicate, and explain themselves', async () => {
  await using cluster = nodeCluster();
  const members = { a: 'a:1', b: 'b:1', c: 'c:1' };
  const opening = Object.entries(members).map(async ([nodeId, listen]) => {
    let count = 0;
    const options = {
      ...testSettings,
      nodeId,
      listen,
      members,
      wal: memoryWal(),
      transport: cluster.network.transport(),
      clock: cluster.time,
      logger() {},
      stateMachine: () => ({ apply: (entries: readonly unknown[]) => entries.map(() => ++count) }),
    };
    const hooks = { publicNodeOf: raftNodeOf };
    return raftNodeOf(await openRaftLayers(options, checkedSettings(options), hooks));
  });
  const nodes = await cluster.drive(Promise.all(opening));
  const results: unknown[] = [];
  for (const node of nodes) {
    await cluster.drive(node.waitForReady());
    results.push((await cluster.drive(node.route('key').replicate('add', ''))).result);
    assert.deepEqual((await cluster.drive(node.explain())).reportedBy, ['a', 'b', 'c']);
    assert.ok(!('service' in node || 'backup' in node));
  }
  assert.deepEqual(results, [1, 2, 3]);
  await cluster.drive(Promise.all(nodes.map((node) => node.close())));
});

test('attachments tick in their order, until they are detached', () => {
  const life = new Life(async () => {});
  const ticks: string[] = [];
  const first = { tick: () => ticks.push('first') };
  life.attach(first);
  life.attach({ tick: () => ticks.push('second') });
  life.tick();
  life.detach(first);
  life.tick();
  assert.deepEqual(ticks, ['first', 'second', 'second']);
});

test('with nothing to drain, the layers begin to close before `close` returns', async () => {
  let isClosing = false;
  const life = new Life(async () => {
    isClosing = true;
  });
  life.attach({ beforeClose: () => undefined });
  const closing = life.close();
  assert.equal(isClosing, true);
  await closing;
});

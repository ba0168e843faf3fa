// A node that founded its cluster alone: it is told to use `join` once the cluster has grown, and
// on an empty directory it first listens for that cluster.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeOptions } from '../../../src/index.ts';
import { socketTransport } from '../../../src/transport/socket.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { joinAll, through } from '../../support/changing-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const reconnectMs = 10 * electionMs;
const foundings = { members: {}, bootstrapExpect: { bootstrapExpect: 1 } } as const;

/** A transport that says, as those with `security` do, how long peers may take to connect again. */
function secured({ network }: NodeCluster): Pick<NodeOptions, 'transport'> {
  return { transport: Object.assign(network.transport(), { _reconnectMs: reconnectMs }) };
}

async function emptied(partitions: number, founding: Partial<NodeOptions>): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes: 3, firstMembers: 1, partitions });
  await cluster.open('a', founding);
  await joinAll(cluster, 'bc');
  await cluster.crash('a');
  await cluster.seat('a').disk.wipe();
  return cluster;
}

function connectLate(cluster: NodeCluster, delayMs = reconnectMs): void {
  cluster.isolate(['a'], 'cut');
  cluster.time.setTimer(delayMs, () => cluster.network.heal());
}

async function assertRefused(cluster: NodeCluster): Promise<void> {
  const node = await cluster.open('a', secured(cluster));
  const error = await cluster.driveFailure(node.replicate(1, 'put', text('would be lost')));
  assert.equal(error.code, 'NODE_REPLACED');
}

async function hasListened(cluster: NodeCluster, options: Partial<NodeOptions>): Promise<boolean> {
  const sinceMs = cluster.time.monotonicMs();
  await cluster.open('a', options);
  return cluster.time.monotonicMs() - sinceMs >= reconnectMs;
}

async function adviceAt(cluster: NodeCluster, nodeId: string): Promise<string[]> {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  const advice = findings.filter(({ cause }) => cause === 'join-advised');
  return advice.map((each) => `${each.severity} ${each.nodeId}`);
}

for (const partitions of [1, 300]) {
  const mark = partitions > 1 ? ' (slow)' : '';

  test(`an emptied founder of ${partitions} partitions acknowledges nothing, however often it starts${mark}`, async () => {
    await using cluster = await emptied(partitions, {});
    for (let start = 0; start < 2; start++) {
      connectLate(cluster);
      await assertRefused(cluster);
      await cluster.close('a');
    }
  });

  test(`a new node of ${partitions} partitions listens only once, and not at the cost of a call${mark}`, async () => {
    await using cluster = nodeCluster({ nodes: 1, partitions });
    assert.equal(await hasListened(cluster, secured(cluster)), true);
    const hurried = { timeoutMs: electionMs / 2 };
    await cluster.drive(cluster.node('a').replicate(partitions, 'put', text('x'), hurried));
    await cluster.close('a');
    assert.equal(await hasListened(cluster, secured(cluster)), false);
  });
}

test('a blocked event loop does not use up the time to listen', async () => {
  await using cluster = await emptied(1, {});
  connectLate(cluster, 2.5 * reconnectMs);
  cluster.time.setTimer(electionMs, () => cluster.seat('a').clock?.pause());
  cluster.time.setTimer(2 * reconnectMs, () => cluster.seat('a').clock?.resume());
  await assertRefused(cluster);
});

test('an emptied founder with bootstrapExpect waits for its readmission', async () => {
  await using cluster = await emptied(1, foundings.bootstrapExpect);
  connectLate(cluster);
  const options = { bootstrapExpect: 1, joinTimeoutMs: 5 * electionMs, ...secured(cluster) };
  assert.equal((await cluster.driveFailure(cluster.begin('a', options))).code, 'NODE_WIPED');
});

test('the time to listen does not count against joinTimeoutMs', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  const options = { bootstrapExpect: 1, joinTimeoutMs: 5 * electionMs, ...secured(cluster) };
  assert.equal(await hasListened(cluster, options), true);
});

test('nodes may ask to join while the founder listens', async () => {
  await using cluster = nodeCluster({ nodes: 2, firstMembers: 1 });
  const opening = cluster.begin('a', secured(cluster));
  await cluster.open('b', through(cluster, 'a'));
  await cluster.drive((await opening).replicate(1, 'put', text('x')));
});

test('a node does not listen without security, among other first members, or on port 0', async () => {
  await using plain = nodeCluster({ nodes: 1 });
  assert.equal(await hasListened(plain, {}), false);
  await using three = nodeCluster();
  assert.equal(await hasListened(three, secured(three)), false);
  await using moving = nodeCluster({ nodes: 1 });
  assert.equal(
    await hasListened(moving, { ...secured(moving), listen: 'a:0', wal: memoryWal() }),
    false,
  );
});

for (const [name, founding] of Object.entries(foundings)) {
  test(`a founder with ${name} also listens if its log is in memory`, async () => {
    await using cluster = nodeCluster({ nodes: 1 });
    const options = { ...founding, ...secured(cluster), wal: memoryWal() };
    assert.equal(await hasListened(cluster, options), true);
  });

  test(`a founder with ${name} says why it waits, and warns of a long wait`, async () => {
    for (const [level, _reconnectMs] of Object.entries({ info: 3_000, warn: 5_000 })) {
      await using cluster = nodeCluster({ nodes: 1 });
      const transport = Object.assign(cluster.network.transport(), { _reconnectMs });
      const opening = cluster.begin('a', { ...founding, transport });
      await cluster.run(_reconnectMs);
      const event = cluster.seat('a').observed.find((it) => it.name.startsWith('listening-for'));
      assert.equal(event?.level, level);
      assert.match(String(event.fields.reason), /connectTimeoutMs/);
      await cluster.drive(opening);
    }
  });
}

test('a transport with security allows for an attempt to connect and for the pause after it', () => {
  const security = { mode: 'shared-secret', secrets: ['0123456789abcdef'.repeat(2)] } as const;
  assert.equal(socketTransport({ security })._reconnectMs, 3_000);
  assert.equal(socketTransport({ security, backoffMsMax: 5_000 })._reconnectMs, 7_000);
  assert.equal(socketTransport()._reconnectMs, undefined);
});

for (const [name, founding] of Object.entries(foundings))
  test(`every member of a grown cluster advises join until its founder gives up ${name}`, async () => {
    await using cluster = nodeCluster({ nodes: 3, firstMembers: 1 });
    await cluster.open('a', founding);
    assert.deepEqual(await adviceAt(cluster, 'a'), []);
    await joinAll(cluster, 'bc');
    for (const options of [founding, through(cluster, 'b')]) {
      const node = await cluster.restart('a', options);
      await cluster.run(3 * electionMs);
      const expected = options === founding ? ['warning a'] : [];
      for (const nodeId of 'abc') assert.deepEqual(await adviceAt(cluster, nodeId), expected);
      const isReported = node.report().findings.some(({ cause }) => cause === 'join-advised');
      assert.equal(isReported, options === founding);
    }
  });

test('the advice is only a note while all nodes share a host', async () => {
  await using cluster = nodeCluster({ nodes: 3, firstMembers: 1, settings: { balance: true } });
  await cluster.open('a', { host: 'one' });
  for (const [nodeId, host, severity] of [
    ['b', 'one', 'info'],
    ['c', 'two', 'warning'],
  ] as const) {
    await cluster.open(nodeId, { ...through(cluster, 'a'), host });
    await cluster.run(20 * electionMs);
    assert.deepEqual(await adviceAt(cluster, 'a'), [`${severity} a`]);
  }
});

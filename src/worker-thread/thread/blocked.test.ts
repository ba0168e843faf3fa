// What a node's thread does about an application that stays blocked, in virtual time.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { staticDiscovery } from '../../discovery/static.ts';
import type { Layers } from '../../node/layers.ts';
import { partitionOf } from '../../node/replica/replicas.ts';
import { pauseApplying } from '../../node/replica/units/stages.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { memoryNetwork } from '../../transport/memory.ts';
import { memoryWal } from '../../wal/memory.ts';
import { nodeOf, openLayers } from '../../whole-node/node.ts';
import type { ChannelToApplication } from '../protocol.ts';
import { StandIns } from './machines.ts';
import { Notices, noticeLimits } from './notices.ts';
import { watchApplication } from './watchdog.ts';

/** It answers the calls so far at each `wake`. */
function blockedApplication() {
  const told: unknown[] = [];
  const waiting: (() => void)[] = [];
  const channel = {
    tell: (_: string, first: unknown) => told.push(first),
    call: () => new Promise<void>((resolve) => waiting.push(resolve)),
    callSync: () => undefined,
  } as unknown as ChannelToApplication;
  const wake = async () => {
    for (const answer of waiting.splice(0)) answer();
  };
  return { channel, told, wake };
}

async function ledPair(t: TestContext) {
  const clock = virtualClock();
  const network = memoryNetwork();
  const members = { a: 'a:1', b: 'b:1' };
  const opening = Object.entries(members).map(([nodeId, listen]) => {
    const adapters = {
      wal: memoryWal(),
      transport: network.transport(),
      discovery: staticDiscovery(members),
    };
    const electionPriority = nodeId === 'a' ? 3 : 1;
    return openLayers({ nodeId, listen, clock, seed: 1, electionPriority, ...adapters }, nodeOf);
  });
  await clock.run(3_000);
  const hosts = await Promise.all(opening);
  t.after(() => Promise.all([...hosts.map((layers) => nodeOf(layers).close()), clock.run(5_000)]));
  return { clock, layers: hosts[0] as Layers };
}

test('after ten election timeouts in a row, the node hands its leaderships over and counts as slow (slow)', async (t) => {
  const { clock, layers } = await ledPair(t);
  const { channel, wake } = blockedApplication();
  const node = nodeOf(layers);
  void watchApplication(channel, layers);
  await clock.run(9_500);
  await wake();
  await clock.run(10_000);
  assert.deepEqual([node.leaderOf(0), node.leaderOf(1)], ['a', 'a']);
  await clock.run(1_000);
  assert.deepEqual([node.leaderOf(0), node.leaderOf(1)], ['b', 'b']);
  const [{ nodes }] = await Promise.all([node.explainBalance(), clock.run(1_000)]);
  assert.deepEqual(
    nodes.map(({ state }) => state),
    ['slow', 'healthy'],
  );
});

test('a leader that lags because its application is blocked is left to the watchdog (slow)', async (t) => {
  const { clock, layers } = await ledPair(t);
  const node = nodeOf(layers);
  void watchApplication(blockedApplication().channel, layers);
  const { promise: taken, resolve: take } = Promise.withResolvers<void>();
  void pauseApplying(
    layers.replicas,
    partitionOf(layers.replicas, 1),
    'awaitingListeners',
    () => taken,
  );
  void node.replicate(1, 'type', new Uint8Array(1)).catch(() => {});
  await clock.run(8_000);
  assert.deepEqual([node.status().partitions[1]?.lagging, node.leaderOf(1)], [true, 'a']);
  take();
});

test('lines of the log and events beyond their limits are dropped and counted (slow)', async (t) => {
  const { layers } = await ledPair(t);
  const { channel, told, wake } = blockedApplication();
  const notices = new Notices(channel);
  notices.listen(layers, 'partitionsChanged', true);
  for (const [kind, max, send] of [
    ['log', noticeLimits.linesMax, () => notices.log({ level: 'info', name: 'x', fields: {} })],
    [
      'events',
      noticeLimits.eventsMax,
      () => layers.events.emit('partitionsChanged', { version: 1 }),
    ],
  ] as const) {
    for (let count = 0; count < max + 3; count++) send();
    assert.equal(told.splice(0).length, max);
    await wake();
    assert.deepEqual(told.pop(), {
      level: 'error',
      name: 'notices-dropped',
      fields: { kind, count: 3 },
    });
    send();
    assert.equal(told.splice(0).length, 1);
  }
});

test('64 MiB of queries wait, and further ones are refused', async () => {
  const { channel, wake } = blockedApplication();
  const machine = new StandIns(channel)
    .factories({ hasMachines: true, names: [], initialFields: [], fingerprints: [] })
    .stateMachine?.(1);
  const request = new Uint8Array(1_048_576);
  const query = async () => machine?.query?.(request);
  const waiting = Array.from({ length: 64 }, query);
  await assert.rejects(query(), { code: 'QUEUE_FULL' });
  await Promise.all([...waiting, wake()]);
  await Promise.all([query(), wake()]);
});

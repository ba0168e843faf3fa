// What the log says about peers that start, stop and crash. Only a fault is a warning.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { must } from '../../../src/base/assert.ts';
import { KommanderError } from '../../../src/base/errors.ts';
import { thresholds } from '../../../src/base/thresholds.ts';
import { lostAfterTimeouts } from '../../../src/cluster/placement.ts';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import { openNode } from '../../../src/index.ts';
import { failNode } from '../../../src/node/failing.ts';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import { grpcTransport } from '../../../src/transport/grpc.ts';
import { networkTransport } from '../../../src/transport/network-transport.ts';
import type { ConnectionEvents } from '../../../src/transport/outbound/peer-lane.ts';
import { restTransport } from '../../../src/transport/rest.ts';
import { checkedOptions } from '../../../src/transport/shared/transport-options.ts';
import { socketTransport } from '../../../src/transport/socket.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { freePorts } from '../../support/ports.ts';

const down = 'connect ECONNREFUSED 127.0.0.1:1';
const reset = 'read ECONNRESET';
const refusals = [
  'NOT_AUTHENTICATED: the secret is wrong',
  'WRONG_CLUSTER: node b belongs to another cluster',
  'self-signed certificate in certificate chain',
  'certificate has expired',
];
const silentMs = thresholds.silentElections * electionMs;

function lossesAt(cluster: NodeCluster, nodeId: string): unknown[] {
  const { observed } = cluster.seat(nodeId);
  return observed
    .filter(({ name }) => name === 'peer-disconnected')
    .map(({ level, fields }) => [level, fields]);
}

async function runningCluster(): Promise<NodeCluster> {
  const cluster = nodeCluster();
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  return cluster;
}

for (const [role, peer] of [
  ['leader', 'a'],
  ['follower', 'c'],
] as const) {
  test(`the graceful stop of a ${role} is no warning, and its next crash is one`, async () => {
    await using cluster = await runningCluster();
    await cluster.close(peer);
    await cluster.run(electionMs);
    await cluster.open(peer);
    await cluster.run(electionMs);
    await cluster.crash(peer);
    await cluster.run(electionMs);
    assert.deepEqual(lossesAt(cluster, 'b'), [
      ['info', { peer, isGraceful: true }],
      ['warn', { peer }],
    ]);
  });
}

test('a node that closes while no time passes has announced its stop', async () => {
  await using cluster = nodeCluster();
  await Promise.all(cluster.nodeIds.map((nodeId) => cluster.begin(nodeId, { wal: memoryWal() })));
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  await cluster.run(electionMs);
  await cluster.node('c').close();
  await cluster.run(electionMs);
  assert.deepEqual(lossesAt(cluster, 'b'), [['info', { peer: 'c', isGraceful: true }]]);
});

test('a node that has failed does not announce a graceful stop', async () => {
  await using cluster = await runningCluster();
  const failure = new KommanderError('a test', { code: 'INTERNAL_ERROR' });
  failNode(must(cluster.seat('c').layers, 'it runs'), failure);
  await cluster.close('c');
  await cluster.run(electionMs);
  assert.deepEqual(lossesAt(cluster, 'b'), [['warn', { peer: 'c' }]]);
});

for (const makeTransport of [socketTransport, grpcTransport, restTransport]) {
  test(`a node with nothing to finish still announces its stop over ${makeTransport.name} (slow)`, async (t) => {
    const [first, second] = await freePorts(2);
    const members = { a: `127.0.0.1:${first}`, b: `127.0.0.1:${second}` };
    const lost = Promise.withResolvers<ObservedEvent>();
    const open = async (nodeId: 'a' | 'b') => {
      const node = await openNode({
        ...{ nodeId, listen: members[nodeId], discovery: staticDiscovery(members) },
        ...{ wal: memoryWal(), transport: makeTransport() },
        electionPriority: nodeId === 'a' ? 1 : 0,
        logger(event) {
          if (nodeId === 'a' && event.name === 'peer-disconnected') lost.resolve(event);
        },
      });
      t.after(() => node.close());
      for (const id of [0, 1]) await node.waitForLeader(id);
      return node;
    };
    const [, follower] = await Promise.all([open('a'), open('b')]);
    await follower.close();
    assert.deepEqual((await lost.promise).fields, { peer: 'b', isGraceful: true });
  });
}

/** Node a with a network transport, whose attempts to reach its peer b end as the test says. */
async function nodeWithPeer(t: TestContext) {
  const cluster = nodeCluster({ nodes: 2 });
  const established = new Set<ConnectionEvents>();
  let failure: string | undefined = down;
  const transport = networkTransport(
    checkedOptions({ seed: 1, backoffMsMin: 10, backoffMsMax: 10 }),
    {
      connector:
        () =>
        ({ context }, _target, events) => {
          context.clock.defer(() => {
            if (failure !== undefined) return events.onLost(failure);
            established.add(events);
            const { clusterId } = context.identity;
            const answer = { clusterId, nodeId: 'b', incarnation: 1, protocolVersion: 2 };
            events.onAccepted(answer, { trySend: () => true, waitingCount: 0 });
          });
          const close = (): void => void established.delete(events);
          return { finish: close, close };
        },
    },
  );
  const discovery = staticDiscovery({ a: '127.0.0.1:2', b: '127.0.0.1:1' });
  t.after(async () => {
    await transport.close();
    await cluster[Symbol.asyncDispose]();
  });
  /** The port is real, and no virtual time may pass while it is opened or closed. */
  const settle = async (work: Promise<unknown>): Promise<void> => {
    const isDone = work.then(() => true);
    while (!(await Promise.race([isDone, setImmediate(false)]))) await cluster.run(0);
  };
  const adapters = { transport, discovery, wal: memoryWal() };
  await settle(cluster.begin('a', { ...adapters, listen: '127.0.0.1:0' }));
  const seat = cluster.seat('a');
  const layers = must(seat.layers, 'it runs');
  const unreachable = (wanted: ObservedEvent['level']): unknown[] =>
    seat.observed
      .filter(({ level, name }) => level === wanted && name === 'peer-unreachable')
      .map(({ fields }) => fields.reason);
  const lose = (reason: string): void => {
    failure = reason;
    for (const events of [...established]) events.onLost(reason);
  };
  return {
    ...{ cluster, layers, unreachable, lose, settle },
    connect: async (): Promise<void> => {
      failure = undefined;
      await cluster.until(() => layers.peers.table.get('b')?.isConnected === true, 'b is there');
    },
    announceStop: () => layers.peers.topicHandlers.get('stopping')?.answer({}, 'b'),
    /** Long enough for another attempt to connect. */
    attempt: () => cluster.run(30),
  };
}

test('a peer that has not started is a warning only when it stays away', async (t) => {
  const { cluster, unreachable } = await nodeWithPeer(t);
  await cluster.run(silentMs - electionMs / 2);
  assert.deepEqual([unreachable('debug'), unreachable('warn')], [[down], []]);
  await cluster.run(electionMs);
  assert.deepEqual([unreachable('debug'), unreachable('warn')], [[down], [down]]);
});

test('at the start, every failure but a closed port is a warning at once', async (t) => {
  const { unreachable, lose, attempt } = await nodeWithPeer(t);
  for (const reason of [reset, 'getaddrinfo ENOTFOUND b', ...refusals]) {
    lose(reason);
    await attempt();
    assert.equal(unreachable('warn').at(-1), reason);
  }
});

test('a crash is a warning at once, also right after the start', async (t) => {
  const { unreachable, connect, lose } = await nodeWithPeer(t);
  await connect();
  lose(down);
  assert.deepEqual(unreachable('warn'), [down]);
});

test('a peer that has stopped gracefully is a warning when a restart should be over', async (t) => {
  const { cluster, unreachable, connect, announceStop, lose, attempt } = await nodeWithPeer(t);
  await attempt();
  await connect();
  announceStop();
  for (const reason of [reset, 'no answer within 2000 ms', down]) {
    lose(reason);
    await attempt();
  }
  await cluster.run((lostAfterTimeouts - 3) * electionMs);
  assert.deepEqual(unreachable('warn'), []);
  assert.equal(unreachable('debug').filter((reason) => reason === down).length, 2);
  await cluster.run(4 * electionMs);
  assert.deepEqual(unreachable('warn'), [down]);
});

test('a peer that returns from a graceful stop and refuses this node is a warning at once', async (t) => {
  const { cluster, unreachable, connect, announceStop, lose, attempt } = await nodeWithPeer(t);
  await connect();
  announceStop();
  lose(reset);
  for (const reason of refusals) {
    lose(reason);
    await attempt();
  }
  assert.deepEqual(unreachable('warn'), refusals);
  // A peer that does not accept this node's certificate may only drop the connection.
  lose(down);
  await cluster.run(silentMs);
  lose(reset);
  await attempt();
  assert.deepEqual(unreachable('warn'), [...refusals, reset]);
});

test('a node that is closing does not warn of peers that go before it', async (t) => {
  const { cluster, layers, unreachable, connect, lose, settle } = await nodeWithPeer(t);
  await connect();
  const closing = cluster.node('a').close();
  assert.equal(layers.node.state, 'closing');
  lose(reset);
  await settle(closing);
  assert.deepEqual(unreachable('warn'), []);
  assert.deepEqual(lossesAt(cluster, 'a'), [['info', { peer: 'b' }]]);
});

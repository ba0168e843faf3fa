// Where members are reached: what they announce, and what others pass on.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import type { GenesisItem } from '../../../src/ports/transport.ts';
import { fakeMember } from '../../support/fake-member.ts';
import { electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

test('a member that moved tells its peers where it is reached now (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  await cluster.close('b');
  const moved = '127.0.0.1:7777';
  const node = await cluster.open('b', { listen: moved, advertise: moved });
  await cluster.until(
    () =>
      cluster
        .node('a')
        .status()
        .roster.every(({ reachable }) => reachable),
    'everybody reaches everybody',
  );
  await cluster.drive(node.replicate(1, 'put', text('from the new place')));
  await cluster.converge();
});

test('members that move at the same time find each other through the one that stayed (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  await cluster.close('b');
  await cluster.close('c');
  const places = { b: '127.0.0.1:7777', c: '127.0.0.1:8888' };
  for (const [nodeId, moved] of Object.entries(places)) {
    await cluster.open(nodeId, { listen: moved, advertise: moved });
  }
  const isReached = (from: string, to: string): boolean =>
    cluster
      .node(from)
      .status()
      .roster.find(({ nodeId }) => nodeId === to)?.reachable === true;
  await cluster.until(() => isReached('b', 'c') && isReached('c', 'b'), 'b and c reach each other');
  await cluster.crash('a');
  await cluster.leader();
  await cluster.drive(cluster.node('b').replicate(1, 'put', text('without a')));
});

test('of two addresses of a member the one of its later start counts, whoever passes it on (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  const endpointOf = (nodeId: string): string | undefined =>
    cluster
      .node('a')
      .status()
      .roster.find((member) => member.nodeId === nodeId)?.endpoint;
  const moved = '127.0.0.1:7777';
  await cluster.restart('c', { listen: moved, advertise: moved });
  await cluster.until(() => endpointOf('c') === moved, 'a knows where c is');
  const said: GenesisItem[] = [];
  cluster.network.dropWhen(({ from, frame }) => {
    if (from !== 'b') return false;
    for (const item of frame.items) if (item.kind === 'genesis') said.push(item);
    return false;
  });
  await cluster.restart('b');
  await cluster.run(electionMs);
  const [own = assert.fail('b has introduced itself')] = said;
  const b = await fakeMember(cluster, 'b');
  const passOn = (endpoint: string, startedAt: number): void =>
    b.say('a', { ...own, addresses: [{ nodeId: 'c', endpoint, startedAt }] });
  passOn('127.0.0.1:9', 1);
  await cluster.run(electionMs);
  assert.equal(endpointOf('c'), moved, 'what b knew before is outdated');
  passOn('127.0.0.1:10', Number.MAX_SAFE_INTEGER);
  await cluster.time.settle();
  assert.equal(endpointOf('c'), '127.0.0.1:10');
  await cluster.until(() => endpointOf('c') === moved, 'a finds c at its committed address again');
});

test('a member that returns to its first address is found there, without a word about it in its options (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  const first = cluster.seat('c').endpoint;
  const moved = '127.0.0.1:7777';
  const isReachedAt = (endpoint: string): boolean =>
    ['a', 'b'].every((nodeId) =>
      cluster
        .node(nodeId)
        .status()
        .roster.some((member) => member.endpoint === endpoint && member.reachable),
    );
  await cluster.restart('c', { listen: moved, advertise: moved });
  await cluster.until(() => isReachedAt(moved), 'c is found where it moved');
  await cluster.restart('c', { listen: first });
  await cluster.until(() => isReachedAt(first), 'c is found where it was first');
});

test('a move is passed on at once to a member that the moved one cannot reach', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  const moved = '127.0.0.1:7777';
  cluster.network.setLink('b', 'c', 'cut');
  cluster.network.setLink('c', 'b', 'cut');
  await cluster.restart('b', { listen: moved, advertise: moved });
  await cluster.until(
    () =>
      cluster
        .node('c')
        .status()
        .roster.some(({ endpoint }) => endpoint === moved),
    'c hears from a where b is',
  );
});

test('members whose discovery has their new addresses do not announce their first ones (slow)', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.leader();
  for (const nodeId of cluster.nodeIds) await cluster.close(nodeId);
  const moved = { a: '127.0.0.1:11', b: '127.0.0.1:12', c: '127.0.0.1:13' };
  for (const [nodeId, listen] of Object.entries(moved))
    await cluster.open(nodeId, { listen, discovery: staticDiscovery(moved) });
  await cluster.run(10 * electionMs);
  const { roster, rosterVersion } = cluster.node('a').status();
  assert.deepEqual(
    roster.map(({ endpoint }) => endpoint),
    Object.values(moved),
  );
  assert.equal(rosterVersion, 3);
});

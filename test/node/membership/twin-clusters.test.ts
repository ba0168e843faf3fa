// Two clusters that were formed from the same list of members have the same id. When a node of one
// gets an address of the other, neither takes anything from the other, and nobody stops.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import type { Transport } from '../../../src/ports/transport.ts';
import { withoutDirectories } from '../../../src/testing/simulation/faults/twin.ts';
import { joinAll } from '../../support/changing-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const members = ['a', 'b', 'c'];
const ourHosts = { a: 'ours:1', b: 'ours:2', c: 'ours:3' };
const theirHosts = { a: 'theirs:1', b: 'theirs:2', c: 'theirs:3' };
type Hosts = Record<string, string>;
type Wrap = (transport: Transport) => Transport;

function open(cluster: NodeCluster, nodeId: string, hosts: Hosts, wrap: Wrap = (same) => same) {
  const transport = wrap(cluster.network.transport());
  const listen = hosts[nodeId] ?? '';
  const discovery = staticDiscovery(hosts);
  const opened = cluster.open(nodeId, { members, listen, advertise: listen, discovery, transport });
  cluster.seat(nodeId).transport = transport;
  return opened;
}

async function form(cluster: NodeCluster, hosts: Hosts, wrap?: Wrap) {
  for (const nodeId of members) await open(cluster, nodeId, hosts, wrap);
  await cluster.makeLeader('a');
}

const write = (cluster: NodeCluster, nodeId: string, value: string) =>
  cluster.drive(cluster.node(nodeId).replicate(1, 'put', text(value)));

async function expectUntouched(cluster: NodeCluster, nodeIds: string, term: number | undefined) {
  for (const nodeId of nodeIds) {
    const { state, failure, partitions } = cluster.node(nodeId).status();
    assert.equal(state, 'running', `${nodeId}: ${failure}`);
    assert.equal(partitions[1]?.term, term, `the term of ${nodeId}`);
    await write(cluster, nodeId, 'later');
  }
  await cluster.converge();
}

const termOf = (cluster: NodeCluster) => cluster.node('a').status().partitions[1]?.term;

const histories: Record<string, (theirs: NodeCluster, wrap?: Wrap) => Promise<unknown>> = {
  'a later term': async (theirs) => {
    for (const nodeId of 'baba') await theirs.makeLeader(nodeId);
  },
  'a readmission': async (theirs, wrap) => {
    await theirs.crash('b');
    await theirs.seat('b').disk.wipe();
    await open(theirs, 'b', theirHosts, wrap);
    await theirs.run(5 * electionMs);
    await theirs.drive(theirs.node('a').readmit('b'));
    await theirs.run(10 * electionMs);
  },
  'a further member': (theirs) => joinAll(theirs, 'd', { join: [theirHosts.a] }),
};

for (const [history, makeHistory] of Object.entries(histories))
  for (const wrap of [undefined, withoutDirectories])
    for (const mover of ['our', 'their'])
      test(`a twin with ${history}${wrap ? ' and an earlier handshake' : ''} disturbs nobody when ${mover} node gets a used address (slow)`, async () => {
        await using ours = nodeCluster();
        const { time, network } = ours;
        await using theirs = nodeCluster({ time, network, nodes: 4, firstMembers: 3, seed: 2 });
        await form(ours, ourHosts);
        await form(theirs, theirHosts, wrap);
        assert.equal(ours.node('a').status().clusterId, theirs.node('a').status().clusterId);
        await makeHistory(theirs, wrap);
        for (const cluster of [ours, theirs]) await cluster.crash('c');
        await write(theirs, 'a', 'theirs');
        const [ourTerm, theirTerm] = [termOf(ours), termOf(theirs)];
        if (mover === 'our') await open(ours, 'c', { ...ourHosts, c: theirHosts.c });
        else {
          // Their nodes get there first.
          for (const nodeId of 'ab') ours.seat(nodeId).transport?.setPeer('c', undefined);
          await open(theirs, 'c', { ...theirHosts, c: ourHosts.c }, wrap);
          await ours.run(electionMs);
          for (const nodeId of 'ab') ours.seat(nodeId).transport?.setPeer('c', ourHosts.c);
        }
        await ours.run(10 * electionMs);
        await expectUntouched(ours, mover === 'our' ? 'abc' : 'ab', ourTerm);
        await expectUntouched(theirs, mover === 'our' ? 'ab' : 'abc', theirTerm);
      });

test('a node that reaches only a twin says that it is another cluster', async () => {
  await using ours = nodeCluster();
  await using theirs = nodeCluster({ time: ours.time, network: ours.network, seed: 2 });
  await form(ours, ourHosts);
  await form(theirs, theirHosts);
  for (const nodeId of members) await ours.crash(nodeId);
  await open(ours, 'a', { ...theirHosts, a: ourHosts.a });
  await ours.run(5 * electionMs);
  const refusal = ours.seat('a').observed.find(({ name }) => name === 'peer-refused');
  assert.equal(refusal?.fields.code, 'WRONG_CLUSTER');
  assert.match(String(refusal.fields.message), /another cluster .* same list of members/);
  assert.equal(ours.node('a').status().state, 'running');
});

test('an empty node that both twins call stops neither', async () => {
  await using ours = nodeCluster();
  await using theirs = nodeCluster({ time: ours.time, network: ours.network, seed: 2 });
  await form(ours, ourHosts);
  await form(theirs, theirHosts);
  for (const cluster of [ours, theirs]) await cluster.crash('c');
  await theirs.seat('c').disk.wipe();
  const terms = [termOf(ours), termOf(theirs)];
  await open(theirs, 'c', { ...theirHosts, c: ourHosts.c });
  for (const nodeId of 'ab') theirs.seat(nodeId).transport?.setPeer('c', ourHosts.c);
  await ours.run(10 * electionMs);
  await expectUntouched(ours, 'ab', terms[0]);
  await expectUntouched(theirs, 'ab', terms[1]);
});

test('a twin that is still forming moves no member to its own addresses', async () => {
  await using ours = nodeCluster();
  await using theirs = nodeCluster({ time: ours.time, network: ours.network, seed: 2 });
  await form(ours, ourHosts);
  await ours.crash('c');
  const term = termOf(ours);
  for (const nodeId of 'bc') await open(theirs, nodeId, theirHosts);
  await ours.run(electionMs);
  theirs.seat('c').transport?.setPeer('a', ourHosts.a);
  await ours.run(10 * electionMs);
  const lost = ours.seat('a').observed.filter(({ name }) => name === 'peer-disconnected');
  assert.deepEqual(
    lost.map(({ fields }) => fields.peer),
    ['c'],
  );
  await expectUntouched(ours, 'ab', term);
});

test('a node that is told to join both twins joins neither', async () => {
  await using ours = nodeCluster({ nodes: 4, firstMembers: 3 });
  await using theirs = nodeCluster({ time: ours.time, network: ours.network, seed: 2 });
  await form(ours, ourHosts);
  await form(theirs, theirHosts);
  const error = await ours.driveFailure(ours.begin('d', { join: [ourHosts.a, theirHosts.a] }));
  assert.equal(error.code, 'WRONG_CLUSTER');
});

test('a cluster that has shrunk to one node is not taken for a founder without its disk', async () => {
  await using ours = nodeCluster();
  const { time, network } = ours;
  await using theirs = nodeCluster({ time, network, nodes: 4, firstMembers: 3, seed: 2 });
  await form(ours, ourHosts);
  await form(theirs, theirHosts, withoutDirectories);
  await joinAll(theirs, 'd', { join: [theirHosts.a] });
  await ours.drive(ours.node('a').setMembers({ b: 'removed', c: 'removed' }));
  for (const nodeId of 'bc') await ours.crash(nodeId);
  const term = termOf(ours);
  theirs.seat('b').transport?.setPeer('a', ourHosts.a);
  await ours.run(5 * electionMs);
  await expectUntouched(ours, 'a', term);
});

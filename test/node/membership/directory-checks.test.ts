// What a node concludes from the data directories that a caller names. These checks back each other
// up, so the scenarios of twin-clusters.test.ts still pass if only one of them is broken.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { KommanderError } from '../../../src/base/errors.ts';
import { reportTwin } from '../../../src/node/control/gossip/directories.ts';
import { directoryChecks, isTwinAt, speaksForMember } from '../../../src/node/control/index.ts';
import { noteRefused, receiveFrame } from '../../../src/node/inbox.ts';
import { isTwin } from '../../../src/node/shared/index.ts';
import type { Caller } from '../../../src/ports/directories.ts';
import type { GenesisItem } from '../../../src/ports/transport.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const earlier: Caller = { nodeId: 'b', startId: 'other' };
const empty: Caller = { ...earlier, directories: ['0e'] };
const twin: Caller = { ...earlier, directories: ['0b', '0a', '0c'] };

/** Opens the nodes, and returns the parts of node a. */
async function open(cluster: NodeCluster, nodeIds = 'abc') {
  for (const nodeId of nodeIds) await cluster.open(nodeId);
  await cluster.run(3 * electionMs);
  const layers = must(cluster.seat('a').layers, 'a is open');
  const { control } = layers;
  const { recordHash, admissions } = layers.cluster.genesis;
  const twinGossip: GenesisItem = {
    kind: 'genesis',
    endpoint: undefined,
    addresses: undefined,
    starts: undefined,
    recordHash,
    complete: true,
    acceptances: ['a', 'b', 'c'].map((nodeId, at) => ({
      nodeId,
      nonce: `0${nodeId}`,
      replicaId: at + 1,
    })),
  };
  return {
    layers,
    control,
    checks: directoryChecks(() => control),
    member: { nodeId: 'b', startId: 'own', directories: [admissions.get('b')?.nonce ?? ''] },
    hearTwin: (caller?: Caller) =>
      receiveFrame(layers, 'b', { timestamp: 1, items: [twinGossip] }, caller),
  };
}

test('a process without the directory of a member neither deposes a leader nor counts as contact', async () => {
  await using cluster = nodeCluster();
  const { layers, member } = await open(cluster);
  await cluster.makeLeader('a');
  await cluster.crash('b');
  await cluster.run(electionMs);
  const message = {
    type: 'appendEntries',
    from: 2,
    to: 1,
    term: 99,
    prevLogIndex: 0,
    prevLogTerm: 0,
    entries: [],
    leaderCommit: 0,
  } as const;
  const frame = { timestamp: 1, items: [{ kind: 'raft', partitionId: 1, message }] } as const;
  for (const caller of [earlier, empty, twin, member]) {
    const before = { ...layers.peers.table.get('b') };
    receiveFrame(layers, 'b', frame, caller);
    if (caller !== member) assert.deepEqual(layers.peers.table.get('b'), before);
    await cluster.time.settle();
    assert.equal(cluster.node('a').isLeader(1), caller !== member);
  }
});

test("a twin's gossip silences the member only if the transport cannot tell them apart", async () => {
  await using cluster = nodeCluster();
  const { control, member, hearTwin } = await open(cluster);
  hearTwin(earlier);
  assert.equal(speaksForMember(control, 'b', member), true);
  hearTwin();
  assert.equal(speaksForMember(control, 'b'), false);
});

test('a member displaces a stranger, and nobody displaces a member', async () => {
  await using cluster = nodeCluster();
  const { checks, member } = await open(cluster);
  for (const other of [earlier, empty, twin, member]) {
    assert.equal(checks.displaces(member, other), other !== member);
    assert.equal(checks.displaces(other, member), false);
    assert.equal(checks.isOfOtherCluster(other), other === twin);
  }
});

test('a node without a cluster believes no caller, and refuses only a copy or an empty rival', async () => {
  await using cluster = nodeCluster();
  const { control, checks } = await open(cluster, 'a');
  assert.equal(speaksForMember(control, 'b', earlier), false);
  assert.equal(checks.isOfOtherCluster(twin), false);
  assert.equal(checks.displaces(twin, empty), true);
  assert.equal(checks.displaces(twin, twin), false);
  assert.equal(checks.displaces(empty, twin), false);
});

test('a lone founder lets another cluster speak, but yields only to one that has grown', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  const { checks, hearTwin } = await open(cluster, 'a');
  assert.equal(checks.isOfOtherCluster(twin), false);
  hearTwin(twin);
  assert.equal(cluster.node('a').status().state, 'running');
});

test('a caller names its own directory, that of the peer, and the lineage', async () => {
  await using cluster = nodeCluster();
  const { control, member } = await open(cluster);
  const lineage = '12345678'.split('');
  const known = { ...control.cluster, roster: { ...control.cluster.roster, lineage } };
  const named = directoryChecks(() => ({ ...control, cluster: known })).namedTo('b');
  assert.deepEqual(named, [control.gossip.ownStart.nonce, ...member.directories, ...lineage]);
});

test('a cluster whose id is unique has no twin', async () => {
  await using cluster = nodeCluster();
  const { genesis, roster } = (await open(cluster)).control.cluster;
  const record = { ...genesis.record, version: 1 };
  assert.equal(isTwin({ genesis: { ...genesis, record }, roster }, ['0b']), false);
});

test('a peer that does not answer is taken for a twin only after one was met', async () => {
  await using cluster = nodeCluster();
  const { control } = await open(cluster);
  assert.equal(await cluster.drive(isTwinAt(control, 'nobody:1')), false);
  reportTwin(control, 'b');
  assert.equal(await cluster.drive(isTwinAt(control, 'nobody:1')), true);
});

test('a node that is closed while it checks a refusal does not fail', async (t) => {
  await using cluster = nodeCluster();
  const { layers } = await open(cluster);
  const details = { nodeId: 'a', peer: 'b' };
  const failNode = t.mock.fn();
  const error = new KommanderError('a copy', { code: 'NODE_COPIED', details });
  noteRefused({ ...layers, failNode }, 'b', error);
  await cluster.close('a');
  await cluster.run(10 * electionMs);
  assert.equal(failNode.mock.callCount(), 0);
});

// A node that sends but no longer hears holds nobody back: neither as a candidate, nor as the
// leader that a slow election has made it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemoryDelivery } from '../../../src/transport/memory.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const survivors = ['b', 'c', 'd', 'e'];

function hasVote({ frame }: MemoryDelivery): boolean {
  return frame.items.some(
    (item) =>
      item.kind === 'raft' && item.message.type === 'requestVoteResponse' && !item.message.preVote,
  );
}

/** Crashes the leader `a`, and returns a candidate that has waited so long for its votes. */
async function waitingCandidate(cluster: NodeCluster, elections: number): Promise<string> {
  await cluster.makeLeader('a');
  await cluster.converge();
  cluster.network.dropWhen(hasVote);
  await cluster.crash('a');
  const isCandidate = (id: string) => cluster.node(id).status().partitions[1]?.role === 'candidate';
  await cluster.until(() => survivors.some(isCandidate), 'there is a candidate');
  await cluster.run(elections * electionMs);
  return survivors.find(isCandidate) ?? assert.fail('the candidate waits');
}

async function assertReplacedWhenDeaf(cluster: NodeCluster, nodeId: string): Promise<void> {
  cluster.network.dropWhen(({ to }) => to === nodeId);
  const isSuccessor = (id: string) => id !== nodeId && cluster.node(id).isLeader(1);
  await cluster.until(() => survivors.some(isSuccessor), 'another leads', 6 * electionMs);
}

for (const elections of [0, 8])
  test(`a candidate that goes deaf after ${elections} timeouts does not hold its voters back`, async () => {
    await using cluster = nodeCluster({ nodes: 5 });
    await cluster.openAll();
    await assertReplacedWhenDeaf(cluster, await waitingCandidate(cluster, elections));
  });

/** The first answers to the winner of a slow election are slow too, and then all come at once. */
async function slowlyElected(cluster: NodeCluster): Promise<string> {
  await waitingCandidate(cluster, 8);
  const leads = (id: string) => survivors.includes(id) && cluster.node(id).isLeader(1);
  const held: (() => void)[] = [];
  let isSlow = true;
  for (const nodeId of survivors) {
    const transport = cluster.seat(nodeId).transport ?? assert.fail('it runs');
    const send = transport.send.bind(transport);
    transport.send = (peer, lane, frame) => {
      if (!isSlow || !leads(peer)) return send(peer, lane, frame);
      held.push(() => send(peer, lane, frame));
      return true;
    };
  }
  cluster.network.dropWhen(undefined);
  await cluster.until(() => survivors.some(leads), 'one wins');
  await cluster.run(5 * electionMs);
  isSlow = false;
  for (const send of held) send();
  return survivors.find(leads) ?? assert.fail('the winner waits for its voters');
}

test('a leader that has slept since its slow election is replaced quickly when it goes deaf', async () => {
  await using cluster = nodeCluster({ nodes: 5 });
  await cluster.openAll();
  const leader = await slowlyElected(cluster);
  await cluster.run(4 * electionMs);
  await assertReplacedWhenDeaf(cluster, leader);
});

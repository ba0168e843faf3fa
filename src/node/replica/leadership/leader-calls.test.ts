// Whom a node asks when it searches for a leader.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../../test/support/layers.ts';
import { isConnected } from '../../peers/index.ts';
import { partitionOf } from '../replicas.ts';
import { expectLeader, searchLeader } from './leader-calls.ts';

test('a node that once expected to lead, and has lost its replica, asks its peers', async () => {
  const { host } = await layersOf();
  const { replicas } = host;
  connect(host, 'b');
  // The search gets no answers.
  host.peers.callCounts.search = Infinity;
  const partition = partitionOf(replicas, 1);
  expectLeader(partition, 'a');
  partition.raft.progress.delete(partition.raft.id);
  const limits = { deadlineMs: Infinity, signal: undefined };
  const question = { limits, mayAsk: isConnected, ask: async (asked: string) => asked };
  assert.equal(await searchLeader(replicas, partition, question), 'b');
  assert.equal(partition.leadership.discoveredLeader, 'b');
});

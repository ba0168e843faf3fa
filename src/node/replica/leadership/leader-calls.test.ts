// Whom a node asks when it searches for a leader.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import { partitionOf } from '../replicas.ts';
import { expectLeader, searchLeader } from './leader-calls.ts';

test('a node that once expected to lead, and has lost its replica, asks its peers', async () => {
  const { replicas } = (await layersOf()).host;
  const partition = partitionOf(replicas, 1);
  expectLeader(partition, 'a');
  partition.raft.progress.delete(partition.raft.id);
  assert.equal(await searchLeader(replicas, partition, ['b'], async (asked) => asked), 'b');
  assert.equal(partition.leadership.discoveredLeader, 'b');
});

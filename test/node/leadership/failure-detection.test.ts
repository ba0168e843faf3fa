// Who notices that a node has failed, and how often. How connections are watched is tested in
// src/transport/shared/session-monitor.test.ts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';

const partitions = 8;

test('the failure of a node is noticed once per node, not once per partition', async () => {
  await using cluster = nodeCluster({ partitions });
  await cluster.openAll();
  for (let id = 0; id <= partitions; id++) await cluster.leader(id);
  await cluster.crash('c');
  await cluster.run(5 * electionMs);
  for (const nodeId of ['a', 'b']) {
    const warnings = cluster.seat(nodeId).observed.filter(({ level }) => level === 'warn');
    assert.deepEqual(
      warnings.map(({ name, fields }) => [name, fields.peer]),
      [['peer-disconnected', 'c']],
    );
  }
});

test('a node that was paused accuses no peer and asks for no vote (slow)', async () => {
  await using cluster = nodeCluster({ partitions });
  await cluster.openAll();
  for (let id = 0; id <= partitions; id++) await cluster.makeLeader('a', id);
  await cluster.run(electionMs);
  const sent = new Set<string>();
  cluster.network.dropWhen(({ from, frame }) => {
    for (const item of frame.items)
      if (from === 'c' && item.kind === 'raft') sent.add(item.message.type);
    return false;
  });
  const { clock, observed } = cluster.seat('c');
  observed.length = 0;
  clock?.pause();
  await cluster.run(5 * electionMs);
  clock?.resume();
  await cluster.run(3 * electionMs);
  assert.deepEqual(
    observed.map(({ name }) => name),
    ['timer-late'],
  );
  assert.deepEqual([...sent], ['heartbeatResponse']);
});

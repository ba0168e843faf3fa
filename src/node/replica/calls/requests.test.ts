// The moment between the answer to a read and the use of the state.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeCluster } from '../../../../test/support/node-cluster.ts';
import { must } from '../../../base/assert.ts';
import { readAndUse } from './requests.ts';

test('a state is not used if its restore has begun since the read was answered', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  await cluster.drive((await cluster.open('a')).read(1));
  const { replicas } = must(cluster.seat('a').layers, 'the node runs');
  const partition = must(replicas.partitions.get(1), 'the node has the partition');
  const read = {
    consistency: 'local',
    maxStalenessMs: undefined,
    mayForward: false,
    deadlineMs: Number.POSITIVE_INFINITY,
    signal: undefined,
    rangeVersion: partition.keyRange.applied.version,
  } as const;
  assert.equal(await readAndUse(replicas, partition, read, () => 'used'), 'used');
  const reading = readAndUse(replicas, partition, read, () => 'used');
  Object.assign(partition.applyState, { stage: 'restoring' });
  await assert.rejects(reading, { code: 'PARTITION_MOVED' });
});

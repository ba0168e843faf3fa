// When a learner has caught up far enough for a vote.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../../test/support/layers.ts';
import { hasCaughtUp } from '../membership/readmission-leader.ts';
import type { Partition } from '../state/partition.ts';

test('a learner has not caught up before it has stored the present members', async () => {
  const { host } = await layersOf();
  connect(host, 'b');
  const isReadyAt = (matchIndex: number): boolean => {
    const progress = new Map([[2, { state: 'replicate', matchIndex }]]);
    return hasCaughtUp(host.replicas, { raft: { progress, confIndex: 9 } } as Partition, 2, 5);
  };
  assert.deepEqual([5, 8, 9].map(isReadyAt), [false, false, true]);
});

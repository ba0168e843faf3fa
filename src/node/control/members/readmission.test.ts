// When a learner has caught up far enough for a vote.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Host } from '../../host.ts';
import { hasCaughtUp } from '../../replica/membership/readmitting.ts';
import type { Partition } from '../../replica/state/partition.ts';

test('a learner has not caught up before it has stored the present members', () => {
  const host = { nodeIds: new Map([[2, 'b']]), reachable: new Set(['b']) } as unknown as Host;
  const isReadyAt = (matchIndex: number): boolean => {
    const progress = new Map([[2, { state: 'replicate', matchIndex }]]);
    return hasCaughtUp(host.replicas, { raft: { progress, confIndex: 9 } } as Partition, 2, 5);
  };
  assert.deepEqual([5, 8, 9].map(isReadyAt), [false, false, true]);
});

// When a follower applies the entries that a busy leader has committed, in virtual time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeCluster, testSettings, text } from '../../support/node-cluster.ts';

/**
 * Callers write eight times each on `a`, so that an append tells `b` of the commit before it.
 * @returns the most entries that `b` had stored beyond those that it was applying
 */
async function storedAhead(callerCount: number, { syncMs = 1, isReading = false } = {}) {
  let storedIndex = 0;
  let aheadCount = 0;
  await using cluster = nodeCluster({
    settings: { electionTicks: 50 },
    machine: (nodeId) => ({
      apply(entries) {
        const index = entries.at(-1)?.index ?? 0;
        if (nodeId === 'b') aheadCount = Math.max(aheadCount, storedIndex - index);
      },
    }),
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  for (const seat of cluster.seats.values()) seat.disk.latencyMs = syncMs;
  cluster.seat('b').disk.beforeDurable = ({ writes }) => {
    storedIndex = writes.at(-1)?.entries.at(-1)?.index ?? storedIndex;
  };
  const reads: Promise<unknown>[] = [];
  const call = async (): Promise<void> => {
    for (let count = 0; count < 8; count++) {
      await cluster.node('a').replicate(1, 'put', text('x'));
      if (isReading) reads.push(cluster.node('b').read(1));
    }
  };
  await cluster.drive(Promise.all(Array.from({ length: callerCount }, call)));
  await cluster.drive(Promise.all(reads));
  return aheadCount;
}

test('a follower stores the next entries before it applies 16, and applies fewer at once (slow)', async () => {
  assert.deepEqual([await storedAhead(16), await storedAhead(15)], [16, 0]);
});

test('a follower on which a read waits applies at once', async () => {
  assert.equal(await storedAhead(16, { isReading: true }), 0);
});

test('entries wait for a slow disk only until the next tick (slow)', async () => {
  assert.equal(await storedAhead(16, { syncMs: 3 * testSettings.tickMs }), 0);
});

// Subscriptions on whole nodes: order, cursors, refusals, beginnings, and waiting.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { countersOf, follow, keys, opened, tally } from '../support/counters.ts';

const counters = countersOf();

test('events come in order for each key, once, through splits and merges, from any cursor', async () => {
  await using cluster = await opened(counters, { partitions: 2 });
  const { drive, addAll } = cluster;
  const a = cluster.node('a');
  const live = follow(cluster.node('b').subscribe(counters));
  await addAll();
  await drive(a.splitPartition(1));
  await addAll();
  await drive(a.mergePartitions(2, 3));
  await addAll();
  await drive(a.mergePartitions(1, 2));
  await addAll();
  await cluster.run(100);
  assert.deepEqual(tally(live.items), Object.fromEntries(keys.map((key) => [key, [1, 2, 3, 4]])));
  const late = follow(cluster.node('c').subscribe(counters));
  await cluster.run(100);
  for (const { items } of [live, late])
    for (const [at, { cursor }] of items.entries()) {
      const rest = follow(a.subscribe(counters, { after: cursor }));
      await cluster.run(1);
      assert.deepEqual(tally([...items.slice(0, at + 1), ...rest.items]), tally(live.items));
    }
});

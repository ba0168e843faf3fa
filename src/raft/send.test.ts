// How a leader fills the window of a follower whose answers take long.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  intercept,
  ledCluster,
  logTexts,
  pass,
  proposeTexts,
  work,
} from '../../test/support/core-cluster.ts';

test('appends grow with the entries in flight, and a heartbeat makes up for their loss', () => {
  const cluster = ledCluster({ voters: [1, 2], inflightMessagesMax: 256 });
  for (let count = 0; count < 200; count++) proposeTexts(cluster, 1, `${count}`);
  work(cluster, 1);
  const sizes = intercept(cluster, 'appendEntries').map(({ entries }) => entries.length);
  const counts = [0, 1, 2, 3, 4].map((size) => sizes.filter((each) => each === size).length);
  assert.deepEqual(counts, [0, 65, 32, 22, 1]);
  pass(cluster, 2);
  assert.deepEqual(logTexts(cluster, 2), logTexts(cluster, 1));
});

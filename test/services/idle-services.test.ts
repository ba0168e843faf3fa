// What a node leaves alone while nothing happens.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StateMachine } from '../../src/index.ts';
import { electionMs, nodeCluster, text } from '../support/node-cluster.ts';

test('a machine of bytes that has an agenda is not asked for messages', async () => {
  let queryCount = 0;
  const stateMachine = (): StateMachine => ({
    apply: (entries) => entries.map(() => undefined),
    query() {
      queryCount += 1;
      throw new Error('this is no query of mine');
    },
    agenda: () => ({
      ...{ version: 1, oldestVersion: 1, newestVersion: 1, isPlain: true, canSplit: false },
      ...{ dueMs: undefined, correctedBeforeMs: 0 },
    }),
  });
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine } });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').replicate(1, 'note', text('x')));
  await cluster.run(3 * electionMs);
  assert.equal(queryCount, 0);
});

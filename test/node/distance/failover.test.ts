// After the leader's crash, no election timeout passes, however far apart the voters are.
// Slow: hundreds of elections.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Distances, distantCluster, durationOf } from '../../support/distant-cluster.ts';

const partitions = 50;
const layouts: (Distances & { nodes: number; neverLeads?: string })[] = [
  { nodes: 3, roundTripMs: 2 },
  { nodes: 3, roundTripMs: 30 },
  { nodes: 3, roundTripMs: 150 },
  { nodes: 3, roundTripMs: 2, far: { c: 100 }, neverLeads: 'c' },
  { nodes: 5, roundTripMs: 30 },
  { nodes: 5, roundTripMs: 100 },
  { nodes: 5, roundTripMs: 2, far: { d: 60, e: 60 } },
  { nodes: 5, roundTripMs: 30, far: { b: 150 } },
  { nodes: 5, roundTripMs: 30, far: { c: 80, d: 150 } },
  { nodes: 7, roundTripMs: 100 },
];

for (const [seed, layout] of layouts.entries()) {
  test(`calls wait for no election timeout after a crash: ${JSON.stringify(layout)}`, async () => {
    await using cluster = await distantCluster(
      layout,
      { nodes: layout.nodes, partitions, seed },
      (nodeId) => ({ electionPriority: nodeId === layout.neverLeads ? 0 : 3 }),
    );
    const b = cluster.node('b');
    const terms = () => b.status().partitions.map(({ term }) => term);
    const termsBefore = terms();
    await cluster.crash('a');
    const calls = Array.from({ length: partitions }, (_, at) => [
      b.replicate(at + 1, 'put', 'entry', { retry: true }),
      b.read(at + 1),
    ]);
    const tookMs = await cluster.drive(durationOf(cluster, () => Promise.all(calls.flat())));
    const splitCount = terms().filter((term, at) => term > (termsBefore[at] ?? 0) + 1).length;
    // A quarter of a timeout, the pre-vote, the vote, the leader's first entry, and the call.
    const costMs = 300 + 7 * Math.max(layout.roundTripMs, ...Object.values(layout.far ?? {}));
    // Over unequal links, a candidate may have its pre-votes before it hears of the other.
    const splitsMax = layout.nodes > 3 && layout.far !== undefined ? 2 : 0;
    assert.ok(
      splitCount <= splitsMax && tookMs <= costMs,
      `${splitCount} split votes, ${tookMs} ms`,
    );
  });
}

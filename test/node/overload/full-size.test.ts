// Spikes of a minute, and bursts that need almost all of their callers' time, with default
// timeouts.
// Slow: a million calls in virtual time.
// Alone: it replaces the global timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Load, loadedCluster } from '../../support/loaded-cluster.ts';
import { checkSpike, OfferedLoad } from '../../support/offered-load.ts';

const bursts: readonly (readonly [number, Load])[] = [
  [50_000, { kind: 'command', at: 'a', costMs: 0.55 }],
  [50_000, { kind: 'command', at: 'b', costMs: 0.55 }],
  [8_000, { kind: 'command', at: 'client', clients: 8, costMs: 3 }],
  [3_000, { kind: 'async', at: 'a', costMs: 1, callMs: 300 }],
  [4_000, { kind: 'command', at: 'b', slow: 'b', costMs: 5 }],
  [9_000, { kind: 'command', at: 'client', costMs: 3 }],
  [920, { kind: 'disk', at: 'b', costMs: 5 }],
];
for (const [count, load] of bursts)
  test(`a burst of ${count} completes: ${JSON.stringify(load)}`, async (t) => {
    const cluster = await loadedCluster(t, load);
    const offered = new OfferedLoad(cluster);
    offered.burst(count);
    assert.equal(
      (await offered.end()).writes.find(({ error }) => error),
      undefined,
    );
    // The requests of a client have no order.
    if (load.at !== 'client')
      assert.equal(
        cluster.applied.findIndex((serial, at) => serial !== at),
        -1,
      );
  });

for (const kind of ['command', 'raw', 'disk'] as const)
  for (const at of kind === 'command' ? (['a', 'b', 'client'] as const) : (['a', 'b'] as const))
    for (const times of [2, 5])
      test(`a minute at ${times} times the capacity: ${kind} at ${at}`, async (t) => {
        await checkSpike(await loadedCluster(t, { kind, at, costMs: 4 }), { times, seconds: 60 });
      });

test('a client whose calls under way alone exceed its timeout learns their outcomes', async (t) => {
  const load = { kind: 'command', at: 'client', costMs: 10, timeoutMs: 7_000 } as const;
  await checkSpike(await loadedCluster(t, load), { times: 3, seconds: 40 });
});

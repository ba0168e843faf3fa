// Every fault that never heals is reached, and writes go on under it.
// Slow: each seed is a run of several seconds.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { degradedStates } from '../../src/testing/simulation/plan/coverage.ts';
import { profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { keyValueProof } from './key-value-proof.ts';

const seedsMax = 60;

test('writes go on under each fault that never heals', async () => {
  const faults = { ...profiles.degraded, weights: { degrade: 1 } };
  const over = { faults, nodes: 3, clients: 2, durationMs: 1_500 };
  const missing = new Set(Object.keys(degradedStates) as (keyof typeof degradedStates)[]);
  for (let seed = 1; seed <= seedsMax && missing.size > 0; seed++) {
    const { report, coverage } = await simulate(keyValueProof(seed, 'degraded', over));
    assert.equal(report, undefined);
    for (const state of missing) if (coverage[state] > 0) missing.delete(state);
  }
  assert.deepEqual([...missing], []);
});

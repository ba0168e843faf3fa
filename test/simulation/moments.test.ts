// Faults that wait for a moment find it: each one leads a cluster, with nothing else going wrong,
// into the state that it is for.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  addCoverage,
  type CoverageState,
  newCoverage,
} from '../../src/testing/simulation/plan/coverage.ts';
import type { FaultKind } from '../../src/testing/simulation/plan/fault-kinds.ts';
import { profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { keyValueProof } from './key-value-proof.ts';

const seedsMax = 4;

const reached: Readonly<Partial<Record<FaultKind, readonly CoverageState[]>>> = {
  duel: ['oldTermOnQuorum'],
  comeback: ['snapshotInstalled', 'truncation'],
  divide: ['jointAtCrash'],
  lostWord: ['transferAborted'],
};

for (const [kind, states] of Object.entries(reached)) {
  test(`the fault ${kind} alone leads to ${states.join(' and ')} (slow)`, async () => {
    const faults = { ...profiles.moments, weights: { [kind]: 1 }, offPercent: 0, gapMs: [500] };
    const sum = newCoverage();
    for (let seed = 1; seed <= seedsMax; seed++) {
      const over = { faults, nodes: 5, clients: 4, durationMs: 3_000 };
      const { report, coverage } = await simulate(keyValueProof(seed, 'moments', over));
      assert.equal(report, undefined);
      addCoverage(sum, coverage);
      if (states.every((state) => sum[state] > 0)) return;
    }
    assert.fail(`not in ${seedsMax} seeds`);
  });
}

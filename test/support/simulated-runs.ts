// Runs seeds of the simulator that must break no rule.

import assert from 'node:assert/strict';
import { addCoverage, type Coverage, newCoverage } from '../../src/testing/simulation/coverage.ts';
import {
  type KeyValueSimulation,
  keyValueProof,
} from '../../src/testing/simulation/key-value-proof.ts';
import type { ProfileName } from '../../src/testing/simulation/profiles.ts';
import { simulate } from '../../src/testing/simulation/simulate.ts';

/** How often the runs reached each state, together. */
export async function reached(
  profile: ProfileName,
  seeds: readonly number[],
  over: Partial<KeyValueSimulation>,
): Promise<Coverage> {
  const sum = newCoverage();
  for (const seed of seeds) {
    const { report, coverage } = await simulate(keyValueProof(seed, profile, over));
    assert.equal(report, undefined);
    addCoverage(sum, coverage);
  }
  return sum;
}

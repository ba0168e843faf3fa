// Runs seeds of the simulator that must break no rule, one at a time, in a worker.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after } from 'node:test';
import { Worker } from 'node:worker_threads';
import {
  addCoverage,
  type Coverage,
  newCoverage,
} from '../../src/testing/simulation/plan/coverage.ts';
import type { ProfileName } from '../../src/testing/simulation/plan/profiles.ts';
import type { SeedResult, SimulatedSeed } from '../fixtures/simulated-seed.ts';

const worker = new Worker(new URL('../fixtures/simulated-seed.ts', import.meta.url));
after(() => worker.terminate());

export async function runSeed(run: SimulatedSeed): Promise<SeedResult> {
  worker.postMessage(run);
  const [result] = (await once(worker, 'message')) as [SeedResult];
  return result;
}

/** How often the runs reached each state, together. */
export async function reached(
  profile: ProfileName,
  seeds: readonly number[],
  over: SimulatedSeed['over'],
): Promise<Coverage> {
  const sum = newCoverage();
  for (const seed of seeds) {
    const { report, coverage } = await runSeed({ profile, seed, over });
    assert.equal(report, undefined);
    addCoverage(sum, coverage);
  }
  return sum;
}

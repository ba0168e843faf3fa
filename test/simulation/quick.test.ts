// The simulator over whole nodes, as every change has to pass it: some seeds of the quick profile;
// at full size many, and the other profiles too. A failing seed prints the command that repeats it.
// Slow: each seed is a long run.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ProfileName } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { seedsOf } from '../support/test-size.ts';
import { keyValueProof } from './key-value-proof.ts';

const seeds: Readonly<Partial<Record<ProfileName, readonly number[]>>> = {
  quick: seedsOf(6, 1_000),
  swarm: seedsOf(0, 100),
  disk: seedsOf(0, 100),
  membership: seedsOf(0, 100),
  snapshots: seedsOf(0, 100),
  shortcuts: seedsOf(0, 100),
  pauses: seedsOf(0, 100),
  fleet: seedsOf(0, 100),
  ranges: seedsOf(0, 100),
  elastic: seedsOf(0, 100),
  named: seedsOf(0, 100),
  dozens: seedsOf(0, 20),
  standbys: seedsOf(0, 100),
  idle: seedsOf(0, 100),
  degraded: seedsOf(0, 100),
  images: seedsOf(0, 100),
};

let seedCount = 0;
let operationCount = 0;
/** Histories that were compared to their end, and those that needed too many steps. */
let checkedCount = 0;
let undecidedCount = 0;

for (const [profile, chosen] of Object.entries(seeds)) {
  for (const seed of chosen) {
    test(`no rule is broken and everybody is told the truth whatever happens (${profile}, seed ${seed})`, async (t) => {
      // The comparison reads this clock once for each slice of steps, so its limit counts work.
      let sliceCount = 0;
      t.mock.method(systemClock, 'monotonicMs', () => sliceCount++ / 10);
      const result = await simulate(keyValueProof(seed, profile as ProfileName));
      const again = `npm run sim -- --profile ${profile} --seed ${seed}`;
      assert.ok(result.report === undefined, `${result.report}\nrepeat it: ${again}`);
      if (result.isHistoryChecked === true) checkedCount += 1;
      if (result.isHistoryChecked === false) undecidedCount += 1;
      operationCount += result.operationCount;
      seedCount += 1;
    });
  }
}

test('the clients got answers, and what they saw was compared with the model', () => {
  assert.ok(operationCount > 50 * seedCount, `${operationCount} operations were answered`);
  // Runs without machines have no model.
  assert.ok(checkedCount > 0.6 * seedCount, `${checkedCount} histories were compared`);
  assert.ok(undecidedCount < 0.1 * seedCount, `${undecidedCount} were not`);
});

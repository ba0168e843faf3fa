// The simulator takes every shortcut of the node in every situation that could break its premise.
// Slow: seeds run until all were reached.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type FaultProfile, profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { reached } from '../support/simulated-runs.ts';
import { keyValueProof } from './key-value-proof.ts';

const seedsMax = 300;

/** These need a campaign beside a leader and a busy disk, which the profile's seeds seldom have. */
const rareStates = ['preVoteHurriedInSnapshot', 'preVoteHurriedInTransfer'];
const manyCampaigns: FaultProfile = {
  ...profiles.shortcuts,
  weights: {
    transfer: 12,
    isolate: 10,
    crash: 10,
    slowDisk: 30,
    slowLink: 3,
    pause: 10,
    forgetLeader: 10,
    checkpoint: 30,
  },
  offPercent: 0,
  gapMs: [80],
  checkpointEntries: [5],
};

test('each shortcut is taken during a joint configuration, a snapshot and a transfer', async () => {
  let missing = profiles.shortcuts.promises;
  for (let seed = 1; seed <= seedsMax && missing.length > 0; seed++) {
    const faults = missing.every((state) => rareStates.includes(state))
      ? manyCampaigns
      : 'shortcuts';
    const coverage = await reached('shortcuts', [seed], { durationMs: 6_000, faults });
    missing = missing.filter((state) => coverage[state] === 0);
  }
  assert.deepEqual(missing, []);
});

for (const profile of ['membership', 'ranges'] as const) {
  test(`a cluster goes on without a node that it has lost in a change: ${profile}`, async () => {
    let lossCount = 0;
    for (let seed = 1; seed <= seedsMax && lossCount < 3; seed++) {
      const proof = keyValueProof(seed, profile, { nodes: 4, clients: 1, durationMs: 1_000 });
      const withLosses = { ...proof, endsWithFailover: true };
      const { report, coverage } = await simulate(withLosses);
      assert.equal(report, undefined);
      lossCount += coverage.lostInChange;
    }
    assert.ok(lossCount >= 3);
  });
}

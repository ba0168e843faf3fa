// The profiles in which partitions change or sleep: short runs here, and long ones at full size in
// `quick.test.ts`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  keyValueMachine,
  keyValueWorkload,
} from '../../src/testing/simulation/clients/key-value-workload.ts';
import type { CoverageState } from '../../src/testing/simulation/plan/coverage.ts';
import { type ProfileName, profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { reached } from '../support/simulated-runs.ts';
import { keyValueProof } from './key-value-proof.ts';

const seedsMax = 30;

/**
 * Runs short seeds until they have reached all states. Which seed reaches which changes with the
 * sources.
 */
async function reach(
  profile: ProfileName,
  states: readonly CoverageState[],
  durationMs = 3_000,
): Promise<void> {
  const faults = { ...profiles[profile], offPercent: 0, gapMs: [120] };
  let missing = states;
  for (let seed = 1; seed <= seedsMax && missing.length > 0; seed++) {
    const sum = await reached(profile, [seed], { faults, durationMs, clients: 2, nodes: 4 });
    missing = missing.filter((state) => sum[state] === 0);
  }
  assert.deepEqual(missing, []);
}

test('partitions are split, merged and moved among faults, and every write stays with its key (slow)', () =>
  reach('ranges', ['splitDone', 'mergeDone', 'ambushed', 'replicaReleased', 'replicaBalanced']));

test('nodes join while partitions are split (slow)', () =>
  reach('elastic', ['splitDone', 'learnerPromoted']));

test('named machines get their partitions among faults, and keep their keys apart (slow)', () =>
  reach('named', ['writeForwarded'], 1_500));

test('partitions fall asleep and wake up among faults (slow)', () =>
  reach('idle', ['replicaWoken', 'crashAsleep']));

test('a state machine that loses keys in a split is found out (slow)', async () => {
  const { violation } = await simulate(
    keyValueProof(1, 'ranges', {
      durationMs: 1_200,
      nodes: 3,
      partitions: 1,
      machines: 'inMemory',
      clients: 12,
      workload: keyValueWorkload({ partitions: 32, keys: 1, readPercent: 70, largePercent: 0 }),
      faults: { ...profiles.calm, weights: { splitRange: 1 }, offPercent: 0, gapMs: [200] },
      stateMachine: () => ({ ...keyValueMachine(), snapshotRange: keyValueMachine().snapshot }),
    }),
  );
  assert.match(violation?.rule ?? '', /^Linearizability/);
});

test('partitions that change need machines with ranges, operations with keys, and nodes that last', async () => {
  const operation = { kind: 'read', partitionId: 1, input: 0, output: Boolean } as const;
  const options = { seed: 1, faults: 'ranges', workload: { next: () => operation } } as const;
  await assert.rejects(
    simulate({ ...options, stateMachine: () => ({ apply() {} }) }),
    /snapshotRange/,
  );
  const { report } = await simulate({ ...options, stateMachine: keyValueMachine });
  assert.match(report ?? '', /has no key/);
  const faults = { ...profiles.ranges, weights: { splitRange: 1, rot: 1 } };
  await assert.rejects(simulate(keyValueProof(1, 'ranges', { faults })), /splitRange and rot/);
});

test('a node that leaves takes no substitute that was demoted meanwhile (slow)', async () => {
  await reached('elastic', [61_003], {});
});

// The profile in which nodes join, leave and move: short runs here, and long ones at full size in
// `quick.test.ts`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { reached } from '../support/simulated-runs.ts';
import { seedsOf } from '../support/test-size.ts';
import { keyValueProof } from './key-value-proof.ts';

test('nodes join, leave and move among faults, and the cluster comes to rest (slow)', async () => {
  const faults = { ...profiles.fleet, offPercent: 0, gapMs: [150] };
  const sum = await reached('fleet', seedsOf(3, 200), { faults, nodes: 5, durationMs: 6_000 });
  for (const state of ['joinedAsVoter', 'removedStopped', 'moveCommitted', 'callRepeated'] as const)
    assert.ok(sum[state] > 0, state);
});

test('nodes that crash and are cut off while they form a cluster form only one (slow)', async () => {
  const weights = {
    crashInWrite: 6,
    crash: 1,
    isolate: 3,
    split: 3,
    slowDisk: 2,
    noise: 2,
    move: 1,
  };
  const faults = { ...profiles.fleet, weights, gapMs: [50, 150] };
  const sum = await reached('fleet', seedsOf(4, 1_000), {
    faults,
    nodes: 5,
    clients: 1,
    durationMs: 3_000,
  });
  assert.ok(sum.founded > 0);
});

test('a write that a single replica stored while it died is part of the history (slow)', async () => {
  await reached('fleet', [1_441], { durationMs: 20_000 });
});

test('with the option voters, machines are replaced among faults, and nobody changes the members (slow)', async () => {
  const sum = await reached('standbys', seedsOf(1, 50), { durationMs: 10_000 });
  assert.ok(sum.machineReplaced > 0 && sum.removedWhileDown > 0);
});

test('a cluster that starts large serves and balances among faults (slow)', async () => {
  const sum = await reached('dozens', [1], { nodes: 12, partitions: 4, durationMs: 4_000 });
  assert.ok(sum.replicaBalanced > 0);
});

test('a member that is lost before the first service has partitions is removed (slow)', async () => {
  await reached('named', [1_210, 1_269], { durationMs: 10_000 });
});

test('a fleet cannot have faults that count on the first nodes', async () => {
  const faults = { ...profiles.fleet, weights: { join: 1, wipe: 1 } };
  await assert.rejects(simulate(keyValueProof(1, 'fleet', { faults })), {
    code: 'INVALID_ARGUMENT',
  });
});

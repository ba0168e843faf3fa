// The profiles in which partitions change or sleep: short runs here, and long ones at full size in `quick.test.ts`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { keyValueProof } from '../../src/testing/simulation/key-value-proof.ts';
import {
  keyValueMachine,
  keyValueWorkload,
} from '../../src/testing/simulation/key-value-workload.ts';
import { profiles } from '../../src/testing/simulation/profiles.ts';
import { simulate } from '../../src/testing/simulation/simulate.ts';
import { reached } from '../support/simulated-runs.ts';
import { seedsOf } from '../support/test-size.ts';

const short = { durationMs: 3_000, clients: 2, nodes: 4 };

test('partitions are split, merged and moved among faults, and every write stays with its key', async () => {
  const faults = { ...profiles.ranges, offPercent: 0, gapMs: [120] };
  const sum = await reached('ranges', seedsOf(3, 200), { ...short, faults });
  for (const state of [
    'splitDone',
    'mergeDone',
    'ambushed',
    'replicaReleased',
    'replicaBalanced',
  ] as const)
    assert.ok(sum[state] > 0, state);
});

test('nodes join and leave while partitions are split', async () => {
  const faults = { ...profiles.elastic, offPercent: 0, gapMs: [120] };
  const sum = await reached('elastic', seedsOf(2, 200), { ...short, faults });
  assert.ok(sum.splitDone > 0);
  assert.ok(sum.learnerPromoted > 0);
});

test('partitions fall asleep and wake up among faults', async () => {
  const sum = await reached('idle', seedsOf(1, 200), short);
  assert.ok(sum.replicaWoken > 0);
});

test('a state machine that loses keys in a split is found out', async () => {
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

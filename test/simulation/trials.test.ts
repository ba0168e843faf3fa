// The trials of the profile `everything`, each alone in a short run: it reaches its states, and the
// rules of progress hold.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CoverageState } from '../../src/testing/simulation/plan/coverage.ts';
import type { TrialKind } from '../../src/testing/simulation/plan/fault-kinds.ts';
import { profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { loadModel } from '../support/models.ts';
import { modelProof } from './models/support/model-run.ts';

/** Runs seeds until one has reached the state, or the model's counter. */
async function expectReached(kind: TrialKind, wanted: string, durationMs: number): Promise<void> {
  const model = await loadModel('everything');
  const weights = { [kind]: 1_000, splitRange: 1, ...(kind === 'slowReadmission' && { join: 1 }) };
  const faults = { ...profiles.everything, weights, offPercent: 0, gapMs: [150], noiseMax: 0 };
  const settings = { electionTicks: 6, trailingEntries: 3, checkpointEntries: 30 };
  const size = { faults, settings, durationMs, nodes: 3, partitions: 3, clients: 1 };
  for (let seed = 1; seed <= 8; seed++) {
    const proof = modelProof(model, seed, 'everything', { ...size, machines: 'inMemory' });
    const { report, coverage } = await simulate(proof);
    assert.ifError(report);
    if ((proof.counts[wanted] ?? coverage[wanted as CoverageState]) > 0) return;
  }
  assert.fail(`no seed has reached ${wanted}`);
}

test('beside a sick node, callers are served and its feeds do not fall silent (slow)', () =>
  expectReached('sickNode', 'followed', 5_000));

test('a sick node takes no lock or job in vain (slow)', () =>
  expectReached('sickNode', 'notTakenInVain', 15_000));

test('a follower that is faster than the writes catches up (slow)', () =>
  expectReached('catchUp', 'caughtUp', 15_000));

test('a node that leads after its clock was wrong expires nothing early (slow)', () =>
  expectReached('wrongClock', 'ledAfterWrongClock', 15_000));

test('changes during a readmission cost no voter (slow)', () =>
  expectReached('slowReadmission', 'changedInReadmission', 15_000));

// Holds of the applier: one at a time, and what follows when their work ends or fails.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import { runApplier } from '../apply/applier.ts';
import { partitionOf } from '../replicas.ts';
import { isApplierBusy, isRestoring } from '../state/apply.ts';
import { enqueueUnit } from './queue.ts';
import { enterStage, pauseApplying, resumeAfter } from './stages.ts';

test('a held applier begins no unit and takes no second hold, and then goes on by itself', async () => {
  const { replicas } = (await layersOf()).host;
  const partition = partitionOf(replicas, 1);
  const { promise, resolve } = Promise.withResolvers<void>();
  const held = pauseApplying(replicas, partition, 'openingStore', () => promise);
  enqueueUnit(replicas, partition, { kind: 'emptyMachine' });
  replicas.turns.toApply.drain();
  runApplier(replicas, partition);
  assert.equal(partition.applyState.units.length, 1);
  assert.throws(
    () => pauseApplying(replicas, partition, 'awaitingSplit', () => promise),
    /one thing at a time/,
  );
  resolve();
  await held;
  assert.deepEqual(
    [partition.applyState.stage, replicas.turns.toApply.has(partition)],
    ['ready', true],
  );
});

test('a failed restore stops the replica, whose state stays unreadable and does not delay closing', async () => {
  const { replicas } = (await layersOf()).host;
  const partition = partitionOf(replicas, 1);
  const { applyState } = partition;
  enterStage(applyState, 'applying');
  enterStage(applyState, 'restoring');
  await resumeAfter(replicas, partition, Promise.reject(new Error('no')));
  assert.equal(partition.stopError?.code, 'REPLICA_STOPPED');
  assert.deepEqual([isRestoring(applyState), isApplierBusy(applyState)], [true, false]);
});

// A trial (a long simulated fault under which progress is checked) of readmission. A member loses
// its disk, and its new disk is so slow that it stays a learner for a while. During that time,
// partitions are merged, split and given new placements. `checks/voter-count.ts` judges their
// voters, and the end of the run checks that all changes finish.

import type { Random } from '../../../../base/random.ts';
import { isFormerReplicaIdOf } from '../../../../cluster/roster.ts';
import { pause } from '../../clients/clients.ts';
import { oneOf } from '../../plan/options.ts';
import type { World } from '../../world.ts';
import { fleetChanges } from '../fleet-changes.ts';
import { somePartition } from '../interventions.ts';
import { mergeRanges, place, splitRange } from '../range-changes.ts';
import { type TrialContext, waitUntil } from './health.ts';

export async function slowReadmission(
  world: World,
  { trial, random }: TrialContext,
): Promise<void> {
  const { fleet, ranges, settings } = world;
  if (fleet === undefined || ranges === undefined) return;
  fleetChanges.loseDisk(world, random);
  const host = [...world.hosts.values()].find(({ expectedLoss }) => expectedLoss === 'readmission');
  if (host === undefined) return;
  // Each write has its own delay, so some partitions finish the readmission before others.
  trial.delays.set(host.nodeId, ({ writes }) =>
    writes.some(({ partitionId }) => partitionId > 0) ? random.below(3 * settings.electionMs) : 0,
  );
  const isLearner = (): boolean =>
    [...fleet.configurations].some(
      ([partitionId, { lastNonJoint }]) =>
        partitionId > 0 &&
        lastNonJoint.learners.some((id) => isFormerReplicaIdOf(host.replicaId, id)),
    );
  if (!(await waitUntil(world, { trial, elections: 30 }, isLearner))) return;
  for (let count = 0; count < 6 && world.trial === trial && isLearner(); count++) {
    world.coverage.changedInReadmission += 1;
    oneOf(random, [mergeRanges, mergeRanges, mergeRanges, splitRange, placeSome])(world, random);
    await pause(world, random.below(2 * settings.electionMs));
  }
}

function placeSome(world: World, random: Random): void {
  place(world, random, somePartition(world, random));
}

// Tries a migration on a copy of a replica's state before the partition switches. One that throws
// in the switch itself would stop all replicas at once. Every replica makes the trial, because
// nodes may have different builds of one version while a correction is being deployed.

import { flag, record, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { nowMs } from '../../shared/index.ts';
import { addPause, cancelPause } from '../pauses.ts';
import type { Pause } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import { isUnusable, type Partition } from '../state/partition.ts';
import type { Trial, Versioning } from '../state/service-steps.ts';

export interface TrialRequest {
  readonly partitionId: PartitionId;
  readonly version: number;
}

/**
 * A failure holds for this many election timeouts, and this many times as long as its trial took.
 */
const failedFactor = 30;
/** A pass holds this many times as long as the trials of all partitions take on this node. */
const passedFactor = 10;
/** Election timeouts that a trial waits for the applier. */
const pauseElectionsMax = 10;
const failureLengthMax = 500;

/** Answers whether the migration has passed. A caller whose time runs out asks again. */
export const trialTopic: Topic<TrialRequest, boolean, Replicas> = {
  name: 'versions.try',
  room: 'upkeep',
  isReadOnly: true,
  request: record<TrialRequest>({ partitionId: whole, version: whole }),
  response: flag,
  async answer(replicas, { partitionId, version }) {
    const partition = replicas.partitions.get(partitionId);
    if (partition === undefined) return false;
    const isTried = (): boolean => validTrial(replicas, partition)?.version === version;
    if (!isTried()) await tryMigration(replicas, partition, version);
    return isTried() && partition.versioning?.trial?.failure === undefined;
  },
};

/**
 * The last trial, unless it is due again because the state changes. A pass must last until all
 * other replicas of all partitions have made theirs, one at a time and each after a call.
 */
export function validTrial(replicas: Replicas, partition: Partition): Trial | undefined {
  const { serviceSteps, partitions, settings } = replicas;
  const trial = partition.versioning?.trial;
  if (trial === undefined) return undefined;
  if (trial.failure !== undefined) return isLongAgo(replicas, trial) ? undefined : trial;
  if (trial.index < partition.ranging.sinceIndex) return undefined;
  const roundMs = serviceSteps.trialsMs + partitions.size * settings.tickMs;
  const staleAtMs = trial.endedMs + 2 * settings.electionMs + passedFactor * roundMs;
  return nowMs(replicas) < staleAtMs ? trial : undefined;
}

/** Whether a trial can be repeated without taking much of the node's time. */
export function isLongAgo(replicas: Replicas, { endedMs, durationMs }: Trial): boolean {
  return nowMs(replicas) >= endedMs + failedFactor * (replicas.settings.electionMs + durationMs);
}

/** Makes a trial, or waits for the one that is under way, whatever its version. Never rejects. */
export function tryMigration(
  replicas: Replicas,
  partition: Partition,
  version: number,
): Promise<void> {
  const { serviceSteps } = replicas;
  const { versioning } = partition;
  if (versioning === undefined) return Promise.resolve();
  if (versioning.trying !== undefined) return versioning.trying;
  versioning.trying = serviceSteps.lastTrial.then(async () => {
    await tryInPause(replicas, partition, versioning, version);
    versioning.trying = undefined;
  });
  serviceSteps.lastTrial = versioning.trying;
  return versioning.trying;
}

/** Never rejects. It leaves no result if the applier does not come to a pause. */
function tryInPause(
  replicas: Replicas,
  partition: Partition,
  versioning: Versioning,
  version: number,
): Promise<void> {
  const { clock, electionMs } = replicas.settings;
  const { promise, resolve } = Promise.withResolvers<void>();
  const note = (failure: string | undefined, durationMs: number): void => {
    const index = Math.max(partition.applying.lastApplied, partition.ranging.sinceIndex);
    replicas.serviceSteps.trialsMs += durationMs - (versioning.trial?.durationMs ?? 0);
    versioning.trial = { version, failure, index, endedMs: nowMs(replicas), durationMs };
    resolve();
  };
  // Such a replica has no state to try, and will meet the switch later, or get a snapshot.
  if (partition.stopped !== undefined || partition.ranging.applied.isEmptied) {
    note(undefined, 0);
    return promise;
  }
  const miss = (): void => {
    timer.cancel();
    cancelPause(partition.applying, pause);
    resolve();
  };
  const run = async (): Promise<void> => {
    timer.cancel();
    await partition.snapshots.taking;
    const beganMs = nowMs(replicas);
    note(await failureOf(replicas, partition, version), nowMs(replicas) - beganMs);
  };
  const timer = clock.setTimer(pauseElectionsMax * electionMs, miss);
  const pause: Pause = { index: partition.raft.log.commitIndex, miss, run };
  addPause(replicas, partition, pause);
  return promise;
}

async function failureOf(
  replicas: Replicas,
  partition: Partition,
  version: number,
): Promise<string | undefined> {
  const { id: partitionId, machine } = partition;
  // The trial has not found the fault before, and may hang as the switch did.
  if (replicas.skips.decided.get(partitionId)?.entries.some((each) => each.switchTo === version))
    return 'an operator has skipped the switch to this version; correct its migration, and deploy it with a further version';
  try {
    if (!isUnusable(partition)) await machine?.tryVersion?.(version);
    return undefined;
  } catch (error) {
    // The replica will get the state of a peer, which makes a trial of its own.
    if (isUnusable(partition)) return undefined;
    const fields = { partitionId, version, error };
    // A state that does not fit twice may well be migrated in place.
    if (isKommanderError(error, 'MEMORY_FULL')) {
      replicas.observe({ level: 'warn', name: 'migration-not-tried', fields });
      return undefined;
    }
    replicas.observe({ level: 'error', name: 'migration-failed', fields });
    return messageOf(error).slice(0, failureLengthMax).toWellFormed();
  }
}

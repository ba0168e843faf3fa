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
import type { Versioning } from '../state/agenda.ts';
import type { Pause } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

interface TrialRequest {
  readonly partitionId: PartitionId;
  readonly version: number;
}

/**
 * A result holds for this many election timeouts, and this many times as long as its trial took.
 */
const validFactor = 30;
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
    const versioning = partition?.versioning;
    if (partition === undefined || versioning === undefined) return false;
    const isTried = (): boolean =>
      versioning.trial?.version === version && nowMs(replicas) < versioning.trial.staleAtMs;
    if (!isTried()) {
      // The answer is soon enough for the caller who has begun the trial.
      if (versioning.trying !== undefined) return false;
      const { agendas } = replicas;
      versioning.trying = agendas.lastTrial.then(() =>
        tryInPause(replicas, partition, versioning, version),
      );
      agendas.lastTrial = versioning.trying;
      await versioning.trying;
      versioning.trying = undefined;
    }
    return isTried() && versioning.trial?.failure === undefined;
  },
};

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
    const staleAtMs = nowMs(replicas) + validFactor * (electionMs + durationMs);
    versioning.trial = { version, failure, staleAtMs };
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
  { id: partitionId, machine }: Partition,
  version: number,
): Promise<string | undefined> {
  try {
    await machine?.tryVersion?.(version);
    return undefined;
  } catch (error) {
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

// Leaves a partition of a service only those entries of `initial` that are in its range. Its leader
// appends the step `confine`, which either begins the partition or lists the copies to drop
// (`services/memory/initial-entries.ts`). A partition without foreign entries gets no step.

import { isKommanderError } from '../../../../base/errors.ts';
import { partitionBusy } from '../../../../cluster/map-commands.ts';
import { copiesMax, type InitialCopy } from '../../../../ports/service-steps.ts';
import { type ForeignEntries, findForeignEntries } from '../../ranges/foreign-entries.ts';
import { lackedStepOf } from '../../service-versions/own-version.ts';
import type { Replicas } from '../../state/context.ts';
import type { Partition } from '../../state/partition.ts';
import { mayAppendSteps, newSecret, noteStepFailed, submitStep } from './steps.ts';

/**
 * Gives a partition its first version, if that has entries outside the partition's range.
 * @returns false if the partition must begin in the usual way
 * @throws PARTITION_BUSY; as `submitStep`
 */
export async function tryBeginConfined(
  replicas: Replicas,
  partition: Partition,
  version: number,
): Promise<boolean> {
  const found = await findForeignEntries(replicas, partition, version);
  if (found.entries.length === 0) return false;
  await submitConfine(replicas, partition, found, []);
  return true;
}

/** Only a migration or a merge adds copies, so a leader looks for them once after each. */
export function mayHaveCopies({ versionState, keyRange }: Partition): boolean {
  if (versionState?.facts._hasInitialEntries !== true) return false;
  const { version, isPlain } = versionState.facts;
  const { withoutCopies: last } = versionState;
  const isDone = last?.version === version && last.rangeVersion === keyRange.applied.version;
  return version > 0 && !isPlain && !isDone;
}

/** Never rejects, so that the partition's timers do not wait for it. */
export async function dropCopies(replicas: Replicas, partition: Partition): Promise<void> {
  const { id: partitionId, versionState, keyRange } = partition;
  if (versionState === undefined) return;
  const stage = { version: versionState.facts.version, rangeVersion: keyRange.applied.version };
  try {
    const found = await findInTurn(replicas, partition);
    const copies = found.entries.filter(({ isCopy }) => isCopy);
    for (let at = 0; at < copies.length; at += copiesMax)
      await submitConfine(replicas, partition, found, copies.slice(at, at + copiesMax));
    const fields = { partitionId, count: copies.length };
    if (copies.length > 0)
      replicas.observe({ level: 'info', name: 'initial-copies-dropped', fields });
  } catch (error) {
    noteStepFailed(replicas, partition, error);
    // An error of the application's code would only come again.
    if (isKommanderError(error)) return;
  }
  versionState.withoutCopies = stage;
}

/**
 * After an upgrade, all partitions are due at once. Together, their searches would block the event
 * loop, and their lists would fill the heap.
 *
 * @throws PARTITION_BUSY
 */
function findInTurn(replicas: Replicas, partition: Partition): Promise<ForeignEntries> {
  const { serviceSteps } = replicas;
  const finding = serviceSteps.lastCopySearch.then(() => {
    if (!mayAppendSteps(replicas, partition))
      throw partitionBusy(partition.id, 'this node can no longer append its steps');
    return findForeignEntries(replicas, partition);
  });
  const forget = (): void => {};
  serviceSteps.lastCopySearch = finding.then(forget, forget);
  return finding;
}

/** @throws PARTITION_BUSY; as `submitStep` */
export async function submitConfine(
  replicas: Replicas,
  partition: Partition,
  { range, version, rangeVersion }: ForeignEntries,
  listed: readonly InitialCopy[],
): Promise<void> {
  if (range === undefined || partition.keyRange.applied.version !== rangeVersion)
    throw partitionBusy(partition.id, 'its range is changing');
  const { fromHash, endHash } = range;
  const keys = { fromHash, endHash, keyRouting: replicas.cluster.map.keyRouting };
  const copies = listed.map(({ id, digest }) => ({ id, digest }));
  const secret = newSecret(replicas, partition);
  const isNew = partition.versionState?.facts.version === 0;
  if (isNew && lackedStepOf(replicas, partition) === 'check')
    await submitStep(replicas, partition, { kind: 'check', version, secret, keys });
  else await submitStep(replicas, partition, { kind: 'confine', version, secret, keys, copies });
}

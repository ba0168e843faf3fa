// Keeps the newest recovery point of a continuous backup restorable with the deployed code. A
// restore replays the log from a base (a full copy of a partition), and so needs the version of the
// service that the base has. After a service is upgraded, the node that writes the backup renews
// the bases. Until then it tells the cluster which versions the cuts (recovery points) still need.
//
// The backup (`chain`) is a series of numbered records. The newest is the `head`, whose `spans`
// list the cuts that can be restored. Each record names a layout: the object that lists its bases.
// `origin.localState` is what the nodes store about the backup on their own disks.

import { isDeepStrictEqual } from 'node:util';
import type { PartitionId } from '../ports/wal.ts';
import type { Chain, Head } from './chain.ts';
import type { Cuts } from './cuts.ts';
import { type Base, layoutCodec } from './format.ts';
import type { VersionNeed } from './memory.ts';
import { getObject, unlessDamaged } from './objects.ts';
import type { ServiceVersion } from './origin.ts';
import { RecordReader } from './record-reader.ts';
import { renewOutdated } from './records.ts';

type Services = ReadonlyMap<PartitionId, ServiceVersion>;

/**
 * A cache of the bases of the oldest and the newest restorable cut, by the number of the backup
 * record that holds the cut; undefined if that record is damaged.
 */
export type KnownBases = Map<number, readonly Base[] | undefined>;

/**
 * Renews the outdated bases, and notes which versions the cuts need.
 *
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function reviewVersions(
  chain: Chain,
  cuts: Cuts,
  knownBases: KnownBases,
): Promise<void> {
  const { origin, objects } = chain;
  const services = await origin.versions(objects.signal);
  objects.signal.throwIfAborted();
  renewOutdated(
    chain,
    cuts,
    ({ partitionId, machineVersion }) => machineVersion < (services.get(partitionId)?.version ?? 0),
  );
  const needs = await needsOf(chain, services, knownBases);
  objects.signal.throwIfAborted();
  if (!isDeepStrictEqual(needs, origin.localState.summary().needs))
    origin.localState.updateSummary({ needs });
}

/** Undefined if no cut is listed, or the store does not tell. */
async function needsOf(
  chain: Chain,
  services: Services,
  knownBases: KnownBases,
): Promise<VersionNeed[] | undefined> {
  const { head } = chain;
  const [firstSequence, lastSequence] = [
    head?.spans[0]?.fromSequence,
    head?.spans.at(-1)?.throughSequence,
  ];
  if (head === undefined || firstSequence === undefined || lastSequence === undefined)
    return undefined;
  if (services.size === 0) return [];
  for (const sequence of knownBases.keys())
    if (sequence !== firstSequence && sequence !== lastSequence) knownBases.delete(sequence);
  const newestBases = await basesAt(chain, { head, sequence: lastSequence, knownBases });
  // Versions only rise, so the bases of the first cut have the oldest that any cut needs.
  const oldestBases = await basesAt(chain, { head, sequence: firstSequence, knownBases });
  if (newestBases === undefined) return undefined;
  const byMachine = Map.groupBy(services, ([, { machine }]) => machine);
  return [...byMachine].map(([machine, partitions]) => {
    const servicePartitions = new Map(partitions);
    const ofNewestCut = oldestVersion(newestBases, servicePartitions);
    return {
      machine,
      ofNewestCut,
      ofAnyCut: Math.min(ofNewestCut, oldestVersion(oldestBases ?? [], servicePartitions)),
    };
  });
}

async function basesAt(
  { objects }: Chain,
  { head, sequence, knownBases }: { head: Head; sequence: number; knownBases: KnownBases },
): Promise<readonly Base[] | undefined> {
  if (sequence === head.sequence) knownBases.set(sequence, head.bases);
  if (!knownBases.has(sequence)) {
    const record = await unlessDamaged(new RecordReader(objects).get(sequence));
    const layout = record && (await unlessDamaged(getObject(objects, record.layout, layoutCodec)));
    knownBases.set(sequence, layout?.bases);
  }
  return knownBases.get(sequence);
}

/**
 * The oldest version of a service that a replay from these bases needs. That is 1 if a base has no
 * version or the service has no base, because any version may then follow.
 *
 * @param partitions those of one service
 */
function oldestVersion(bases: readonly Base[], partitions: Services): number {
  const versions = bases.flatMap(({ partitionId, machineVersion }) =>
    partitions.has(partitionId) ? machineVersion : [],
  );
  return Math.max(
    1,
    versions.reduce((a, b) => Math.min(a, b), versions[0] ?? 0),
  );
}

// Makes a newer partition map the one that this node works with. Like the roster, it comes from partition 0 or from a peer.
// A node opens every partition of the map, with or without a replica, and stores it in one batch with the map.

import { encode } from '../../../base/codec.ts';
import { isKommanderError, type KommanderError } from '../../../base/errors.ts';
import { mapCodec } from '../../../cluster/map-format.ts';
import {
  changeOf,
  type FirstReplicas,
  isRetired,
  type PartitionMap,
} from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Host, isLeading, nowMs, ownReplicaId, partitionOf } from '../../host.ts';
import { campaignEagerly } from '../../replica/ranges/first-leader.ts';
import { restoreBase } from '../../replica/snapshots/restoring.ts';
import { hasReplica, newStoredPartition, type Partition } from '../../replica/state/partition.ts';
import { enqueueBase } from '../../replica/storage/queue.ts';
import { scheduleTurn } from '../../replica/turns.ts';
import { gapsOf, storedIndex } from '../../shared/formats/gaps.ts';
import { metaKeys } from '../../shared/formats/meta.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';
import { tellPeers } from '../formation/genesis-message.ts';

/** Takes a committed map, if it is newer than the known one. */
export function adoptMap(host: Host, map: PartitionMap): void {
  const { version } = map;
  if (version <= host.map.version) return;
  host.map = map;
  host.writer.meta.set(metaKeys.map, encode(mapCodec, map));
  scheduleTurn(host);
  for (const { partitionId, origin } of map.entries.values()) {
    if (host.partitions.has(partitionId)) continue;
    const partition = addPartition(host, partitionId, origin.kind === 'created' ? origin : nobody);
    if (origin.kind === 'split') expectLeader(partition, host.partitions.get(origin.parentId));
    const {
      id,
      confState: { voters },
    } = partition.raft;
    if (voters[partitionId % voters.length] === id) campaignEagerly(host, partition);
  }
  noteRetired(host);
  // Nodes without a replica of partition 0 should not route by the old map for long.
  if (isLeading(host, partitionOf(host, 0))) tellPeers(host);
  for (const wake of host.mapWork.sleepers) wake();
  host.observe({ level: 'debug', name: 'map-changed', fields: { version } });
  host.events.emit('partitionsChanged', { version });
}

/** The parent's leader will lead the new partition, so a node without a replica need not search for it. */
function expectLeader({ leadership }: Partition, parent: Partition | undefined): void {
  if (parent !== undefined && !hasReplica(parent)) leadership.found = parent.leadership.found;
}

const nobody: FirstReplicas = { voters: [], learners: [] };

/** Opens a partition that this node has not had before. */
export function addPartition(
  host: Host,
  partitionId: PartitionId,
  members: FirstReplicas = nobody,
): Partition {
  const isFirst = [...members.voters, ...members.learners].includes(ownReplicaId(host));
  const index = isFirst ? storedIndex(gapsOf(host.genesis.gaps, partitionId), 0) : 0;
  const stored = newStoredPartition(partitionId, members, index);
  const partition = host.loop.addPartition(stored);
  enqueueBase(host, partition, { hardState: stored.hardState, base: stored.base });
  if (partition.machine?.appliedIndex !== undefined) void openOwnStore(host, partition);
  return partition;
}

/** The machine's store may have outlived an earlier data directory. Nothing is applied before its index is known. Never rejects. */
async function openOwnStore(host: Host, partition: Partition): Promise<void> {
  partition.applying.isBusy = true;
  await restoreBase(host, partition, undefined).catch((error: unknown) =>
    host.loop.stopPartition(partition, error),
  );
  partition.applying.isBusy = false;
  host.toApply.add(partition);
  scheduleTurn(host);
}

/** Finds the partitions that have left the map; `ranges/releasing.ts` drops them. */
export function noteRetired(host: Host): void {
  for (const partition of host.partitions.values()) {
    if (isRetired(host.map, partition.id)) host.mapWork.retired.add(partition);
  }
}

/** The first pause between two attempts. It doubles, up to a quarter of an election timeout. */
const firstPauseMs = 2;

/**
 * Pauses after an attempt that has failed. The pause ends early at a new version of the map, when this node has stored the
 * state of a split or merge, and at the deadline.
 *
 * @param attempt counts from 0
 * @throws ABORTED
 */
export async function backOff(host: Host, limits: WaitLimits, attempt: number): Promise<void> {
  const { clock, tickMs, electionTicks } = host.settings;
  const restMs = Math.max(0, limits.deadlineMs - nowMs(host));
  const pauseMs = Math.min(firstPauseMs * 2 ** attempt, (tickMs * electionTicks) / 4, restMs);
  await waited<void>(limits, (wait) => {
    const wake = (): void => {
      host.mapWork.sleepers.delete(wake);
      timer.cancel();
      wait.succeed();
    };
    const timer = clock.setTimer(pauseMs, wake);
    host.mapWork.sleepers.add(wake);
  });
}

/** An attempt that has failed. */
interface Miss {
  readonly error: KommanderError;
  /** Of the map by which it was routed. */
  readonly version: number;
  /** Earlier misses with that map. */
  readonly count: number;
}

/** Pauses until a routed request is worth repeating. @returns the `count` of its next miss @throws ABORTED */
export async function pauseAfter(
  host: Host,
  limits: WaitLimits,
  { error, version, count }: Miss,
): Promise<number> {
  if (host.map.version === version)
    await backOff(host, limits, needsNextMap(host, error) ? Number.POSITIVE_INFINITY : count);
  return host.map.version === version ? count + 1 : 0;
}

/** Attempts before the next map would fail too, and slow the change down. */
function needsNextMap({ map }: Host, error: KommanderError): boolean {
  if (!isKommanderError(error, 'PARTITION_MOVED')) return false;
  return changeOf(map, error.details.partitionId)?.phase === 'applying';
}

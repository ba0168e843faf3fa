// Makes a newer partition map the one that this node works with. Like the roster, it comes from partition 0 or from a peer.
// A node opens every partition of the map, with or without a replica, and stores it in one batch with the map.

import { encode } from '../../../base/codec.ts';
import { isKommanderError, type KommanderError } from '../../../base/errors.ts';
import { mapCodec } from '../../../cluster/map-format.ts';
import { changeOf, isRetired, type PartitionMap } from '../../../cluster/partition-map.ts';
import { backOff } from '../../peers/retry.ts';
import { addPartition, nobody } from '../../replica/ranges/adding.ts';
import { campaignEagerly } from '../../replica/ranges/first-leader.ts';
import { isLeading, partitionOf } from '../../replica/replicas.ts';
import { hasReplica, type Partition } from '../../replica/state/partition.ts';
import { scheduleTurn } from '../../replica/turns.ts';
import { metaKeys } from '../../shared/formats/meta.ts';
import type { WaitLimits } from '../../shared/wait.ts';
import { tellPeers } from '../formation/genesis-message.ts';
import type { Control } from '../state/context.ts';

/** Takes a committed map, if it is newer than the known one. */
export function adoptMap(control: Control, map: PartitionMap): void {
  const { version } = map;
  if (version <= control.cluster.map.version) return;
  control.cluster.map = map;
  control.replicas.writer.meta.set(metaKeys.map, encode(mapCodec, map));
  scheduleTurn(control.replicas);
  for (const { partitionId, origin } of map.entries.values()) {
    if (control.replicas.partitions.has(partitionId)) continue;
    const partition = addPartition(
      control.replicas,
      partitionId,
      origin.kind === 'created' ? origin : nobody,
    );
    if (origin.kind === 'split')
      expectLeader(partition, control.replicas.partitions.get(origin.parentId));
    const {
      id,
      confState: { voters },
    } = partition.raft;
    if (voters[partitionId % voters.length] === id) campaignEagerly(control.replicas, partition);
  }
  noteRetired(control);
  // Nodes without a replica of partition 0 should not route by the old map for long.
  if (isLeading(control.replicas, partitionOf(control.replicas, 0))) tellPeers(control);
  for (const wake of control.peers.sleepers) wake();
  control.observe({ level: 'debug', name: 'map-changed', fields: { version } });
  control.events.emit('partitionsChanged', { version });
}

/** The parent's leader will lead the new partition, so a node without a replica need not search for it. */
function expectLeader({ leadership }: Partition, parent: Partition | undefined): void {
  if (parent !== undefined && !hasReplica(parent)) leadership.found = parent.leadership.found;
}

/** Finds the partitions that have left the map; `ranges/releasing.ts` drops them. */
export function noteRetired(control: Control): void {
  for (const partition of control.replicas.partitions.values()) {
    if (isRetired(control.cluster.map, partition.id))
      control.replicas.ranges.retired.add(partition);
  }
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
  control: Control,
  limits: WaitLimits,
  { error, version, count }: Miss,
): Promise<number> {
  if (control.cluster.map.version === version)
    await backOff(
      control.peers,
      limits,
      needsNextMap(control, error) ? Number.POSITIVE_INFINITY : count,
    );
  return control.cluster.map.version === version ? count + 1 : 0;
}

/** Attempts before the next map would fail too, and slow the change down. */
function needsNextMap({ cluster: { map } }: Control, error: KommanderError): boolean {
  if (!isKommanderError(error, 'PARTITION_MOVED')) return false;
  return changeOf(map, error.details.partitionId)?.phase === 'applying';
}

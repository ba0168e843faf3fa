// Makes a newer version of the partition map this node's own: stores it, opens the partitions that
// are new, and tells the parts of the node that depend on the map. Like the membership, the map
// comes from partition 0 or from a peer. A node opens every partition of the map, with or without a
// replica, and stores the new partitions in one batch with the map.

import { encode } from '../../../base/codec.ts';
import { mapCodec } from '../../../cluster/map-format.ts';
import { changeAt, type PartitionMap } from '../../../cluster/partition-map.ts';
import { endPauses } from '../../peers/index.ts';
import {
  addPartition,
  campaignEagerly,
  chooseSuccessor,
  expectLeader,
  hasReplica,
  noFirstReplicas,
  noteRetired,
  reviewBuilds,
  reviewSpaces,
  scheduleTurn,
  startNamed,
  storeMeta,
} from '../../replica/index.ts';
import { metaKeys } from '../../shared/index.ts';
import { broadcastNews } from '../gossip/sending.ts';
import { leadsSystem } from '../operation.ts';
import type { Control } from '../state/context.ts';

/** Adopts a committed map, if it is newer than the known one. */
export function adoptMap(control: Control, map: PartitionMap): void {
  const { replicas } = control;
  const { version } = map;
  if (version <= control.cluster.map.version) return;
  const formerMap = control.cluster.map;
  control.cluster.map = map;
  keepMapsBeforeHandover(control, map);
  storeMeta(replicas, metaKeys.map, encode(mapCodec, map));
  // Remembers to which state machine the partitions belonged that have left the map.
  reviewSpaces(replicas, formerMap);
  // Starts the replicas that have waited for the map to name their state machine.
  if (formerMap.machines[0] !== map.machines[0]) startNamed(replicas);
  // Tells the services which of their builds (bundles of code) have got version numbers.
  if (map.builds !== undefined) reviewBuilds(replicas, formerMap);
  scheduleTurn(replicas);
  for (const { partitionId, origin } of map.entries.values()) {
    if (replicas.partitions.has(partitionId)) continue;
    const firstReplicas = origin.kind === 'created' ? origin : noFirstReplicas;
    const partition = addPartition(replicas, partitionId, firstReplicas);
    const parent = origin.kind === 'split' && replicas.partitions.get(origin.parentId);
    // The parent's leader will lead the new partition, so a node without a replica need not search
    // for it.
    if (parent && !hasReplica(parent)) expectLeader(partition, parent.leadership.discoveredLeader);
    // One voter, chosen by the partition's id, starts the first election without waiting.
    const { voters } = partition.raft.confState;
    if (
      partition.stopError === undefined &&
      chooseSuccessor(replicas, partition, voters, partitionId) === partition.raft.id
    )
      campaignEagerly(replicas, partition);
  }
  // Marks the partitions that have left the map, so that their data is deleted later.
  noteRetired(replicas);
  // The leader of partition 0 announces the new version, so that nodes without a replica of that
  // partition do not route by the old map for long.
  if (leadsSystem(control)) broadcastNews(control);
  // Callers that wait to retry may succeed with the new map.
  endPauses(control.peers);
  control.observe({ level: 'debug', name: 'map-changed', fields: { version } });
  control.events.emit('partitionsChanged', { version });
}

/**
 * For each running split or merge, keeps the last map in which the range had its former owner: the
 * owner changes when the phase `applying` ends. A backup uses that map for its recovery points
 * while the change pauses writes.
 */
function keepMapsBeforeHandover({ mapWork: { beforeHandover } }: Control, map: PartitionMap): void {
  for (const version of beforeHandover.keys())
    if (changeAt(map, version) === undefined) beforeHandover.delete(version);
  for (const { version, phase } of map.changes)
    if (phase === 'applying') beforeHandover.set(version, map);
}

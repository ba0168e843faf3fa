// Makes a newer partition map the one that this node works with. Like the roster, it comes from partition 0 or from a peer.
// A node opens every partition of the map, with or without a replica, and stores it in one batch with the map.

import { encode } from '../../../base/codec.ts';
import { mapCodec } from '../../../cluster/map-format.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import { endPauses } from '../../peers/retry.ts';
import { expectLeader } from '../../replica/leadership/leader-calls.ts';
import { addPartition, nobody } from '../../replica/ranges/adding.ts';
import { noteRetired } from '../../replica/ranges/dropping.ts';
import { campaignEagerly } from '../../replica/ranges/first-leader.ts';
import { isLeading, partitionOf } from '../../replica/replicas.ts';
import { hasReplica } from '../../replica/state/partition.ts';
import { storeMeta } from '../../replica/storage/queue.ts';
import { scheduleTurn } from '../../replica/turns.ts';
import { metaKeys } from '../../shared/formats/meta.ts';
import { tellPeers } from '../gossip/sending.ts';
import type { Control } from '../state/context.ts';

/** Takes a committed map, if it is newer than the known one. */
export function adoptMap(control: Control, map: PartitionMap): void {
  const { version } = map;
  if (version <= control.cluster.map.version) return;
  control.cluster.map = map;
  storeMeta(control.replicas, metaKeys.map, encode(mapCodec, map));
  scheduleTurn(control.replicas);
  for (const { partitionId, origin } of map.entries.values()) {
    if (control.replicas.partitions.has(partitionId)) continue;
    const partition = addPartition(
      control.replicas,
      partitionId,
      origin.kind === 'created' ? origin : nobody,
    );
    const parent = origin.kind === 'split' && control.replicas.partitions.get(origin.parentId);
    // The parent's leader will lead the new partition, so a node without a replica need not search for it.
    if (parent && !hasReplica(parent)) expectLeader(partition, parent.leadership.found);
    const {
      id,
      confState: { voters },
    } = partition.raft;
    if (voters[partitionId % voters.length] === id) campaignEagerly(control.replicas, partition);
  }
  noteRetired(control.replicas);
  // Nodes without a replica of partition 0 should not route by the old map for long.
  if (isLeading(control.replicas, partitionOf(control.replicas, 0))) tellPeers(control);
  endPauses(control.peers);
  control.observe({ level: 'debug', name: 'map-changed', fields: { version } });
  control.events.emit('partitionsChanged', { version });
}

// A restore or recovery cannot see the stores that state machines keep themselves. One that is ahead of its new log has
// entries that the cluster has lost, so the node refuses it at the start.

import { KommanderError } from '../base/errors.ts';
import type { Host } from './host.ts';
import { ownReplicaId } from './peers/members.ts';
import { partitionOf } from './replica/replicas.ts';
import { storedIndex } from './shared/formats/gaps.ts';
import { recoveredFrom } from './shared/formats/genesis-record.ts';

/** @throws APPLY_FAILED */
export function checkOwnStores(host: Host): void {
  if (host.cluster.genesis.origin === undefined) return;
  // A node that has lost its log since then may keep its stores: the cluster has their entries.
  const isFirst = ownReplicaId(host.peers) <= host.cluster.genesis.record.members.length;
  if (!isFirst || partitionOf(host.replicas, 0).raft.currentTerm === 0) return;
  for (const {
    id: partitionId,
    applying,
    gaps,
    raft,
    storage,
  } of host.replicas.partitions.values()) {
    const index = applying.machineIndex;
    if (recoveredFrom(host.cluster.genesis) === undefined && storedIndex(gaps, index) !== undefined)
      continue;
    // A recovery puts empty entries after the gap for those that it has left out, and that such a store may have passed.
    const { afterIndex = 0, throughIndex = 0 } = gaps.at(-1) ?? {};
    const place = storedIndex(gaps, index) ?? index - afterIndex + throughIndex;
    if (place <= raft.log.lastIndex || index <= (storage.durableBase?.machineIndex ?? 0)) continue;
    throw new KommanderError(
      `the store of the state machine of partition ${partitionId} ends at entry ${index}, which the restored or recovered log does not have; give it an empty store, or the one that the plan of the recovery names`,
      { code: 'APPLY_FAILED', details: { partitionId, index } },
    );
  }
}

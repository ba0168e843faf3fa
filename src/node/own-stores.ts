// A state machine may keep a store of its own, which a restore or recovery cannot see. If such a
// store is ahead of the new log, it has applied entries that the cluster has lost, so the node
// refuses to start with it.

import { KommanderError } from '../base/errors.ts';
import type { Host } from './host.ts';
import { ownReplicaId } from './peers/index.ts';
import { partitionOf } from './replica/index.ts';
import { recoveredFrom, storedIndex } from './shared/index.ts';

/** @throws APPLY_FAILED */
export function checkOwnStores(host: Host): void {
  if (host.cluster.genesis.origin === undefined) return;
  // A node that has lost its log since the restore may keep its stores, because the cluster has
  // their entries.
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
    // After the gap, a recovery writes an empty entry for each entry that it has left out. The
    // state machine's store may have passed those entries.
    const { afterIndex = 0, throughIndex = 0 } = gaps.at(-1) ?? {};
    const place = storedIndex(gaps, index) ?? index - afterIndex + throughIndex;
    if (place <= raft.log.lastIndex || index <= (storage.durableBase?.machineIndex ?? 0)) continue;
    throw new KommanderError(
      `the store of the state machine of partition ${partitionId} ends at entry ${index}, which the restored or recovered log does not have; give it an empty store, or the one that the plan of the recovery names`,
      { code: 'APPLY_FAILED', details: { partitionId, index } },
    );
  }
}

// A recovery cannot see the stores that state machines keep themselves. One that is ahead of its recovered log would make
// its replica skip new entries, so the node refuses it at the start.

import { KommanderError } from '../../base/errors.ts';
import { recoveredFrom } from '../formation/genesis-record.ts';
import { type Host, ownReplicaId, partitionOf } from '../host.ts';

/** @throws APPLY_FAILED */
export function checkOwnStores(host: Host): void {
  if (recoveredFrom(host.genesis) === undefined) return;
  // A node that has lost its log since then may keep its stores: the cluster has their entries.
  const isFirst = ownReplicaId(host) <= host.genesis.record.members.length;
  if (!isFirst || partitionOf(host, 0).raft.currentTerm === 0) return;
  for (const { id: partitionId, applying, raft, storage } of host.partitions.values()) {
    const index = applying.machineIndex;
    if (index <= Math.max(raft.log.lastIndex, storage.durableBase?.machineIndex ?? 0)) continue;
    throw new KommanderError(
      `the store of the state machine of partition ${partitionId} ends at entry ${index}, but the recovered log at ${raft.log.lastIndex}; give it the store that the plan of the recovery names, or an empty one if it names none`,
      { code: 'APPLY_FAILED', details: { partitionId, index } },
    );
  }
}

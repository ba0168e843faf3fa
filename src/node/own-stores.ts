// A state machine may keep its state in a store of its own, such as an SQLite database. A restore
// from a backup, or a recovery from a lost quorum, makes a new Raft log but cannot see that store.
// If the store is ahead of the new log, it has applied entries that the cluster has lost, so the
// node refuses to start with it. This file also tells the stores of services which log they belong
// to, and closes them.

import { invalidOption, KommanderError } from '../base/errors.ts';
import type { StoreHome } from '../services/instance.ts';
import type { Layers } from './layers.ts';
import { ownReplicaId } from './peers/index.ts';
import { partitionOf } from './replica/index.ts';
import { recoveredFrom, replacedNonces, storedIndex } from './shared/index.ts';

/**
 * Refuses a store that is ahead of the log, in a cluster that was restored or recovered (one whose
 * bootstrap record has an `origin`). Such a log skips the indexes that lost entries may have had
 * (`gaps`), and its entries are renumbered. `storedIndex` converts a machine's index to the index
 * in that log, and is undefined inside a gap.
 * @throws APPLY_FAILED
 */
export function checkMachineStores(layers: Layers): void {
  if (layers.cluster.genesis.origin === undefined) return;
  // Only a first member of the new cluster that still has its log is checked. A node that has lost
  // its log since the restore may keep its stores, because the cluster has their entries.
  if (!isFirstMember(layers) || partitionOf(layers.replicas, 0).raft.currentTerm === 0) return;
  for (const {
    id: partitionId,
    applyState,
    gaps,
    raft,
    storage,
  } of layers.replicas.partitions.values()) {
    // The last entry that the machine's store has applied. After a restore, as opposed to a
    // recovery, any index outside the gaps is accepted.
    const index = applyState.machineIndex;
    if (
      recoveredFrom(layers.cluster.genesis) === undefined &&
      storedIndex(gaps, index) !== undefined
    )
      continue;
    // After the gap, a recovery writes an empty entry for each entry that it has left out. The
    // machine's store may have passed those entries. So an index that lies n entries into the gap
    // counts as the nth entry after the gap, and is accepted if the log reaches that far.
    const { afterIndex = 0, throughIndex = 0 } = gaps.at(-1) ?? {};
    const logIndex = storedIndex(gaps, index) ?? index - afterIndex + throughIndex;
    if (logIndex <= raft.log.lastIndex || index <= (storage.durableBase?.machineIndex ?? 0))
      continue;
    throw new KommanderError(
      `the store of the state machine of partition ${partitionId} ends at entry ${index}, which the restored or recovered log does not have. Give it an empty store, or the one that the recovery plan names`,
      { code: 'APPLY_FAILED', details: { partitionId, index } },
    );
  }
}

/**
 * Tells the services' stores which logs they may belong to. A log is identified by the nonce of its
 * data directory. There may be several, because a recovery may give a member another's store.
 */
export function noteLogIds(layers: Layers): void {
  const { genesis } = layers.cluster;
  const ownNonce = genesis.admissions.get(layers.settings.nodeId)?.nonce ?? '';
  layers.settings.storeHome.logIds.push(
    ownNonce,
    ...(isFirstMember(layers) ? replacedNonces(genesis) : []),
  );
}

/**
 * Whether the stores of services end with the node, so that checkpoints must take snapshots.
 * @throws INVALID_OPTION
 */
export function areStoresTemporary({ directory, isLogDurable, isRealTime }: StoreHome): boolean {
  if (directory !== undefined) return false;
  if (!isLogDurable || !isRealTime) return true;
  throw invalidOption(
    'stateDirectory',
    'is missing: a state in SQLite needs a directory beside a durable log. Give one, or use the option data',
  );
}

/** It ignores errors: the log has every entry that a store has not made durable. */
export async function closeStores({ stores }: StoreHome): Promise<void> {
  await Promise.allSettled([...stores].map((store) => store.close()));
}

function isFirstMember({ peers, cluster }: Layers): boolean {
  return ownReplicaId(peers) <= cluster.genesis.record.members.length;
}

// Lets the first members of a recovered cluster agree on the store with which they begin.
//
// If a survivor's log was damaged, the machine's own store may have writes that the recovered log
// lacks. The recovery cannot read that store, so it only marks the partition. Two stores that end
// at different lost entries have different states, which no replay makes equal. So each member
// tells the others where its store ends, and applies no new entry until a majority has the same.

import { decode, encode, optional, whole } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isMajority } from '../../../raft/quorum.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { askPeers, connectedIds, poll, type Topic } from '../../peers/index.ts';
import {
  decodeMetadata,
  limitsIn,
  metaKeys,
  type RecoveredStore,
  recoveredStoreCodec,
} from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { storeMeta } from '../storage/queue.ts';
import { scheduleTurn } from '../turns.ts';

/** Undefined unless a recovery has marked the partition. @throws WAL_CORRUPT */
export function recoveredStoreIn(
  meta: ReadonlyMap<string, Uint8Array>,
  id: PartitionId,
): RecoveredStore | undefined {
  const bytes = meta.get(metaKeys.recoveredStore + id);
  return bytes && decodeMetadata('a recovered store', () => decode(recoveredStoreCodec, bytes));
}

/** Stores what this member tells the others. */
export function noteRecoveredStore(
  replicas: Replicas,
  { id, snapshots }: Partition,
  store: RecoveredStore,
): void {
  snapshots.recoveredStore = store;
  storeMeta(replicas, metaKeys.recoveredStore + id, encode(recoveredStoreCodec, store));
  if (!replicas.node.isReplaying) scheduleTurn(replicas);
}

/** The peer RPC that asks for the store with which a member has begun a partition. */
export const recoveredStoreTopic: Topic<PartitionId, RecoveredStore | undefined, Replicas> = {
  name: 'recovered-store',
  isReadOnly: true,
  request: whole,
  response: optional(recoveredStoreCodec),
  answer: ({ partitions }, partitionId) => partitions.get(partitionId)?.snapshots.recoveredStore,
};

/**
 * Waits until the members have agreed, for as long as the node is open: like an election, that
 * needs a majority.
 *
 * @param index where this member's store ends
 * @throws APPLY_FAILED the others have other stores; NODE_CLOSED
 */
export async function awaitAgreedStore(
  replicas: Replicas,
  partition: Partition,
  index: LogIndex,
): Promise<void> {
  const { peers, cluster, settings } = replicas;
  const memberIds = cluster.genesis.record.members.map(({ nodeId }) => nodeId);
  await poll(peers, { deadlineMs: Infinity, signal: undefined }, async () => {
    const limits = limitsIn(replicas, settings.electionMs);
    const call = { topic: recoveredStoreTopic, request: partition.id, limits };
    const stores = await askPeers(peers, connectedIds(peers), call);
    stores.set(settings.nodeId, partition.snapshots.recoveredStore);
    const verdict = verdictOn(
      index,
      memberIds.map((nodeId) => stores.get(nodeId)),
    );
    if (verdict === 'refused') throw storesDiffer(partition, index, stores);
    return verdict === 'agreed';
  });
  noteRecoveredStore(replicas, partition, { status: 'agreed', index });
}

/**
 * Whether the cluster begins with a store that ends at `index`. Members without a store do not
 * count. Two majorities of the others overlap, so at most one index is agreed on.
 *
 * @param stores of all first members; undefined for one that has not answered
 */
export function verdictOn(
  index: LogIndex,
  stores: readonly (RecoveredStore | undefined)[],
): 'agreed' | 'refused' | 'open' {
  const agreed = stores.find((store) => store?.status === 'agreed');
  if (agreed !== undefined) return agreed.index === index ? 'agreed' : 'refused';
  const voters = stores.filter((store) => store?.status !== 'absent');
  const proposed = stores.filter((store) => store?.status === 'proposed');
  const equalCount = proposed.filter((store) => store?.index === index).length;
  if (isMajority(equalCount, voters)) return 'agreed';
  return proposed.length === voters.length ? 'refused' : 'open';
}

function storesDiffer(
  { id: partitionId }: Partition,
  index: LogIndex,
  stores: ReadonlyMap<NodeId, RecoveredStore | undefined>,
): KommanderError {
  const ends = [...stores].flatMap(([nodeId, store]) =>
    store?.index ? `entry ${store.index} on ${nodeId}` : [],
  );
  return new KommanderError(
    `the members have begun partition ${partitionId} with different stores of its state machine, whose states reach ${ends.join(', ')}. Give each member a copy of the one that the recovery plan names, and restart it`,
    { code: 'APPLY_FAILED', details: { partitionId, index } },
  );
}

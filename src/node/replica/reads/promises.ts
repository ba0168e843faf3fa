// A voter's side of a lease (dissertation 6.4.1): when its leader asks, the voter promises to help
// elect nobody for a while. The promise is kept outside the core and in milliseconds, so nothing
// that shortens an election timeout can break it.
//
// A promise must also outlast a restart. So a node refuses to promise until it has stored the
// length of its promises. After every start, it behaves as if it had just made a promise of that
// length (`inheritedUntilMs`).

import { record, whole } from '../../../base/codec.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { PeerMessage, ReplicaId, Term } from '../../../raft/types.ts';
import type { Topic } from '../../peers/index.ts';
import { encodeNumber, metaKeys, nowMs } from '../../shared/index.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { enqueueCommit, storeMeta } from '../storage/queue.ts';

interface PromiseRequest {
  readonly partitionId: PartitionId;
  readonly term: Term;
  readonly voter: ReplicaId;
}

/** Limits what a promise adds to an outage or a restart, whatever the election timeout. */
export const promiseMsMax = 2_000;

/** The length of this node's promises. They end well before the election timeout. */
export function promiseMs({ settings: { electionMs } }: Replicas): number {
  return Math.min(promiseMsMax, Math.floor(electionMs / 2));
}

/** The response is the length of the promise in milliseconds; 0 refuses it. */
export const promiseTopic: Topic<PromiseRequest, number, Replicas> = {
  name: 'lease-promise',
  request: record<PromiseRequest>({ partitionId: whole, term: whole, voter: whole }),
  response: whole,
  // The request counts as having no effect, because a promise that nobody hears of just runs out.
  isReadOnly: true,
  answer(replicas, { partitionId, term, voter }, from) {
    const partition = replicas.partitions.get(partitionId);
    if (partition?.raft.id !== voter) return 0;
    if (partition.raft.currentTerm !== term || leaderNode(replicas, partition) !== from) return 0;
    const durationMs = promiseMs(replicas);
    if (replicas.promises.storedMs < durationMs) {
      void storeLength(replicas, partition, durationMs);
      return 0;
    }
    partition.reads.promisedUntilMs = nowMs(replicas) + durationMs;
    return durationMs;
  },
};

/**
 * Whether a message must be dropped, because it could make this replica vote for another one or for
 * itself. The election after a transfer is let through: the leader has given up its lease, and that
 * election has no pre-vote.
 */
export function breaksPromise(
  replicas: Replicas,
  partition: Partition,
  message: PeerMessage,
): boolean {
  const isForOther = message.type === 'requestVote' && !message.leadershipTransfer;
  const isForSelf = message.type === 'requestVoteResponse' && message.preVote;
  return (isForOther || isForSelf) && isPromised(replicas, partition);
}

/**
 * Whether the election timer waits. A campaign would fail now, and the next one would be a whole
 * timeout later.
 */
export function awaitsPromise(replicas: Replicas, partition: Partition): boolean {
  return partition.raft.leader === undefined && isPromised(replicas, partition);
}

function isPromised(replicas: Replicas, { reads: { promisedUntilMs } }: Partition): boolean {
  return (
    isBefore(replicas, promisedUntilMs) || isBefore(replicas, replicas.promises.inheritedUntilMs)
  );
}

function isBefore(replicas: Replicas, untilMs: number | undefined): boolean {
  return untilMs !== undefined && nowMs(replicas) < untilMs;
}

/**
 * Stores the length of a promise, which tells later starts how long to wait. One write serves all
 * promises of all partitions. Never rejects.
 */
async function storeLength(
  replicas: Replicas,
  partition: Partition,
  durationMs: number,
): Promise<void> {
  if (replicas.promises.isStoring) return;
  replicas.promises.isStoring = true;
  storeMeta(replicas, metaKeys.promiseMs, encodeNumber(durationMs));
  await enqueueCommit(replicas, partition);
  replicas.promises.storedMs = durationMs;
  replicas.promises.isStoring = false;
}

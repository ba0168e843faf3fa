// A node of priority 0 keeps a leadership that an operator has given to it, but not one that it has
// got for lack of a better successor. The message of a transfer does not say which it is, so the
// former leader does. `lag/returning-leadership.ts` then looks for a better leader.

import { record, whole } from '../../../base/codec.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId, Term } from '../../../raft/types.ts';
import { notifyPeer, type Topic } from '../../peers/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { priorityOf } from './successors.ts';

/** The term is that in which the successor will lead. */
export type Notice = { readonly partitionId: PartitionId; readonly term: Term };

/** Called by a leader that hands over by itself. If the call is lost, the successor stays. */
export function tellIfLastResort(replicas: Replicas, { id, raft }: Partition, to: ReplicaId): void {
  const peer = replicas.peers.nodeIds.get(to);
  if (peer === undefined || priorityOf(replicas, to) !== 0) return;
  notifyPeer(replicas.peers, peer, lastResortNotice, {
    partitionId: id,
    term: raft.currentTerm + 1,
  });
}

export const lastResortNotice: Pick<Topic<Notice, void>, 'name' | 'request'> = {
  name: 'last-resort',
  request: record<Notice>({ partitionId: whole, term: whole }),
};

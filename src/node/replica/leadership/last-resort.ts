// A node of priority 0 keeps a leadership that an operator has given to it. Any other is a last
// resort, for which `lag/returning-leadership.ts` looks for a better leader. There are two such
// cases:
//
// - It has won its own campaign. Its timeout ends after those of all other priorities, but it does
//   not wait if it has had to refuse its vote (§5.4.1) to every voter that could win.
// - A leader had no better successor. The message of a transfer does not say so, so that leader
//   does.
//
// Any voter may campaign at any time, so safety does not depend on anything here.

import { record, whole } from '../../../base/codec.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { hearsFromLeader } from '../../../raft/election.ts';
import { isUpToDate } from '../../../raft/log.ts';
import { votersOf } from '../../../raft/membership.ts';
import { isQuorum } from '../../../raft/quorum.ts';
import { campaign, restartElectionTimer } from '../../../raft/raft.ts';
import { type PeerMessage, type ReplicaId, Role, type Term } from '../../../raft/types.ts';
import { notifyPeer, type Topic } from '../../peers/index.ts';
import { hears } from '../elections/timeouts.ts';
import type { Replicas } from '../state/context.ts';
import type { RefusedVotes } from '../state/leadership.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty } from '../turns.ts';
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

/** Called on a node of priority 0 with each message, before the core gets it. */
export function noteElectionMessage(
  { refusedVotes }: Replicas,
  partition: Partition,
  message: PeerMessage,
): void {
  const { raft, leadership } = partition;
  if (message.type === 'timeoutNow' && message.term >= raft.currentTerm)
    leadership.transferredTerm = message.term + 1;
  if (message.type !== 'requestVote') return;
  if (isUpToDate(raft.log, { index: message.lastLogIndex, term: message.lastLogTerm })) return;
  const refused = refusedVotes.get(partition) ?? { candidates: new Set(), resigned: undefined };
  refusedVotes.set(partition, refused);
  refused.candidates.add(message.from);
  if (message.leadershipTransfer) refused.resigned = raft.leader;
}

/** Called at every tick. */
export function campaignIfNeeded(replicas: Replicas): void {
  for (const [partition, refused] of replicas.refusedVotes) {
    const { raft, stopError, id } = partition;
    const isGone = stopError !== undefined || replicas.partitions.get(id) !== partition;
    const isOver =
      isGone || raft.role === Role.leader || raft.role === Role.candidate || hearsFromLeader(raft);
    if (!isOver && canAnotherWin(replicas, partition, refused)) continue;
    replicas.refusedVotes.delete(partition);
    if (isOver) continue;
    guard(replicas, partition, () => {
      restartElectionTimer(raft);
      campaign(raft);
    });
    markDirty(replicas, partition);
  }
}

function canAnotherWin(
  replicas: Replicas,
  { raft }: Partition,
  { candidates, resigned }: RefusedVotes,
): boolean {
  const isPresent = (id: ReplicaId): boolean => id !== resigned && hears(replicas, id);
  const mayWin = (id: ReplicaId): boolean =>
    isPresent(id) && !candidates.has(id) && priorityOf(replicas, id) !== 0;
  return isQuorum(raft.confState, isPresent) || votersOf(raft.confState).some(mayWin);
}

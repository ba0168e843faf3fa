// Answers who the members of a partition are, and which learners have caught up. Only the leader
// knows both, and it answers after a quorum has confirmed that it leads. The request is sent like a
// proposal, so that the asking node needs no replica. The response to a proposal has no field for a
// result, so the answer travels in the details of a refusal.
//
// A node that has lost its disk is readmitted as a new replica, which takes the place of its former
// one in each partition. A former voter is a learner until it has caught up.

import { ByteReader, ByteWriter } from '../../../base/bytes.ts';
import type { NodeId, ProposeResponseItem } from '../../../ports/transport.ts';
import { isJoint } from '../../../raft/membership.ts';
import { propose, transferLeadership } from '../../../raft/raft.ts';
import {
  EntryKind,
  type LogIndex,
  proposedEntry,
  type ReplicaId,
  Role,
} from '../../../raft/types.ts';
import { nodesOf } from '../../peers/index.ts';
import type { ReadResult, WaitLimits } from '../../shared/index.ts';
import { Wait } from '../../shared/index.ts';
import { notLeader } from '../leadership/errors.ts';
import { tellIfLastResort } from '../leadership/last-resort.ts';
import { answeringVoters, chooseSuccessor, isUnready } from '../leadership/successors.ts';
import { submitRead } from '../reads/reads.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard } from '../turns.ts';
import { hasCaughtUp, returningNodes } from './readmission-leader.ts';
import { formerReplicas } from './readmission-step.ts';

/** The members as their leader knows them. Node ids, ascending. */
export interface LeaderAnswer {
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** A change is under way; `voters` and `learners` are those after it. */
  readonly isJoint: boolean;
  readonly caughtUp: readonly NodeId[];
  /** Nodes whose replica from before a readmission is still a member. */
  readonly readmitting: readonly NodeId[];
  /** The nodes of `readmitting` that are learners now, and will get their votes back. */
  readonly returning: readonly NodeId[];
  /** These are the members at this index. */
  readonly index: LogIndex;
  /**
   * No change is pending, and a quorum has stored that these members are committed. False unless
   * the request has `checksSettled`.
   */
  readonly isSettled: boolean;
  readonly rosterVersion: number;
}

/** What the leader is to do besides answering. */
export interface MembersRequest {
  /** Determine `isSettled`, for which the leader must append an empty entry. */
  readonly checksSettled: boolean;
  /** Transfer the leadership to this voter. */
  readonly successor: NodeId | undefined;
}

export function encodeMembersRequest({ checksSettled, successor }: MembersRequest): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(Number(checksSettled));
  writer.text(successor ?? '');
  return writer.finish();
}

/** @throws MalformedBytesError */
export function decodeMembersRequest(bytes: Uint8Array): MembersRequest {
  const reader = new ByteReader(bytes);
  return { checksSettled: reader.choice([false, true]), successor: reader.text() || undefined };
}

/**
 * @throws NOT_LEADER, QUEUE_FULL, READ_TIMEOUT, ABORTED and what stopped the replica or the node
 */
export function answerAsLeader(
  replicas: Replicas,
  partition: Partition,
  request: MembersRequest,
  limits: WaitLimits,
): Promise<LeaderAnswer> {
  return new Promise((resolve, reject) => {
    const read = new Wait<ReadResult>(
      () => {
        if (partition.raft.role === Role.leader) resolve(membersOf(replicas, partition));
        else reject(notLeader(replicas, partition));
      },
      reject,
      limits,
    );
    if (partition.raft.role !== Role.leader) {
      read.fail(notLeader(replicas, partition));
      return;
    }
    try {
      submitRead(replicas, partition, read);
      guard(replicas, partition, () => performRequest(replicas, partition, request));
    } catch (error) {
      read.fail(error as Error);
    }
  });
}

function performRequest(
  replicas: Replicas,
  partition: Partition,
  { checksSettled, successor }: MembersRequest,
): void {
  const { raft, membership } = partition;
  const named = successor === undefined ? undefined : replicas.peers.replicaIds.get(successor);
  if (named !== undefined) {
    // Only the leader knows who is ready. If it chooses a voter that must not lead either, the
    // caller asks that one in turn.
    const isReady = (id: ReplicaId): boolean => !isUnready(replicas, partition, id);
    const others = isReady(named) ? [] : answeringVoters(replicas, partition).filter(isReady);
    const transferee = chooseSuccessor(replicas, partition, others) ?? named;
    tellIfLastResort(replicas, partition, transferee);
    transferLeadership(raft, transferee);
  }
  if (!checksSettled || settlingIndex(partition) !== undefined) return;
  // Followers store the commit index lazily. If the remaining voters restarted before they had
  // stored that the last membership change is committed, they would come back with the former
  // members, and wait for the votes of nodes that are gone. So append an empty entry: a replica
  // that acknowledges it has stored the commit index that came with it. Once that entry is
  // committed, the members are settled.
  if (propose(raft, [proposedEntry(EntryKind.normal)]) === 'dropped') return;
  membership.settlingEntry = {
    term: raft.currentTerm,
    confIndex: raft.confIndex,
    index: raft.log.lastIndex,
  };
}

function settlingIndex({ raft, membership: { settlingEntry } }: Partition): LogIndex | undefined {
  const isCurrent =
    settlingEntry?.term === raft.currentTerm && settlingEntry.confIndex === raft.confIndex;
  return isCurrent ? settlingEntry.index : undefined;
}

/** The members as this leader knows them, without asking a quorum. */
export function membersOf(replicas: Replicas, partition: Partition): LeaderAnswer {
  const { confState, confIndex, pendingConfChangeIndex, log } = partition.raft;
  // A learner has caught up if it has what was committed at the leader's last periodic check. A new
  // leader has made no such check yet.
  const committedBefore = partition.membership.readmissionCommitIndex ?? log.commitIndex;
  const isReady = (replica: ReplicaId): boolean =>
    hasCaughtUp(replicas, partition, replica, committedBefore);
  const learners = [...confState.learners, ...confState.learnersNext];
  return {
    voters: nodesOf(replicas.peers, confState.voters),
    learners: nodesOf(replicas.peers, learners),
    isJoint: isJoint(confState),
    caughtUp: nodesOf(replicas.peers, confState.learners.filter(isReady)),
    readmitting: nodesOf(
      replicas.peers,
      [...replicas.peers.replicaIds.values()].flatMap((id) => formerReplicas(confState, id)),
    ),
    returning: returningNodes(replicas, { voters: confState.voters, learners }),
    index: Math.max(confIndex, log.appliedIndex),
    isSettled:
      pendingConfChangeIndex <= log.appliedIndex &&
      (settlingIndex(partition) ?? Infinity) <= log.commitIndex,
    rosterVersion: replicas.cluster.roster.version,
  };
}

/** The members in a leader's response; undefined if the response is a real refusal. */
export function answerIn({ refused }: ProposeResponseItem): LeaderAnswer | undefined {
  const {
    voters,
    learners,
    caughtUp,
    readmitting,
    returning,
    isJoint: joint,
    index,
    isSettled,
    rosterVersion,
  } = refused?.details ?? {};
  if (!isNodeList(voters) || !isNodeList(learners) || !isNodeList(caughtUp)) return undefined;
  if (typeof index !== 'number' || typeof rosterVersion !== 'number') return undefined;
  if (!isNodeList(readmitting) || !isNodeList(returning)) return undefined;
  return {
    voters,
    learners,
    caughtUp,
    readmitting,
    returning,
    index,
    rosterVersion,
    isJoint: joint === true,
    isSettled: isSettled === true,
  };
}

function isNodeList(value: unknown): value is readonly NodeId[] {
  return Array.isArray(value) && value.every((each) => typeof each === 'string');
}

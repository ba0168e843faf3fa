// The safety rules of a whole simulated cluster (Figure 3 of the Raft paper, and the promises to
// callers): election safety, leader append-only, log matching, leader completeness, commit
// monotonicity, one vote per term, and nothing acknowledged or committed before it is durable.
// After every step of the simulation, they are checked on whatever that step has changed.
//
// A `ReplicaWatch` holds the state of one replica at the last check, and so shows what has changed.
// A `PartitionRecord` collects what any replica has ever done, across restarts. Durability is
// judged by a `DurableView`, the simulator's own record of what a disk has synced, and never by
// what a node believes. `coverage` only counts the situations that a run has reached.

import { crc32 } from 'node:zlib';
import { must } from '../../../base/assert.ts';
import { messageOf } from '../../../base/thrown.ts';
import type { Frame, NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type LogPosition, termAt } from '../../../raft/log.ts';
import { votersOf } from '../../../raft/membership.ts';
import { quorumIndex } from '../../../raft/quorum.ts';
import { checkInvariants } from '../../../raft/raft.ts';
import type { RaftState } from '../../../raft/state.ts';
import {
  EntryKind,
  type LogIndex,
  type PeerMessage,
  payloadOf,
  type ReplicaId,
  Role,
  type Term,
} from '../../../raft/types.ts';
import type { Coverage } from '../plan/coverage.ts';
import { type AppliedOrder, newAppliedOrder } from './applied-order.ts';
import { type DurableView, durableTerm, holdsDurably, storedCommitIndex } from './durable-view.ts';
import { ViolationError } from './violation.ts';

/** What is known of one partition, over all replicas and all processes. */
interface PartitionRecord {
  readonly partitionId: PartitionId;
  /** Which process of which replica led a term. */
  readonly leaders: Map<Term, { readonly nodeId: NodeId; readonly nodeProcess: number }>;
  /** The vote of each replica and term. */
  readonly votes: Map<string, ReplicaId>;
  /** Terms of committed entries, and the term of the leader that committed them. */
  readonly committedTerms: Map<LogIndex, { readonly term: Term; readonly inTerm: Term }>;
  /** Previous term and checksum of every entry that any log had, by index and term. */
  readonly entries: Map<LogIndex, Map<Term, { readonly previousTerm: Term; readonly crc: number }>>;
  /** The positions of the membership changes among those entries. */
  readonly changes: LogPosition[];
  highestCommit: LogIndex;
  readonly order: AppliedOrder;
}

/** The last observed state of a replica in one process. The next check compares against it. */
export interface ReplicaWatch {
  readonly nodeId: NodeId;
  readonly nodeProcess: number;
  term: Term;
  role: Role;
  lastIndex: LogIndex;
  lastTerm: Term;
  stableIndex: LogIndex;
  commitIndex: LogIndex;
  appliedIndex: LogIndex;
  confIndex: LogIndex;
  /** The highest entry of an earlier term that a quorum has; at the election, the commit index. */
  inheritedIndex: LogIndex;
  /**
   * The replica leads without a committed entry of its term. It is then checked even if only its
   * peers' progress changes.
   */
  isInheriting: boolean;
  /** The leader's tick count at the last check. */
  leaderTicks: number;
  /** The terms of the entries that were already compared with other logs. */
  readonly verified: Map<LogIndex, Term>;
}

export interface Safety {
  readonly partitions: Map<PartitionId, PartitionRecord>;
  readonly coverage: Coverage;
  /** What the disk of a node holds. */
  readonly durableViewOf: (nodeId: NodeId) => DurableView;
  /** What the disk of a replica holds, and what it held before it was emptied. */
  readonly durableOf: (replicaId: ReplicaId) => readonly DurableView[];
  /** Whether an older image has taken the place of a node's disk. */
  readonly isOutdated: (nodeId: NodeId) => boolean;
  readonly nodeIdOf: (replicaId: ReplicaId) => NodeId | undefined;
}

/** A replica that has changed, and the records with which it is compared. */
interface Replica {
  readonly safety: Safety;
  readonly record: PartitionRecord;
  readonly watch: ReplicaWatch;
  readonly raft: RaftState;
}

export function newSafety(parts: Omit<Safety, 'partitions'>): Safety {
  return { ...parts, partitions: new Map() };
}

export function partitionRecord(safety: Safety, partitionId: PartitionId): PartitionRecord {
  let record = safety.partitions.get(partitionId);
  if (record === undefined) {
    record = {
      partitionId,
      leaders: new Map(),
      votes: new Map(),
      committedTerms: new Map(),
      entries: new Map(),
      changes: [],
      highestCommit: 0,
      order: newAppliedOrder(partitionId),
    };
    safety.partitions.set(partitionId, record);
  }
  return record;
}

export function newReplicaWatch(
  nodeId: NodeId,
  nodeProcess: number,
  raft: RaftState,
): ReplicaWatch {
  return {
    nodeId,
    nodeProcess,
    term: 0,
    role: Role.follower,
    lastIndex: raft.log.compactedIndex,
    lastTerm: raft.log.compactedTerm,
    stableIndex: 0,
    commitIndex: raft.log.compactedIndex,
    appliedIndex: 0,
    confIndex: 0,
    inheritedIndex: 0,
    isInheriting: false,
    leaderTicks: 0,
    verified: new Map(),
  };
}

/** Checks what has changed in a replica since the last call. @returns whether anything has */
export function checkReplica(
  safety: Safety,
  partitionId: PartitionId,
  watch: ReplicaWatch,
  raft: RaftState,
): boolean {
  const { log } = raft;
  const lastTerm = log.termRuns.at(-1)?.term ?? log.compactedTerm;
  const isLogSame = watch.lastIndex === log.lastIndex && watch.lastTerm === lastTerm;
  const isRoleSame = watch.term === raft.currentTerm && watch.role === raft.role;
  const isCommitSame = watch.commitIndex === log.commitIndex;
  const isSame =
    isLogSame &&
    isRoleSame &&
    isCommitSame &&
    watch.stableIndex === log.stableIndex &&
    watch.appliedIndex === log.appliedIndex &&
    watch.confIndex === raft.confIndex;
  if (isSame) return false;
  const record = partitionRecord(safety, partitionId);
  try {
    checkInvariants(raft);
  } catch (error) {
    const what = messageOf(error);
    throw new ViolationError('The invariants of a replica hold', what, partitionId, error);
  }
  const replica = { safety, record, watch, raft };
  if (!isLogSame) checkLog(replica);
  if (raft.currentTerm < watch.term) {
    throw new ViolationError(
      'A term never moves back',
      `${watch.nodeId} went from term ${watch.term} to ${raft.currentTerm}`,
      partitionId,
    );
  }
  checkMatchesHardState(replica);
  checkStoredChanges(replica);
  if (raft.role === Role.leader) checkLeader(replica);
  if (!isCommitSame) checkCommit(replica);
  const hasSteppedDown = watch.role === Role.leader && raft.role !== Role.leader;
  if (hasSteppedDown && watch.commitIndex < record.highestCommit)
    safety.coverage.committedByFollowersAlone += 1;
  watch.term = raft.currentTerm;
  watch.role = raft.role;
  watch.lastIndex = log.lastIndex;
  watch.lastTerm = lastTerm;
  watch.stableIndex = log.stableIndex;
  watch.commitIndex = log.commitIndex;
  watch.appliedIndex = log.appliedIndex;
  watch.confIndex = raft.confIndex;
  return true;
}

/** Checks that a replica knows the term and the vote on its disk, also after a restart. */
function checkMatchesHardState({ safety, record, watch, raft }: Replica): void {
  const disk = safety.durableViewOf(watch.nodeId).partitions.get(record.partitionId)?.hardState;
  if (disk === undefined || disk.term < raft.currentTerm) return;
  const isVoteKnown = disk.votedFor === undefined || disk.votedFor === raft.votedFor;
  if (disk.term === raft.currentTerm && isVoteKnown) return;
  throw new ViolationError(
    'Nothing that was promised is forgotten: a replica knows the term and the vote on its disk',
    `${watch.nodeId} is in term ${raft.currentTerm} with a vote for ${raft.votedFor ?? 'none'}; its disk has term ${disk.term} and a vote for ${disk.votedFor ?? 'none'}`,
    record.partitionId,
  );
}

/**
 * A change takes effect when it is applied. A replica that is two changes behind could join a
 * quorum that shares no voter with a present one, so this is checked before any damage is done.
 */
function checkStoredChanges({ safety, record, watch }: Replica): void {
  const { partitionId, changes } = record;
  const view = safety.durableViewOf(watch.nodeId);
  const commitIndex = storedCommitIndex(view, partitionId);
  const open = changes.filter(
    (change) =>
      change.index > commitIndex && holdsDurably(view.partitions.get(partitionId), change),
  );
  if (open.length < 2) return;
  throw new ViolationError(
    'Whoever stores a membership change knows that the one before is committed',
    `the disk of ${watch.nodeId} has the changes ${open.map(({ index }) => index).join(', ')}, and the commit index ${commitIndex}`,
    partitionId,
  );
}

/** Log matching: entries with the same index and term are equal, and so are their predecessors. */
function checkLog({ safety, record, watch, raft }: Replica): void {
  const { log } = raft;
  if (log.lastIndex < watch.lastIndex || watch.verified.get(log.lastIndex) !== undefined) {
    safety.coverage.truncation += 1;
  }
  for (let index = log.lastIndex; index > log.compactedIndex; index--) {
    const term = must(termAt(log, index), 'every entry of the log has a term');
    const previousTerm = must(termAt(log, index - 1), 'the entry before has a term');
    // This entry and its predecessor were compared before, and so were all earlier entries.
    if (watch.verified.get(index) === term && watch.verified.get(index - 1) === previousTerm) break;
    watch.verified.set(index, term);
    const entry = log.tail[index - log.tailFirstIndex];
    if (entry?.kind === EntryKind.confChange && !record.entries.get(index)?.has(term))
      record.changes.push({ index, term });
    checkEntry(
      record,
      { index, term, previousTerm, nodeId: watch.nodeId },
      entry === undefined ? undefined : crc32(payloadOf(entry)),
    );
  }
}

function checkEntry(
  record: PartitionRecord,
  found: {
    readonly index: LogIndex;
    readonly term: Term;
    readonly previousTerm: Term;
    readonly nodeId: NodeId;
  },
  crc: number | undefined,
): void {
  const { index, term, previousTerm, nodeId } = found;
  let terms = record.entries.get(index);
  if (terms === undefined) {
    terms = new Map();
    record.entries.set(index, terms);
  }
  const known = terms.get(term);
  if (known === undefined) {
    // Only an entry in memory has a checksum. The replica that created the entry had it in memory.
    if (crc !== undefined) terms.set(term, { previousTerm, crc });
    return;
  }
  if (known.previousTerm === previousTerm && (crc === undefined || known.crc === crc)) return;
  throw new ViolationError(
    'Log matching: entries with the same index and term are equal, and so are all before them',
    `entry ${index} of term ${term} on ${nodeId} follows term ${previousTerm}, elsewhere term ${known.previousTerm}; checksums ${crc} and ${known.crc}`,
    record.partitionId,
  );
}

function checkLeader(replica: Replica): void {
  const { safety, record, watch, raft } = replica;
  const { currentTerm: term, log } = raft;
  const { nodeId, nodeProcess } = watch;
  const known = record.leaders.get(term);
  if (known === undefined) {
    record.leaders.set(term, { nodeId, nodeProcess });
    watch.inheritedIndex = log.commitIndex;
    safety.coverage.leaderElected += 1;
    checkCompleteness(replica);
    checkOwnVote(replica);
    return;
  }
  if (known.nodeId !== nodeId || known.nodeProcess !== nodeProcess) {
    throw new ViolationError(
      'Election safety: at most one leader per term',
      `term ${term} was led by ${known.nodeId} (life ${known.nodeProcess}) and is led by ${nodeId} (life ${nodeProcess})`,
      record.partitionId,
    );
  }
  if (watch.role === Role.leader && watch.term === term && log.lastIndex < watch.lastIndex) {
    throw new ViolationError(
      'Leader append-only: a leader never removes entries of its log',
      `the log of ${nodeId} went back from ${watch.lastIndex} to ${log.lastIndex} in term ${term}`,
      record.partitionId,
    );
  }
}

/** If a crash could undo a leader's own vote, it might lead that term again with another log. */
function checkOwnVote({ safety, record, watch, raft }: Replica): void {
  const { currentTerm: term, id } = raft;
  const hardState = safety
    .durableViewOf(watch.nodeId)
    .partitions.get(record.partitionId)?.hardState;
  if (hardState?.term === term && hardState.votedFor === id) return;
  // Exception: the first leader of a partition that a split has created is not elected. It leads in
  // the term at which its log begins.
  if (hardState?.term === term && termAt(raft.log, raft.log.compactedIndex) === term) return;
  throw new ViolationError(
    "Durable before acknowledged: a leader's own vote is on disk before it leads",
    `${watch.nodeId} leads term ${term}; its disk has term ${hardState?.term ?? 0}`,
    record.partitionId,
  );
}

/** Leader completeness: what was committed in an earlier term is in the log of a leader. */
function checkCompleteness({ record, watch, raft }: Replica): void {
  const { log, currentTerm } = raft;
  for (const [index, { term, inTerm }] of record.committedTerms) {
    if (inTerm >= currentTerm || index < log.compactedIndex) continue;
    if (termAt(log, index) === term) continue;
    throw new ViolationError(
      'Leader completeness: a leader has every entry that was committed before its term',
      `${watch.nodeId} leads term ${currentTerm} without entry ${index} of term ${term}, committed in term ${inTerm}`,
      record.partitionId,
    );
  }
}

function checkCommit({ record, watch, raft }: Replica): void {
  const { log, currentTerm } = raft;
  const { partitionId } = record;
  if (log.commitIndex < watch.commitIndex) {
    throw new ViolationError(
      'Commit monotonicity: a commit index never moves back',
      `${watch.nodeId} went from ${watch.commitIndex} to ${log.commitIndex}`,
      partitionId,
    );
  }
  const firstIndex = Math.max(watch.commitIndex, log.compactedIndex) + 1;
  for (let index = firstIndex; index <= log.commitIndex; index++) {
    const term = must(termAt(log, index), 'what is committed is in the log');
    const known = record.committedTerms.get(index);
    if (known === undefined) {
      record.committedTerms.set(index, { term, inTerm: currentTerm });
    } else if (known.term !== term) {
      throw new ViolationError(
        'State machine safety: one entry is committed at an index',
        `entry ${index} of term ${known.term} was committed, and ${watch.nodeId} commits one of term ${term}`,
        partitionId,
      );
    }
  }
  record.highestCommit = Math.max(record.highestCommit, log.commitIndex);
}

/**
 * Checks that a committed entry is on the disks of a quorum. Call it at the commit itself, before
 * the members can change.
 */
export function checkDurableQuorum(
  safety: Safety,
  partitionId: PartitionId,
  nodeId: NodeId,
  raft: RaftState,
): void {
  const { log, confState } = raft;
  const index = log.commitIndex;
  const term = must(termAt(log, index), 'what is committed is in the log');
  const holders = new Set(
    votersOf(confState).filter((id) =>
      safety
        .durableOf(id)
        .some((view) => holdsDurably(view.partitions.get(partitionId), { index, term })),
    ),
  );
  if (!holders.has(raft.id)) safety.coverage.committedBeforeOwnSync += 1;
  if (quorumIndex(confState, (id) => (holders.has(id) ? 1 : 0)) === 1) return;
  const names = [...holders].map((id) => safety.nodeIdOf(id)).join(', ');
  throw new ViolationError(
    'Durable before committed: what a leader commits is on the disks of a quorum',
    `${nodeId} commits entry ${index} of term ${term}; only ${names || 'no node'} has it on disk`,
    partitionId,
  );
}

/** Checks that every vote and acknowledgement in a frame is durable before it leaves its node. */
export function checkSent(
  safety: Safety,
  from: NodeId,
  frame: Frame,
  raftOf: (partitionId: PartitionId) => RaftState | undefined,
): void {
  for (const item of frame.items) {
    if (item.kind === 'propose') safety.coverage.writeForwarded += 1;
    if (item.kind !== 'raft') continue;
    const { message, partitionId } = item;
    if (safety.isOutdated(from)) checkOutdated(from, partitionId, message);
    if (message.type === 'appendEntriesResponse') {
      const raft = raftOf(partitionId);
      if (!message.rejected) checkAcknowledgement(safety, { from, partitionId, message }, raft);
    } else if (message.type === 'requestVoteResponse' && !message.preVote && !message.rejected) {
      checkVote(safety, { from, partitionId, message });
    }
  }
}

/**
 * A node whose disk was restored from an older image has forgotten votes and acknowledgements that
 * it gave, so it must give no new ones.
 */
function checkOutdated(from: NodeId, partitionId: PartitionId, message: PeerMessage): void {
  const isPromise =
    message.type === 'appendEntriesResponse' ||
    (message.type === 'requestVoteResponse' && !message.preVote);
  if (!isPromise || message.rejected) return;
  throw new ViolationError(
    'A node with an older image of its disk neither votes nor acknowledges',
    `${from} sent ${message.type} in term ${message.term}`,
    partitionId,
  );
}

interface SentMessage<Message extends PeerMessage> {
  readonly from: NodeId;
  readonly partitionId: PartitionId;
  readonly message: Message;
}

function checkAcknowledgement(
  safety: Safety,
  sent: SentMessage<Extract<PeerMessage, { type: 'appendEntriesResponse' }>>,
  raft: RaftState | undefined,
): void {
  const { from, partitionId, message } = sent;
  const stored = safety.durableViewOf(from).partitions.get(partitionId);
  const rule = 'Durable before acknowledged: a replica acknowledges only what its disk holds';
  const durableTermNumber = stored?.hardState.term ?? 0;
  if (durableTermNumber < message.term) {
    const what = `${from} answers in term ${message.term}; its disk knows term ${durableTermNumber}`;
    throw new ViolationError(rule, what, partitionId);
  }
  // The replica is already in a later term, so the acknowledgement is too old to count.
  if (stored === undefined || durableTermNumber > message.term) return;
  const { index } = message;
  // Within one term no acknowledged entry is replaced, so the log still has it.
  const isSameTerm = raft?.currentTerm === message.term;
  const term = isSameTerm ? termAt(raft.log, index) : durableTerm(stored, index);
  const isIndexStored = index <= Math.max(stored.lastIndex, stored.base.index);
  if (isIndexStored && (term === undefined || holdsDurably(stored, { index, term }))) return;
  const what = `${from} acknowledges entry ${index} of term ${term}; its disk ends at ${stored.lastIndex} and has term ${durableTerm(stored, index)} there`;
  throw new ViolationError(rule, what, partitionId);
}

function checkVote(
  safety: Safety,
  sent: SentMessage<Extract<PeerMessage, { type: 'requestVoteResponse' }>>,
): void {
  const { from, partitionId, message } = sent;
  const { votes } = partitionRecord(safety, partitionId);
  // A readmitted node has a new replica id, so the votes of its former disk do not bind it.
  const key = `${message.from} ${message.term}`;
  const known = votes.get(key);
  if (known !== undefined && known !== message.to) {
    throw new ViolationError(
      'One vote per term: a replica votes for one candidate in a term, over crashes too',
      `${from} voted for ${safety.nodeIdOf(known)} and for ${safety.nodeIdOf(message.to)} in term ${message.term}`,
      partitionId,
    );
  }
  votes.set(key, message.to);
  const hardState = safety.durableViewOf(from).partitions.get(partitionId)?.hardState;
  const isDurable =
    hardState !== undefined &&
    (hardState.term > message.term ||
      (hardState.term === message.term && hardState.votedFor === message.to));
  if (isDurable) return;
  throw new ViolationError(
    'Durable before acknowledged: a vote is on disk before it is given',
    `${from} votes for ${safety.nodeIdOf(message.to)} in term ${message.term}; its disk has term ${hardState?.term ?? 0} and a vote for ${hardState?.votedFor ?? 'none'}`,
    partitionId,
  );
}

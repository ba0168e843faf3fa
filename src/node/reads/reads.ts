// Linearizable reads (dissertation 6.4). All reads that wait in one turn share one read-index request to the leader.
// They succeed once this node has applied the returned index. A request without a response is repeated.

import { KommanderError } from '../../base/errors.ts';
import { readIndex } from '../../raft/raft.ts';
import type { ReadState } from '../../raft/ready.ts';
import type { ReadResult } from '../api.ts';
import { type Host, leaderNode, nowMs } from '../host.ts';
import type { Partition } from '../partition.ts';
import { noLeader } from '../proposals/proposal-errors.ts';
import { markDirty, watch } from '../turns.ts';
import { type Wait, Waits } from '../wait.ts';
import type { ReadRound, Reads } from './state.ts';

/**
 * Unanswered read-index requests of one partition. Further reads wait and share the next request.
 */
const requestsMax = 4;

/** Queues a linearizable read; it waits while no leader is known. @throws QUEUE_FULL */
export function submitRead(host: Host, partition: Partition, read: Wait<ReadResult>): void {
  checkRoom(host, partition);
  partition.reads.queued.add(read, undefined);
  markDirty(host, partition);
}

/**
 * Answers a read of the local state. While a snapshot is being restored, the state machine may have only a part of
 * the state, so the read waits.
 *
 * @throws QUEUE_FULL
 */
export function submitLocalRead(host: Host, partition: Partition, read: Wait<ReadResult>): void {
  if (!partition.applying.isRestoring) {
    read.succeed(readResult(partition));
    return;
  }
  checkRoom(host, partition);
  const { rounds } = partition.reads;
  const index = partition.applying.lastApplied;
  let round = rounds.find((each) => each.context === undefined && each.index === index);
  if (round === undefined) {
    round = { reads: new Waits(), context: undefined, askedAtTick: host.tickCount, index };
    rounds.push(round);
  }
  round.reads.add(read, undefined);
  watch(host, partition);
}

/** @throws QUEUE_FULL */
function checkRoom(host: Host, partition: Partition): void {
  const { queuedEntriesMax } = host.settings;
  const { queued, rounds } = partition.reads;
  let count = queued.length;
  for (const { reads } of rounds) count += reads.length;
  if (count < queuedEntriesMax) return;
  throw new KommanderError(
    `partition ${partition.id} has ${count} waiting reads, the maximum; try again later`,
    { code: 'QUEUE_FULL', details: { partitionId: partition.id, queuedEntriesMax } },
  );
}

/** Requests a read index for all queued reads. */
export function askForReads(host: Host, { raft, reads }: Partition): void {
  if (reads.queued.length === 0 || countRequests(reads) >= requestsMax) return;
  const context = reads.nextContext;
  // There is no leader, or it has too many requests. The next leader or the next tick leads to another attempt.
  if (readIndex(raft, context) === 'dropped') return;
  reads.nextContext += 1;
  const round: ReadRound = {
    reads: new Waits(),
    context,
    askedAtTick: host.tickCount,
    index: undefined,
  };
  round.reads.adopt(reads.queued);
  reads.rounds.push(round);
}

function countRequests({ rounds }: Reads): number {
  let count = 0;
  for (const { index } of rounds) if (index === undefined) count += 1;
  return count;
}

/** Handles the leader's response. */
export function noteReadState(host: Host, partition: Partition, state: ReadState): void {
  const { reads } = partition;
  const round = reads.rounds.find(({ context }) => context === state.context);
  if (round === undefined) return;
  round.index = state.index;
  releaseReads(partition);
  if (reads.queued.length > 0) markDirty(host, partition);
}

/** Answers the reads whose index is applied, unless a snapshot is being restored. */
export function releaseReads(partition: Partition): void {
  const { reads, applying } = partition;
  if (reads.rounds.length === 0 || applying.isRestoring) return;
  const isApplied = ({ index }: ReadRound): boolean =>
    index !== undefined && index <= applying.lastApplied;
  const applied = reads.rounds.filter(isApplied);
  if (applied.length === 0) return;
  reads.rounds = reads.rounds.filter((round) => !isApplied(round));
  for (const round of applied) round.reads.settle(() => readResult(partition));
}

function readResult({ applying, raft }: Partition): ReadResult {
  return { index: applying.lastApplied, term: raft.currentTerm };
}

/** Fails reads past their deadline, and repeats overdue requests. */
export function sweepReads(host: Host, partition: Partition): void {
  const { reads } = partition;
  const { queued, rounds } = reads;
  if (queued.length + rounds.length === 0) return;
  const retryTicks = Math.ceil(host.settings.electionTicks / 2);
  const isOverdue = ({ index, askedAtTick }: ReadRound): boolean =>
    index === undefined && host.tickCount - askedAtTick >= retryTicks;
  for (const round of rounds.filter(isOverdue)) queued.adopt(round.reads);
  reads.rounds = rounds.filter((round) => !isOverdue(round));
  const now = nowMs(host);
  const isLed = leaderNode(host, partition) !== undefined;
  const unanswered = (): KommanderError => (isLed ? readTimeout(partition) : noLeader(partition));
  queued.expire(now, unanswered);
  for (const round of reads.rounds) {
    round.reads.expire(now, round.index === undefined ? unanswered : () => notApplied(partition));
  }
  // Otherwise, rounds without callers would accumulate behind a blocked state machine.
  reads.rounds = reads.rounds.filter((round) => round.reads.length > 0);
  if (queued.length > 0) markDirty(host, partition);
}

export function failReads({ reads }: Partition, error: KommanderError): void {
  const { rounds } = reads;
  reads.rounds = [];
  reads.queued.fail(error);
  for (const round of rounds) round.reads.fail(error);
}

function readTimeout(partition: Partition): KommanderError {
  return new KommanderError(
    `no quorum of partition ${partition.id} confirmed the read in time; try again`,
    { code: 'READ_TIMEOUT', details: { partitionId: partition.id } },
  );
}

/** The leader has responded, or was not needed: this node is the slow one. */
function notApplied(partition: Partition): KommanderError {
  return new KommanderError(
    `this node did not apply the required entries of partition ${partition.id} in time: its state machine is slow, or is restoring a snapshot; try again, or read on another node`,
    { code: 'READ_TIMEOUT', details: { partitionId: partition.id } },
  );
}

// Decides, for the readiness check, when a replica has caught up with its leader. Knowing a leader
// is not enough: if another node stops while this one lacks entries, writes wait until this one has
// them. A follower learns the leader's position from appends (`lag.leaderCommitIndex`), but not
// from heartbeats. If no append comes, as while a snapshot is being prepared, the follower makes a
// linearizable read to learn that position.

import { assert } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { termAt } from '../../../raft/log.ts';
import { isJoint } from '../../../raft/membership.ts';
import { Role } from '../../../raft/types.ts';
import type { Partition } from '../../replica/index.ts';
import { formerReplicas, submitRead } from '../../replica/index.ts';
import type { ReadResult } from '../../shared/index.ts';
import { limitsOf, waited } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { CatchUp } from '../state/readiness.ts';

/** The most linearizable reads that a node runs at a time to learn its leaders' positions. */
const catchUpReadsMax = 256;

/** @param staleIndex the leader's position as known before; only a higher one is fresh */
export function beginCatchUp(
  { readiness }: Api,
  { id }: Partition,
  { cause, staleIndex }: Pick<CatchUp, 'cause' | 'staleIndex'>,
): void {
  const isRestarted = readiness.catchUps.get(id)?.cause === 'restarted';
  readiness.catchUps.set(id, {
    cause: isRestarted ? 'restarted' : cause,
    staleIndex,
    silentSinceTick: undefined,
    read: 'none',
    round: undefined,
    applyIndex: undefined,
  });
}

/** @returns whether the replica has caught up, and has the vote that it is meant to have */
export function advanceCatchUp(api: Api, partition: Partition, catchUp: CatchUp): boolean {
  const { raft, applyState } = partition;
  if (catchUp.applyIndex === undefined && hasLeadersLog(api, partition, catchUp))
    catchUp.applyIndex = raft.log.commitIndex;
  return applyState.lastApplied >= (catchUp.applyIndex ?? Infinity) && !awaitsVote(partition);
}

/**
 * Whether this replica's vote does not count in full yet: the replica that the node had before its
 * readmission is still a member, or this one is only among the new voters of a joint configuration.
 */
export function awaitsVote({ raft: { id, confState } }: Partition): boolean {
  if (formerReplicas(confState, id).length > 0) return true;
  const { voters, votersOutgoing } = confState;
  return isJoint(confState) && voters.includes(id) && !votersOutgoing.includes(id);
}

/**
 * The log has caught up when one round of catching up, which fetches what the leader had committed
 * at its start, takes at most an election timeout (dissertation 4.2.1). One long round is not
 * enough, because the leader has moved far ahead meanwhile.
 */
function hasLeadersLog(api: Api, partition: Partition, catchUp: CatchUp): boolean {
  const { raft, lag, quiescence } = partition;
  const { commitIndex } = raft.log;
  if (raft.leader === undefined) return false;
  // A replica falls asleep only with the whole log of its leader.
  if (quiescence.sleep !== undefined) return true;
  // Until a leader has committed in its own term, it does not know what earlier leaders have
  // committed.
  if (termAt(raft.log, commitIndex) !== raft.currentTerm) return false;
  if (raft.role === Role.leader) return true;
  if (!knowsLeaderPosition(partition, catchUp)) return false;
  if (commitIndex >= lag.leaderCommitIndex) return true;
  const { round } = catchUp;
  const { tickCount } = api.node;
  if (round !== undefined && commitIndex < round.index) return false;
  if (round !== undefined && tickCount - round.sinceTick <= api.settings.electionTicks) return true;
  catchUp.round = { index: lag.leaderCommitIndex, sinceTick: tickCount };
  return false;
}

/** Whether the replica has learned the leader's position since it began to catch up. */
function knowsLeaderPosition({ lag }: Partition, { staleIndex, read }: CatchUp): boolean {
  return lag.leaderCommitIndex > staleIndex || read === 'answered';
}

/** Begins a read if the leader has not reported its position for half an election timeout. */
export function askSilentLeader(api: Api, partition: Partition, catchUp: CatchUp): void {
  const { readiness, node, settings } = api;
  // Without a leader, no read is begun: in the queue for elections, it would displace a client's
  // read.
  if (partition.raft.leader === undefined || knowsLeaderPosition(partition, catchUp)) return;
  catchUp.silentSinceTick ??= node.tickCount;
  if (node.tickCount - catchUp.silentSinceTick < settings.electionTicks / 2) return;
  const mayStartRead = catchUp.read === 'none' && readiness.readCount < catchUpReadsMax;
  // `isAsked`: the node sends these reads only once somebody has asked whether it is ready.
  if (readiness.isAsked && mayStartRead && catchUp.applyIndex === undefined)
    void readLeaderPosition(api, partition, catchUp);
}

/** Rejects only on a bug. */
async function readLeaderPosition(api: Api, partition: Partition, catchUp: CatchUp): Promise<void> {
  assert(catchUp.read === 'none', 'a replica that catches up has one read at a time');
  catchUp.read = 'running';
  api.readiness.readCount += 1;
  assert(api.readiness.readCount <= catchUpReadsMax, 'the reads for readiness are bounded');
  try {
    await waited<ReadResult>(limitsOf(api, {}), (wait) =>
      submitRead(api.replicas, partition, wait),
    );
    catchUp.read = 'answered';
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    catchUp.read = 'none';
  } finally {
    api.readiness.readCount -= 1;
  }
}

// Compares the outcomes of commands that a peer has reported with this replica's recent ones (its
// `history`). Each outcome is a hash and a mark (status and flags), and is "told" if a caller got
// it. A difference can count against either side:
//
// - Against this replica, it raises a doubt: the suspicion that this replica has diverged. The peer
//   becomes a dissenter of that doubt. If the doubt holds, the replica is fenced: it answers no
//   caller.
// - Against the peer, if that lacks a success which a caller got from this replica. The peer is
//   then `contradicted`, and its state must not replace this one automatically.
//
// The peer also reports its own doubt. `weights` keeps the severity of that doubt, which decides
// between replicas that doubt each other.

import { assert } from '../../../base/assert.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { markBits, statuses } from '../../../services/service/outcome-hashes.ts';
import { isQuorumOfNodes } from '../../peers/index.ts';
import type { Replicas } from '../state/context.ts';
import { comparisonsOf } from '../state/divergence.ts';
import type { Outcomes } from '../state/outcomes.ts';
import type { Partition } from '../state/partition.ts';
import { differenceOf, isBinding, isWorse, weightOf } from './divergence-rules.ts';
import { type Evidence, raiseDoubt, reviewDoubt } from './divergences.ts';
import { passDoubtOn } from './heirs.ts';
import {
  isToldSuccess,
  type OutcomeRange,
  outcomeAt,
  outcomeBytes,
  outcomeIn,
  outcomeRangesOf,
  outcomesOf,
  viewOf,
} from './outcome-history.ts';
import type { DoubtFacts } from './stored-divergences.ts';

export interface OutcomesRequest {
  readonly partitionId: PartitionId;
  readonly afterIndex: LogIndex;
  readonly throughIndex: LogIndex;
  /** The index of the command that has raised the asking replica's doubt. */
  readonly doubtIndex: LogIndex | undefined;
}

export interface OutcomesResponse {
  readonly partitionId: PartitionId;
  /** The peer has no further outcomes up to this index, and will get none. */
  readonly throughIndex: LogIndex;
  readonly stretches: readonly OutcomeRange[];
  /** The peer's outcome at `doubtIndex`. */
  readonly doubtedOutcome: string | undefined;
  /** Present if the peer is fenced itself. */
  readonly doubt: DoubtFacts | undefined;
  /** Whether a comparison of states has failed to clear that doubt. */
  readonly isChecked: boolean;
}

interface Reply {
  readonly peer: NodeId;
  readonly request: OutcomesRequest;
  readonly response: OutcomesResponse;
}

/**
 * Takes a peer's response: notes what it says about the peer, raises a doubt if it has evidence
 * against this replica, and applies the rules to the doubt again.
 */
export function compareWithPeerOutcomes(
  replicas: Replicas,
  partition: Partition,
  reply: Reply,
): void {
  const { peer, request, response } = reply;
  assert(peer !== replicas.settings.nodeId, 'a replica does not ask itself');
  assert(response.partitionId === partition.id, 'an answer is taken by its own partition');
  const outcomes = outcomesOf(partition);
  const { comparedIndexes, weights, contradicted } = outcomes;
  if (contradicted.has(peer) && hasBecomeEqual(replicas, partition, peer))
    contradicted.delete(peer);
  const wasContradicted = contradicted.has(peer);
  comparedIndexes.set(peer, Math.max(request.afterIndex, response.throughIndex));
  if (response.doubt !== undefined && response.isChecked)
    weights.set(peer, weightOf(response.doubt));
  else weights.delete(peer);
  if (majorityLacksForgottenOutcome(replicas, partition, response))
    noteContradiction(partition, peer);
  for (const evidence of [worstDifference(partition, reply), ...indirectEvidence(outcomes, reply)])
    if (evidence !== undefined && evidence.dissenter !== replicas.settings.nodeId) {
      raiseDoubt(replicas, partition, evidence);
      passDoubtOn(replicas, partition, request.afterIndex);
    }
  const { suspectedDivergence } = outcomes;
  if (suspectedDivergence === undefined) return;
  replicas.outcomes.isUnstored ||=
    suspectedDivergence.isFenced && !wasContradicted && contradicted.has(peer);
  // The doubt collects every replica's outcome of the disputed command, to see who agrees with
  // whom. If the last comparison of states left this peer out, another one is worthwhile.
  const outcome =
    suspectedDivergence.index === request.doubtIndex
      ? response.doubtedOutcome
      : outcomeIn(response.stretches, suspectedDivergence.index);
  if (outcome !== undefined && !suspectedDivergence.outcomes.has(peer)) {
    suspectedDivergence.outcomes.set(peer, outcome);
    suspectedDivergence.isStale ||= suspectedDivergence.groups?.flat().includes(peer) === false;
  }
  reviewDoubt(replicas, partition);
}

function noteContradiction(partition: Partition, peer: NodeId): void {
  const outcomes = outcomesOf(partition);
  outcomes.contradicted.add(peer);
  outcomes.contradictedIndex = partition.applyState.lastApplied;
}

/** Whether the peer had this replica's state after the last contradiction, as after a rebuild. */
function hasBecomeEqual(replicas: Replicas, partition: Partition, peer: NodeId): boolean {
  const { contradictedIndex } = outcomesOf(partition);
  const { last } = comparisonsOf(replicas.comparisons, partition.id);
  if (contradictedIndex === undefined || last === undefined || last.index < contradictedIndex)
    return false;
  return last.groups.some(
    (group) => group.includes(peer) && group.includes(replicas.settings.nodeId),
  );
}

/**
 * Whether this peer is in doubt because it lacks an outcome that a caller got from this replica,
 * while this replica has since forgotten that outcome, as in a restart. If the peer's dissenters
 * are no majority, the majority may lack the outcome too, and its state must not replace this one.
 * Only the peers' doubts still show that, and they end if this replica gets a worse doubt. So this
 * replica must record the contradiction itself.
 */
function majorityLacksForgottenOutcome(
  { settings, peers }: Replicas,
  partition: Partition,
  answer: OutcomesResponse,
): boolean {
  const { doubt, isChecked } = answer;
  if (!isChecked || !doubt?.isTold || !doubt.dissenters.includes(settings.nodeId)) return false;
  if (isQuorumOfNodes(peers, partition.raft.confState, (id) => doubt.dissenters.includes(id)))
    return false;
  return outcomeAt(outcomesOf(partition).history, doubt.index) === undefined;
}

/**
 * A peer forgets its outcomes when it restarts, as it does in a deployment, so a direct comparison
 * may be impossible. This finds evidence without the dissenter's outcome, in two cases:
 *
 * - The peer is in doubt about a command, and this replica had the same outcome as the peer. Then
 *   the peer's dissenters count against this replica too.
 * - An SQL statement could not be prepared here (`unpreparedIndex`), and the peer has no outcome of
 *   that command.
 */
function indirectEvidence({ history, unpreparedIndex }: Outcomes, reply: Reply): Evidence[] {
  const { peer, request, response } = reply;
  const { doubt, stretches } = response;
  const isNew = (index: LogIndex): boolean =>
    request.afterIndex < index && index <= response.throughIndex;
  if (
    doubt !== undefined &&
    isNew(doubt.index) &&
    outcomeAt(history, doubt.index) === doubt.outcome
  )
    return doubt.dissenters.map((dissenter) => ({ ...doubt, dissenter }));
  if (!isNew(unpreparedIndex) || outcomeIn(stretches, unpreparedIndex) !== undefined) return [];
  return [{ difference: 'unconfirmed', index: unpreparedIndex, dissenter: peer, isTold: false }];
}

/**
 * The most severe difference from the peer's outcomes. Among equally severe ones, it is the first
 * on which a caller of the peer may rely (`isBinding`), or else the first. Also notes whether the
 * peer lacks a success that a caller got from this replica.
 */
function worstDifference(partition: Partition, { peer, response }: Reply): Evidence | undefined {
  const outcomes = outcomesOf(partition);
  let worst: Evidence | undefined;
  for (const peerRange of response.stretches) {
    const peerView = viewOf(peerRange);
    const afterIndex = peerRange.fromIndex - 1;
    const throughIndex = afterIndex + Math.floor(peerView.byteLength / outcomeBytes);
    for (const ownRange of outcomeRangesOf(outcomes.history, { afterIndex, throughIndex })) {
      const view = viewOf(ownRange);
      const shift = (ownRange.fromIndex - peerRange.fromIndex) * outcomeBytes;
      for (let offset = 0; offset < view.byteLength; offset += outcomeBytes) {
        const mark = view.getInt32(offset, true);
        const peerMark = peerView.getInt32(shift + offset, true);
        const isSame =
          ((mark ^ peerMark) & ~(markBits.told | markBits.misfit)) === 0 &&
          view.getInt32(offset + 4, true) === peerView.getInt32(shift + offset + 4, true);
        if (isSame || peerMark === statuses.unknown) continue;
        if (isToldSuccess(mark)) noteContradiction(partition, peer);
        const difference = differenceOf(mark, peerMark);
        if (difference === undefined) continue;
        const isTold = isBinding(peerMark);
        const index = ownRange.fromIndex + offset / outcomeBytes;
        const isFirstTold = difference === worst?.difference && isTold && !worst.isTold;
        if (isFirstTold || isWorse(difference, worst?.difference))
          worst = { difference, index, dissenter: peer, isTold };
      }
    }
  }
  return worst;
}

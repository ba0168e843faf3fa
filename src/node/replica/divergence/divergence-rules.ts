// Replicas exchange hashes of the outcomes of their commands. If a command had another outcome on a
// peer, this replica suspects that its own state has diverged. That suspicion is a doubt, and the
// peer is a dissenter. The replica then has the digests of the states compared, which may show that
// the difference was harmless. These pure rules decide how bad a difference is, whether the replica
// must stop answering callers (be fenced), and whose state may replace its own.
//
// The outcome that a caller was given ("told") counts as right. The majority does not decide,
// because it may be wrong halfway through a deployment.
//
// Each outcome has a mark (`markBits`): its status (success, refusal or bug), a hash of its
// effects, and two flags. `told` says that a caller got it, and `misfit` that an SQL statement
// could not be prepared.

import type { NodeId } from '../../../ports/transport.ts';
import { isMajority } from '../../../raft/quorum.ts';
import { markBits, statuses } from '../../../services/service/outcome-hashes.ts';
import type { Verdict } from '../../shared/index.ts';
import {
  type Difference,
  differences,
  type Outcomes,
  type SuspectedDivergence,
} from '../state/outcomes.ts';

type Groups = Verdict['groups'];

/** A replica and its partition's members. */
export interface ReplicaGroup {
  readonly nodeId: NodeId;
  readonly members: readonly NodeId[];
  readonly voters: readonly NodeId[];
  /** The members from which this node hears. */
  readonly reachable: readonly NodeId[];
}

/**
 * How long a differing result waits for a comparison of states before it fences the replica. The
 * comparison of a small state takes less.
 */
const graceMs = 400;

/**
 * Whether a caller got this outcome and may rely on it. A caller who is told of a bug is promised
 * nothing.
 */
export function isBinding(mark: number): boolean {
  return (mark & markBits.told) !== 0 && (mark & markBits.status) !== statuses.bug;
}

/**
 * Classifies how this replica's outcome differs from a peer's, given that it does. Undefined if the
 * difference gives no reason to suspect this replica. The kinds, from the mildest to the worst:
 *
 * - `untold`: no caller is known to rely on either outcome.
 * - `unconfirmed` (not returned here): a misfit here, and the peer has forgotten its own outcome.
 * - `result`: only the returned value differs from what the peer's caller got.
 * - `effects`: the status is the same, but the events, timers, rows or the refusal differ.
 * - `surplus`: the peer's caller got a refusal, and this replica did not refuse.
 * - `lacking`: the command has succeeded on the peer, and not here.
 * - `misfit`: an SQL statement could not be prepared here, unlike on the peer.
 */
export function differenceOf(ownMark: number, peerMark: number): Difference | undefined {
  const [ownStatus, peerStatus] = [ownMark & markBits.status, peerMark & markBits.status];
  if (ownStatus === statuses.unknown || peerStatus === statuses.unknown) return undefined;
  const isPeerBinding = isBinding(peerMark);
  const differingBits = ownMark ^ peerMark;
  if ((differingBits & ~(markBits.told | markBits.misfit)) === 0)
    return isPeerBinding ? 'result' : undefined;
  if (differingBits & markBits.misfit) return ownMark & markBits.misfit ? 'misfit' : undefined;
  if (
    peerStatus === statuses.success &&
    ownStatus !== peerStatus &&
    (isPeerBinding || ownStatus === statuses.bug)
  )
    return 'lacking';
  if (isPeerBinding) return ownStatus === peerStatus ? 'effects' : 'surplus';
  return ownMark & markBits.told ? undefined : 'untold';
}

export function isWorse(one: Difference, other: Difference | undefined): boolean {
  return other === undefined || differences.indexOf(one) > differences.indexOf(other);
}

/**
 * The severity of a doubt, which decides between replicas that doubt each other: a missing write is
 * stronger evidence than a different value.
 */
export function weightOf({ difference }: Pick<SuspectedDivergence, 'difference'>): number {
  return Math.max(1, differences.indexOf(difference) - differences.indexOf('effects'));
}

/** Whether no two replicas agree. It takes three to say so: of two, one may simply be wrong. */
export function doAllDiffer(groups: Groups): boolean {
  return groups.length >= 3 && groups.every(({ length }) => length === 1);
}

/**
 * Groups the replicas by their digests if there are any, and otherwise by their outcomes of the
 * command.
 */
function groupsOf({ groups, outcomes }: SuspectedDivergence): Groups {
  const byOutcome = Map.groupBy(outcomes.keys(), (nodeId) => outcomes.get(nodeId));
  return groups ?? [...byOutcome.values()];
}

/** Only the new voters of a joint configuration count, because theirs is the state that remains. */
function majorityOf(
  doubt: SuspectedDivergence,
  { voters }: ReplicaGroup,
): readonly NodeId[] | undefined {
  return groupsOf(doubt).find((group) =>
    isMajority(group.filter((nodeId) => voters.includes(nodeId)).length, voters),
  );
}

/**
 * Whether a dissenter no longer counts against this replica. Replicas may doubt each other, and if
 * all were fenced, none would be left to answer. So once the states have been compared, a dissenter
 * is overruled in three cases:
 *
 * - It is no voter, and so cannot lead, and this replica is in the majority.
 * - Its own doubt weighs more than this replica's. `weights` has the `weightOf` each peer's doubt.
 * - Both weigh the same, and there is no majority that excludes this replica.
 */
export function isOverruled(
  { weights }: Pick<Outcomes, 'weights'>,
  doubt: SuspectedDivergence,
  { dissenter, ...replicaGroup }: ReplicaGroup & { readonly dissenter: NodeId },
): boolean {
  if (!doubt.isChecked) return false;
  const isInMajority = majorityOf(doubt, replicaGroup)?.includes(replicaGroup.nodeId);
  if (isInMajority === true && !replicaGroup.voters.includes(dissenter)) return true;
  const excess = (weights.get(dissenter) ?? 0) - weightOf(doubt);
  return excess > 0 || (excess === 0 && isInMajority !== false);
}

/**
 * Decides what follows from a doubt. `dropped`: the doubt ends. `open`: the replica keeps serving
 * until more is known. `fenced`: it stops serving.
 *
 * `harmless` is the worst difference after which the states were found equal, and `contradicted`
 * has the peers that lack a success which a caller got from this replica. The doubt `isChecked`
 * once a comparison of states has ended, `isTold` if a caller got a dissenter's outcome, and
 * `isResumed` if the replica was fenced before a restart.
 */
export function judge(
  { harmless, contradicted }: Pick<Outcomes, 'harmless' | 'contradicted'>,
  doubt: SuspectedDivergence,
  { ageMs, ...replicaGroup }: ReplicaGroup & { readonly ageMs: number },
): 'dropped' | 'open' | 'fenced' {
  const { difference, isChecked } = doubt;
  const rulingWithoutEvidence = isChecked ? 'dropped' : 'open';
  if (difference === 'untold' || replicaGroup.voters.every((each) => each === replicaGroup.nodeId))
    return rulingWithoutEvidence;
  const groups = groupsOf(doubt);
  // If all replicas differ, none is the reference. But an SQL statement never fails to prepare by
  // chance, so it counts even then.
  if (difference !== 'misfit' && doAllDiffer(groups)) return rulingWithoutEvidence;
  // No digests have shown yet that the states differ. Without that proof, do not fence for a kind
  // of difference that is unconfirmed or was harmless before. A differing result gets a grace
  // period.
  if (doubt.groups === undefined) {
    if (difference === 'unconfirmed' || !isWorse(difference, harmless))
      return rulingWithoutEvidence;
    const mayBeHarmless = difference === 'result' && !doubt.isResumed;
    if (mayBeHarmless && (isChecked || ageMs < graceMs)) return rulingWithoutEvidence;
  }
  // Fence if the commands ended with different statuses, or if at least two replicas agree, and so
  // can serve as the reference. A replica that is fenced already stays so.
  const differsOnlyInValues = !isWorse(difference, 'effects');
  if (doubt.isFenced || !differsOnlyInValues || groups.some(({ length }) => length > 1))
    return 'fenced';
  // Only values differ, and no two compared replicas agree: the service may be nondeterministic, so
  // that all replicas differ. If callers were given the outcomes of both, neither can serve as the
  // reference for the other.
  const isMutual = [...doubt.dissenters].every((dissenter) => contradicted.has(dissenter));
  if (!doubt.isTold || isMutual) return 'open';
  // A third replica would decide. If none is in reach, this replica is fenced, so that it gives no
  // wrong answers meanwhile.
  const compared = groups.flat();
  const isThirdReachable = replicaGroup.reachable.some((nodeId) => !compared.includes(nodeId));
  return isThirdReachable && !isChecked ? 'open' : 'fenced';
}

/**
 * The replicas whose state may replace this one without an administrator. They must belong to a
 * majority that has the outcome which callers were given. Nor may the replacement lose a success
 * that a caller got from this replica: no member of that majority may be known to lack one
 * (`contradicted`), and a source's outcomes must have been compared through the last one
 * (`toldIndex`). A peer that is in doubt itself (`weights`) is no source.
 */
export function sourcesOf(outcomes: Outcomes, replicaGroup: ReplicaGroup): NodeId[] {
  const { suspectedDivergence, weights, contradicted, comparedIndexes, toldIndex } = outcomes;
  if (
    suspectedDivergence === undefined ||
    !suspectedDivergence.isFenced ||
    !suspectedDivergence.isChecked ||
    !suspectedDivergence.isTold
  )
    return [];
  const majority = majorityOf(suspectedDivergence, replicaGroup) ?? [];
  if (![...suspectedDivergence.dissenters].every((dissenter) => majority.includes(dissenter)))
    return [];
  if (majority.some((nodeId) => nodeId === replicaGroup.nodeId || contradicted.has(nodeId)))
    return [];
  return majority.filter(
    (nodeId) => !weights.has(nodeId) && (comparedIndexes.get(nodeId) ?? -1) >= toldIndex,
  );
}

// Tracks a replica's doubt: the suspicion that its state has diverged from that of its peers.
//
// 1. `raiseDoubt`: a command has had another outcome on a peer, which is then a dissenter.
// 2. `compareStates`: the replica asks the leader to compare the digests of all states. The result
//    is a verdict, whose `groups` are the replicas with equal digests.
// 3. `reviewDoubt`: a peer whose state proves equal is no longer a dissenter, and the doubt ends
//    when none is left. Meanwhile the rules (`divergence-rules.ts`) may fence the replica: it then
//    keeps its log and its vote and applies entries, but leaves its callers and the leadership to
//    others.
//
// A doubt `isChecked` once a comparison has ended, and `isStale` while another one may show
// something new. It is stored on disk if it `isFenced`, or `isKept` because it may yet be;
// `isUnstored` asks for that write. `../state/outcomes.ts` defines all fields.

import { assert } from '../../../base/assert.ts';
import { doubled } from '../../../base/backoff.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { listed } from '../../../base/wording.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { hasContact, nodesOf } from '../../peers/index.ts';
import { limitsIn, nowMs } from '../../shared/index.ts';
import { tryTransfer } from '../leadership/handing-over.ts';
import { callLeader } from '../leadership/leader-calls.ts';
import { transferCandidates } from '../leadership/successors.ts';
import { observeMassEvent } from '../mass-events.ts';
import { settleReads } from '../reads/reads.ts';
import { isLeading, leaderNode } from '../replicas.ts';
import { noteSuccessor } from '../snapshots/withholding.ts';
import type { Replicas } from '../state/context.ts';
import { comparisonsOf } from '../state/divergence.ts';
import type { Difference, SuspectedDivergence } from '../state/outcomes.ts';
import { isRunning, type Partition } from '../state/partition.ts';
import { markDirty } from '../turns.ts';
import {
  doAllDiffer,
  isOverruled,
  isWorse,
  judge,
  type ReplicaGroup,
  sourcesOf,
} from './divergence-rules.ts';
import { compareTopic, verifyMsMax } from './leader-comparison.ts';
import { outcomeAt, outcomesOf } from './outcome-history.ts';
import { smallMsMax } from './schedule.ts';
import { replicaNodes } from './verdicts.ts';

/**
 * Exponential backoff between comparisons. The pause is also at least `factor` times as long as the
 * last comparison took, up to `msMax`, which keeps comparisons within 2 % of the time.
 */
const comparisonBackoff = {
  firstMs: 250,
  doubledMsMax: 60_000,
  factor: 50,
  msMax: 600_000,
} as const;

/** A difference from the outcome of one peer. */
export interface Evidence {
  readonly difference: Difference;
  readonly index: LogIndex;
  readonly dissenter: NodeId;
  /** Whether a caller got the dissenter's outcome. */
  readonly isTold: boolean;
}

/** Records the worst difference found in a peer's outcomes. `reviewDoubt` must follow. */
export function raiseDoubt(replicas: Replicas, partition: Partition, evidence: Evidence): void {
  const { difference, index, dissenter, isTold } = evidence;
  assert(dissenter !== replicas.settings.nodeId, 'a dissenter is another replica');
  const outcomes = outcomesOf(partition);
  const differingVerdict = comparisonsOf(replicas.comparisons, partition.id).difference;
  // Once a comparison has shown that no two replicas have the same state (`isErratic`), none can be
  // the reference, so differences are ignored. Only a `misfit` still counts: an SQL statement that
  // cannot be prepared here, unlike on the peer.
  outcomes.isErratic ||= differingVerdict !== undefined && doAllDiffer(differingVerdict.groups);
  if (outcomes.isErratic && difference !== 'misfit') return;
  const previousDoubt = outcomes.suspectedDivergence;
  // If no caller got either outcome, only the leader raises a doubt. It does so to have the states
  // compared, so that the difference is reported.
  if (
    difference === 'untold' &&
    (previousDoubt || differingVerdict || !isLeading(replicas, partition))
  )
    return;
  // A replica has one doubt, about its worst difference. A worse one replaces the doubt, and
  // inherits its dissenters and its fence, unless no caller had got the earlier outcomes
  // (`untold`).
  let doubt = previousDoubt;
  if (doubt === undefined || isWorse(difference, doubt.difference)) {
    const inheritedDoubt = previousDoubt?.difference === 'untold' ? undefined : previousDoubt;
    doubt = newDoubt(replicas, { difference, index, sinceIndex: partition.applyState.lastApplied });
    for (const each of inheritedDoubt?.dissenters ?? []) doubt.dissenters.add(each);
    doubt.isFenced = inheritedDoubt?.isFenced ?? false;
    doubt.isLogged = inheritedDoubt?.isLogged ?? false;
    doubt.outcomes.set(replicas.settings.nodeId, outcomeAt(outcomes.history, index) ?? '');
    // Compare at once, unless a difference this bad has proved harmless before.
    if (isWorse(difference, outcomes.harmless)) outcomes.askAtMs = Number.NEGATIVE_INFINITY;
    outcomes.suspectedDivergence = doubt;
    replicas.outcomes.suspectedPartitions.add(partition);
  }
  const hasNewEvidence =
    !doubt.dissenters.has(dissenter) || doubt !== previousDoubt || (isTold && !doubt.isTold);
  doubt.isKept ||= previousDoubt?.isKept === true || isUndecided(partition);
  replicas.outcomes.isUnstored ||= hasNewEvidence && (doubt.isFenced || doubt.isKept);
  doubt.dissenters.add(dissenter);
  doubt.isTold ||= isTold;
  doubt.isStale = true;
  doubt.lastIndex = partition.applyState.lastApplied;
}

export function newDoubt(
  replicas: Replicas,
  fields: Pick<SuspectedDivergence, 'difference' | 'index' | 'sinceIndex'>,
): SuspectedDivergence {
  return {
    ...fields,
    lastIndex: fields.sinceIndex,
    sinceMs: nowMs(replicas),
    dissenters: new Set(),
    isTold: false,
    outcomes: new Map(),
    groups: undefined,
    isChecked: false,
    isStale: true,
    askCount: 0,
    isFenced: false,
    isKept: false,
    isResumed: false,
    isLogged: false,
    withheldTicks: new Map(),
  };
}

/** Applies the rules to what is known now. Called at every tick, and when a peer has answered. */
export function reviewDoubt(replicas: Replicas, partition: Partition): void {
  const { outcomes } = partition;
  const doubt = outcomes?.suspectedDivergence;
  if (outcomes === undefined || doubt === undefined || partition.stopError !== undefined) return;
  if (replicas.partitions.get(partition.id) !== partition || !isRunning(partition))
    return forgetOutcomes(replicas, partition);
  assert(
    replicas.outcomes.suspectedPartitions.has(partition),
    'every doubt is listed, and so is stored',
  );
  const replicaGroup = replicaGroupOf(replicas, partition);
  learnFromVerdict(replicas, partition, doubt);
  for (const dissenter of doubt.dissenters)
    if (
      !replicaGroup.members.includes(dissenter) ||
      isOverruled(outcomes, doubt, { ...replicaGroup, dissenter })
    )
      doubt.dissenters.delete(dissenter);
  const ageMs = nowMs(replicas) - doubt.sinceMs;
  const ruling =
    doubt.dissenters.size === 0 ? 'dropped' : judge(outcomes, doubt, { ...replicaGroup, ageMs });
  if (ruling === 'dropped') return endDoubt(replicas, partition);
  if (doubt.isStale && !outcomes.isComparisonPending && nowMs(replicas) >= outcomes.askAtMs)
    void compareStates(replicas, partition, doubt);
  setFenced(replicas, partition, { doubt, isFenced: ruling === 'fenced' });
  if (!doubt.isFenced) return;
  handOver(replicas, partition, doubt);
  const leader = leaderNode(replicas, partition) ?? '';
  if (doubt.dissenters.has(leader) && !outcomes.weights.has(leader)) noteSuccessor(partition);
  if (doubt.isLogged || !doubt.isChecked) return;
  doubt.isLogged = true;
  const fields = { partitionId: partition.id, index: doubt.index, reason: doubtText(doubt) };
  observeMassEvent(replicas, { level: 'error', name: 'replica-in-doubt', fields });
}

/** Called when the state is replaced: the outcomes so far say nothing about the new state. */
export function forgetOutcomes(replicas: Replicas, partition: Partition): void {
  endDoubt(replicas, partition);
  partition.outcomes = undefined;
}

/** Whether a doubt waits for its comparison, unless its kind of difference was harmless before. */
export function isUndecided({ outcomes }: Partition): boolean {
  const { suspectedDivergence, harmless = 'untold' } = outcomes ?? {};
  return (
    suspectedDivergence !== undefined &&
    !suspectedDivergence.isChecked &&
    isWorse(suspectedDivergence.difference, harmless)
  );
}

/** The peers from which this replica may be rebuilt without an administrator. */
export function trustedSources(replicas: Replicas, partition: Partition): NodeId[] {
  const { outcomes } = partition;
  if (outcomes?.suspectedDivergence === undefined || !replicas.settings.rebuildReplicas) return [];
  const sources = sourcesOf(outcomes, replicaGroupOf(replicas, partition));
  assert(
    sources.length === 0 || outcomes.suspectedDivergence.isFenced,
    'only a fenced replica is replaced',
  );
  assert(!sources.includes(replicas.settings.nodeId), 'a replica is not its own source');
  return sources;
}

export function doubtText({ difference, index, dissenters }: SuspectedDivergence): string {
  const others = listed([...dissenters].sort());
  const how: Readonly<Record<Difference, string>> = {
    untold: `had another outcome here than on ${others}`,
    unconfirmed: `has a statement that does not fit here, and the state differs from that on ${others}`,
    result: `had another result here than its caller got from ${others}`,
    effects: `had other events, timers, rows or another refusal here than on ${others}`,
    surplus: `was refused to its caller by ${others}, but not here`,
    lacking: `failed here, but succeeded on ${others}`,
    misfit: `has a statement that fits the tables or the SQLite of ${others}, but not those here`,
  };
  return `the command of entry ${index} ${how[difference]}`;
}

/** The error for an operation that must not build on a replica in doubt. */
export function inDoubt(partitionId: number, nodeId: NodeId): KommanderError {
  const reason = `its replica on "${nodeId}" has diverged, because a command had another outcome there`;
  return new KommanderError(
    `partition ${partitionId} is not ready: ${reason}; try again when it is rebuilt, and see explain()`,
    { code: 'PARTITION_BUSY', details: { partitionId, reason } },
  );
}

function replicaGroupOf(replicas: Replicas, partition: Partition): ReplicaGroup {
  const members = replicaNodes(replicas, partition);
  return {
    nodeId: replicas.settings.nodeId,
    members,
    reachable: members.filter((nodeId) => hasContact(replicas.peers, nodeId)),
    voters: nodesOf(replicas.peers, partition.raft.confState.voters),
  };
}

/**
 * Updates the doubt from the last comparison of states, whoever has asked for it. Peers with this
 * replica's digest are no longer dissenters, and their kind of difference counts as harmless. If a
 * dissenter has another digest, the doubt keeps the groups as its proof.
 */
function learnFromVerdict(
  replicas: Replicas,
  partition: Partition,
  doubt: SuspectedDivergence,
): void {
  const outcomes = outcomesOf(partition);
  const { index = -1, groups = [] } = comparisonsOf(replicas.comparisons, partition.id).last ?? {};
  const ownGroup = groups.find((group) => group.includes(replicas.settings.nodeId));
  if (ownGroup === undefined || index < doubt.sinceIndex) return;
  const compared = groups.flat();
  const equalDissenters = ownGroup.filter((nodeId) => doubt.dissenters.has(nodeId));
  if (equalDissenters.length > 0 && !doubt.isLogged && isWorse(doubt.difference, outcomes.harmless))
    outcomes.harmless = doubt.difference;
  // The states were equal, but a further difference was found after that index, so the dissenters
  // remain.
  if (equalDissenters.length > 0 && index < doubt.lastIndex) {
    doubt.isChecked = doubt.groups !== undefined;
    return;
  }
  for (const nodeId of ownGroup) {
    doubt.dissenters.delete(nodeId);
    outcomes.contradicted.delete(nodeId);
  }
  const hasDissenter = compared.some((nodeId) => doubt.dissenters.has(nodeId));
  if (!hasDissenter || compared.length < (doubt.groups?.flat().length ?? 0)) return;
  // Every replica with the same state as a dissenter becomes a dissenter too, so that removing the
  // first one does not end the doubt.
  for (const group of groups)
    if (group.some((nodeId) => doubt.dissenters.has(nodeId)))
      for (const nodeId of group) doubt.dissenters.add(nodeId);
  doubt.groups = groups;
  doubt.isChecked = true;
}

/** Asks the leader to compare the states. Never rejects. */
async function compareStates(
  replicas: Replicas,
  partition: Partition,
  doubt: SuspectedDivergence,
): Promise<void> {
  const outcomes = outcomesOf(partition);
  assert(!outcomes.isComparisonPending, 'a replica asks for one comparison at a time');
  const comparisons = comparisonsOf(replicas.comparisons, partition.id);
  const ask = (isOnlyIfSmall: boolean): Promise<unknown> => {
    const timeoutMs = isOnlyIfSmall ? smallMsMax : verifyMsMax;
    const request = { partitionId: partition.id, timeoutMs, isOnlyIfSmall };
    const limits = limitsIn(replicas, timeoutMs);
    return callLeader(replicas, partition, { topic: compareTopic, request, limits });
  };
  const { firstMs, doubledMsMax, factor, msMax } = comparisonBackoff;
  const startMs = nowMs(replicas);
  let pauseMs = doubled(firstMs, doubt.askCount++, doubledMsMax);
  outcomes.isComparisonPending = true;
  doubt.isStale = false;
  try {
    if (!comparisons.isLarge) await ask(true);
    // Hashing a large state is expensive: compare it once per doubt, and otherwise only at
    // checkpoints.
    if (comparisons.isLarge && doubt.groups === undefined) await ask(false);
    doubt.isChecked = true;
    pauseMs = Math.max(pauseMs, Math.min(msMax, factor * (nowMs(replicas) - startMs)));
  } catch (error) {
    doubt.isStale = true;
    const level = isKommanderError(error) ? 'debug' : 'error';
    const fields = { partitionId: partition.id, error };
    replicas.observe({ level, name: 'comparison-failed', fields });
  }
  outcomes.isComparisonPending = false;
  if (outcomes.suspectedDivergence === doubt || outcomes.suspectedDivergence === undefined)
    outcomes.askAtMs = nowMs(replicas) + pauseMs;
  if (replicas.node.state === 'running') reviewDoubt(replicas, partition);
  // The dissenter may have been out of reach, so the comparison is repeated.
  if (doubt.groups === undefined && !comparisons.isLarge) doubt.isStale = true;
}

export function endDoubt(replicas: Replicas, partition: Partition): void {
  const { outcomes } = partition;
  const doubt = outcomes?.suspectedDivergence;
  if (outcomes === undefined || doubt === undefined) return;
  setFenced(replicas, partition, { doubt, isFenced: false });
  outcomes.suspectedDivergence = undefined;
  replicas.outcomes.isUnstored ||= doubt.isKept;
  replicas.outcomes.suspectedPartitions.delete(partition);
  const fields = { partitionId: partition.id };
  if (doubt.isLogged) observeMassEvent(replicas, { level: 'info', name: 'doubt-ended', fields });
}

function setFenced(
  replicas: Replicas,
  partition: Partition,
  { doubt, isFenced }: { readonly doubt: SuspectedDivergence; readonly isFenced: boolean },
): void {
  if (doubt.isFenced === isFenced) return;
  doubt.isFenced = isFenced;
  replicas.outcomes.isUnstored = true;
  if (isFenced || replicas.partitions.get(partition.id) !== partition) return;
  settleReads(partition);
  markDirty(replicas, partition);
}

/**
 * Hands over the leadership of a fenced replica to a voter that is not in doubt itself (`weights`),
 * preferably a dissenter. A fenced replica is not barred from elections instead, because it may be
 * the only one whose log is complete enough to win.
 */
function handOver(
  replicas: Replicas,
  partition: Partition,
  { dissenters }: SuspectedDivergence,
): void {
  const { raft, outcomes } = partition;
  if (!isLeading(replicas, partition) || raft.transferee !== undefined) return;
  const nodeOf = (id: number): NodeId => replicas.peers.nodeIds.get(id) ?? '';
  const trusted = transferCandidates(replicas, partition).filter(
    (id) => outcomes?.weights.has(nodeOf(id)) !== true,
  );
  const dissenting = trusted.filter((id) => dissenters.has(nodeOf(id)));
  tryTransfer(replicas, partition, { candidates: dissenting.length > 0 ? dissenting : trusted });
}

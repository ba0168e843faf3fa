// A node must not report that it is ready while a partition counts on a vote that it cannot give.
// The node may not know that it is a voter, for two reasons: after a readmission (its return with
// an
// empty disk) it has no log at all, and a node can be made a voter before it has a log. Only
// the
// other replicas know, so this file asks for their reports. Asking wakes no sleeping partition.
//
// A claim (in `readiness.pendingVoters`) is a partition for which this question is open. The answer
// goes into its `isVoteExpected`. `isFromStart` says that the node had no replica when it started;
// otherwise it has begun to get one since.

import { assert } from '../../../base/assert.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { otherMembers } from '../../peers/index.ts';
import { hasReplica, hearsLeader } from '../../replica/index.ts';
import type { ReplicaReport } from '../../shared/index.ts';
import { bestReplica, votersOf } from '../diagnosis/facts.ts';
import { askSections } from '../diagnosis/inquiry.ts';
import { pagePartitionsMax } from '../diagnosis/report-codecs.ts';
import type { Api } from '../state/context.ts';

/** For this many election timeouts after its start, a node waits for members that do not answer. */
const silentElectionsMax = 3;

/** Whether the node has started so recently that it still waits for silent members. */
export function hasJustStarted({ readiness, node, settings }: Api): boolean {
  const runTicks = node.tickCount - (readiness.sinceTick ?? node.tickCount);
  return runTicks < silentElectionsMax * settings.electionTicks;
}

/** Whether a leader is giving this node a replica, or a snapshot for it. */
export function isReceivingReplica({ replicas }: Api, id: PartitionId): boolean {
  const partition = replicas.partitions.get(id);
  if (partition === undefined) return false;
  const isNew = !hasReplica(partition) && hearsLeader(replicas, partition);
  return isNew || partition.snapshots.receive !== undefined;
}

/**
 * Whether this node's replica id differs from its first one. The present id is taken from `peers`,
 * because the membership (`roster`) has it only once partition 0 has caught up.
 */
export function wasReadmitted({ cluster, peers, settings }: Api): boolean {
  const ownMember = memberNamed(cluster.roster, settings.nodeId);
  return (
    ownMember !== undefined && peers.replicaIds.get(ownMember.nodeId) !== ownMember.firstReplicaId
  );
}

/** Asks about all claims, unless that has just been done. Rejects only on a bug. */
export async function examineClaims(api: Api): Promise<void> {
  const { readiness, node, settings } = api;
  if (readiness.pendingVoters.size === 0 || node.tickCount < readiness.inquiryTick) return;
  readiness.inquiryTick = Number.POSITIVE_INFINITY;
  const ids = [...readiness.pendingVoters.keys()];
  for (let at = 0; at < ids.length; at += pagePartitionsMax)
    await examinePage(api, ids.slice(at, at + pagePartitionsMax));
  assert(readiness.inquiryTick === Number.POSITIVE_INFINITY, 'one inquiry runs at a time');
  const isUnanswered = [...readiness.pendingVoters.values()].some(
    ({ isVoteExpected }) => isVoteExpected === undefined,
  );
  readiness.inquiryTick = node.tickCount + (isUnanswered ? 0 : settings.electionTicks);
}

async function examinePage(api: Api, partitionIds: readonly PartitionId[]): Promise<void> {
  const { readiness } = api;
  const request = { partitionIds, leaders: [] };
  const answers = await Promise.all(
    otherMembers(api.peers).map(
      async (peer) => (await askSections(api, peer, ['replicas'], request)).replicas,
    ),
  );
  const waitsForSilent = answers.includes(undefined) && hasJustStarted(api);
  const reports = Map.groupBy(
    answers.flatMap((answer) => answer ?? []),
    ({ partitionId }) => partitionId,
  );
  for (const id of partitionIds) {
    const claim = readiness.pendingVoters.get(id);
    const best = bestReplica(reports.get(id) ?? []);
    const isFromLeader = best !== undefined && best.leader === best.nodeId;
    if (claim === undefined || (waitsForSilent && !isFromLeader)) continue;
    // A leader knows that it has promoted a learner a moment before the learner does. If the
    // learner has caught up, it must not become unready for that moment. So a claim that arose
    // after the start becomes owed only while the replica is still being received.
    const mayBeOwed =
      claim.isFromStart || claim.isVoteExpected === true || isReceivingReplica(api, id);
    // A partition whose replicas are all unavailable must not take this node out of service.
    claim.isVoteExpected =
      mayBeOwed && best !== undefined && countsOnNode(api, best, claim.isFromStart);
    // Only a readmitted node has reason to keep asking until a leader has answered.
    if (!claim.isVoteExpected && (isFromLeader || !wasReadmitted(api)))
      readiness.pendingVoters.delete(id);
  }
}

/** A readmitted voter is a learner until it has caught up, so that learner counts too. */
function countsOnNode(api: Api, report: ReplicaReport, isFromStart: boolean): boolean {
  const { nodeId } = api.settings;
  if (votersOf(report).includes(nodeId)) return true;
  return isFromStart && wasReadmitted(api) && report.learners.includes(nodeId);
}

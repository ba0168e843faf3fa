// Decides whether a node is ready, for `/readyz` and gRPC's health service. The rule is that when
// all nodes are ready, one may stop. So a node is not ready while a quorum would wait for it, and
// it stays ready while only its peers are in trouble. Anybody may read the reasons, so they name no
// address and no error.
//
// `catch-up-triggers.ts` tracks what the node has yet to finish, and `reviewReadiness` brings that
// up to date: the replicas that are catching up (`catchUps`), the partitions that count on a vote
// which this node cannot give yet (they are "owed"), and whether all peers have reached this node
// since its start (`isFound`).

import { partitionIdsOf } from '../../../cluster/partition-map.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import { Role } from '../../../raft/types.ts';
import { standbyProblem } from '../../control/index.ts';
import { connectedPeers, isGettingReplicas, isTakingPart } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import {
  buildProblemOf,
  hasOtherVoter,
  hasReplica,
  isDiskFull,
  isInDoubt,
  isOfAbsentMachine,
  lacksMachine,
  lacksVoters,
  machineNameOf,
  machineWithoutData,
  reviewImages,
} from '../../replica/index.ts';
import type { Api } from '../state/context.ts';
import { isCutOff, isFirstStart, owedPartitionIds, reviewReadiness } from './catch-up-triggers.ts';
import { awaitsVote } from './catching-up.ts';
import { isUnused } from './unused.ts';

export const readinessReasonsMax = 100;

/** Why the node is not ready, for `/readyz`; empty if it is. */
export function unreadyReasons(api: Api): string[] {
  const { node, readiness, replicas } = api;
  readiness.isAsked = true;
  if (node.state !== 'running') return [`the node is ${node.state}`];
  reviewReadiness(api);
  void reviewImages(replicas);
  const partitions = partitionIdsOf(api.cluster.map).flatMap(
    (id) => replicas.partitions.get(id) ?? [],
  );
  // These include the partitions that have not yet told whether they count on this node.
  const owedIds = owedPartitionIds(api);
  const memberProblem = membershipProblem(api, owedIds.length > 0 || partitions.some(hasReplica));
  const buildProblems = buildReasons(api);
  if (memberProblem !== undefined)
    return [memberProblem, ...buildProblems].slice(0, readinessReasonsMax);
  const reasons = [
    ...buildProblems,
    ...partitions.flatMap((partition) => {
      const problem = problemOf(api, partition);
      return problem === undefined ? [] : `partition ${partition.id} ${problem}`;
    }),
    ...owedIds.map((id) =>
      readiness.pendingVoters.get(id)?.isVoteExpected
        ? `partition ${id} waits for this node to get its replica`
        : `partition ${id} has not told yet whether it needs this node`,
    ),
  ];
  // `isOutdone`: the node as a whole lags behind its peers.
  if (replicas.lag.isOutdone)
    reasons.unshift(
      isDiskFull(replicas) ? 'the disk is full' : 'the node does not keep up with its peers',
    );
  const voteProblem = standbyProblem(api.control);
  if (voteProblem !== undefined) reasons.unshift(voteProblem);
  if (reasons.length === 0 && !readiness.isFound)
    reasons.push('a member has not found this node yet');
  return reasons.slice(0, readinessReasonsMax);
}

/**
 * The answer of gRPC's health service. The rule is that of `/readyz`, except that this does not
 * wait for a cluster's first elections, nor turn clients away for lack of a quorum. A partition
 * that has stopped because the node lacks its machine does not count either: a deployment may drop
 * a machine on purpose, and must be able to continue. It does count if its data is missing too.
 */
export function isServing(api: Api): boolean {
  const { node, readiness, replicas } = api;
  readiness.isAsked = true;
  if (node.state !== 'running' || isGettingReplicas(api.peers) || replicas.lag.isOutdone)
    return false;
  reviewReadiness(api);
  void reviewImages(replicas);
  // The node has caught up (`seenPartitions` is cleared), but not all peers have reached it yet
  // (`isFound`).
  const awaitsPeers =
    readiness.seenPartitions === undefined && !readiness.isFound && !isFirstStart(api);
  if (awaitsPeers || owedPartitionIds(api).length > 0) return false;
  if (buildReasons(api).length > 0 || standbyProblem(api.control) !== undefined) return false;
  return [...replicas.partitions.values()].every((partition) => {
    if (isUnused(api, partition)) return true;
    if (partition.stopError !== undefined)
      return isOfAbsentMachine(replicas, partition.id)
        ? !machineWithoutData(replicas, partition)
        : lacksMachine(replicas, partition.id);
    if (partition.trouble?.kind === 'locked') return false;
    if (lacksVoters(replicas, partition)) return true;
    // Why the replica is catching up. `absent`: the node was running, and has missed entries.
    const cause = readiness.catchUps.get(partition.id)?.cause;
    const isBehind =
      cause === 'restarted' || (cause === 'absent' && partition.raft.leader !== undefined);
    const isAlone = !hasOtherVoter(partition) && !awaitsVote(partition);
    return (!isBehind || isAlone) && !hasLostState(partition);
  });
}

/**
 * Problems with the builds (code bundles) of services. A node that joins, or has lost its disk,
 * learns only after its start which builds the cluster runs.
 */
function buildReasons({ replicas, cluster }: Api): string[] {
  const reasons = new Set<string>();
  for (const partition of replicas.partitions.values()) {
    const facts = partition.versionState?.facts._build;
    if (buildProblemOf(facts) === undefined || !cluster.map.entries.has(partition.id)) continue;
    const what = facts?.isRefused
      ? 'has a build that cannot work on its state'
      : facts?.problem === undefined
        ? `runs build ${facts?.lastBuild}, which this node lacks`
        : 'has a build that this node cannot store';
    reasons.add(`the service ${machineNameOf(replicas, partition)} ${what}`);
  }
  return [...reasons];
}

function problemOf(api: Api, partition: Partition): string | undefined {
  if (isUnused(api, partition)) return undefined;
  if (partition.stopError !== undefined) {
    if (!isOfAbsentMachine(api.replicas, partition.id)) return 'has stopped';
    const name = machineWithoutData(api.replicas, partition);
    return name && `lacks the data of "${name}", which is copied only by images with that service`;
  }
  if (!hasReplica(partition)) return undefined;
  if (hasLostState(partition)) return 'has a damaged or doubted state on this node';
  if (partition.trouble?.kind === 'locked') return 'has a database that another program has locked';
  const isBehind = api.readiness.catchUps.has(partition.id);
  if (partition.raft.leader === undefined) {
    const isMissed =
      (isBehind || isCutOff(api, partition)) && !lacksVoters(api.replicas, partition);
    return isMissed ? 'has no known leader' : undefined;
  }
  if (!isBehind) return undefined;
  return awaitsVote(partition) ? 'has not given this node its vote yet' : 'is catching up';
}

/**
 * Whether the replica's state is damaged or in doubt (it may have diverged). It still votes, but
 * cannot take over from a leader that stops. A leader is exempt, so that replicas which doubt each
 * other do not take all nodes out of service.
 */
function hasLostState(partition: Partition): boolean {
  const { raft, trouble, outcomes } = partition;
  if (raft.role === Role.leader || !hasReplica(partition)) return false;
  // Most differences turn out to be harmless at the first comparison, so a doubt counts only after
  // it.
  return (
    trouble?.kind === 'unusable' ||
    (isInDoubt(partition) && outcomes?.suspectedDivergence?.isChecked === true)
  );
}

/** Why a running node should get no clients, whatever leaders it knows. */
function membershipProblem(api: Api, hasReplicas: boolean): string | undefined {
  const { roster, map } = api.cluster;
  const ownMember = memberNamed(roster, api.settings.nodeId);
  if (ownMember === undefined || ownMember.phase === 'leaving')
    return 'the node is leaving the cluster';
  if (isGettingReplicas(api.peers)) return 'the node is joining: it still gets its replicas';
  if (hasReplicas) return undefined;
  // A node without replicas serves its clients through its peers. But while the partition map has
  // never changed, no partition is placed on some nodes only, so the node is meant to have them.
  if (map.version === 0) return 'the node has no replicas';
  return 2 * (connectedPeers(api.peers).filter(isTakingPart).length + 1) > roster.members.length
    ? undefined
    : 'the node has no replicas, and reaches no majority of the members';
}

// The routes that tell how a node is: its status, and the probes of supervisors and load balancers.
// They ask no other node.
//
// Readiness waits for a node to catch up only once, or lag would take nodes out of service when
// they are needed most.

import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  type Answer,
  jsonAnswer,
  parseInteger,
  parseQuery,
  type RouteContext,
} from '../../net/index.ts';
import type { NodeStatus, PartitionStatus, StatusOptions } from '../../node/shared/api/node.ts';
import type { Attached } from '../group.ts';
import { pagePartitions, readinessReasonsMax } from '../limits.ts';

/** The page that the parameters `from` and `limit` select. @throws INVALID_ARGUMENT */
export function pageOf(context: RouteContext, defaultLimit: number): Required<StatusOptions> {
  const query = parseQuery(context.query, ['from', 'limit']);
  const range = { min: 0, max: Number.MAX_SAFE_INTEGER };
  return {
    fromPartition: parseInteger('from', query.from, range) ?? 0,
    limit: parseInteger('limit', query.limit, range) ?? defaultLimit,
  };
}

export function getStatus(served: Attached, context: RouteContext): Answer {
  const { partitions, endpoint, nodeId, clusterId, incarnation, state, ...rest } =
    served.node.status(pageOf(context, Number.MAX_SAFE_INTEGER));
  return jsonAnswer(200, {
    node: nodeId,
    clusterId,
    incarnation,
    state,
    failure: rest.failure,
    endpoint,
    rosterVersion: rest.rosterVersion,
    roster: rest.roster.map((member) => ({
      node: member.nodeId,
      endpoint: member.endpoint,
      reachable: member.reachable,
      phase: member.phase,
    })),
    partitions: partitions.map((each) => ({
      partition: each.partitionId,
      ...(each.machine !== undefined && { machine: each.machine }),
      role: each.role,
      term: each.term,
      leader: each.hasReplica ? each.leader : undefined,
      commitIndex: each.commitIndex,
      lastApplied: each.lastApplied,
      lastIndex: each.lastIndex,
      compactedIndex: each.compactedIndex,
      log: each.log,
      queuedProposals: each.queuedProposals,
      keys: each.hasReplica ? served.keyCounts?.of(each.partitionId) : undefined,
      stateBytes: each.stateBytes,
      ...(each.machineVersion !== undefined && { machineVersion: each.machineVersion }),
      lagging: each.lagging,
      stopped: each.stopped,
      hasReplica: each.hasReplica,
    })),
    wal: rest.wal,
    diskFull: rest.diskFull,
    lagging: rest.lagging,
    memory: rest.memory,
    ...(rest.backup && { backup: rest.backup }),
    ...(rest.readOnly && { readOnly: true }),
    timerLatenessMsMax: rest.timerLatenessMsMax,
    partitionCount: rest.partitionCount,
    nextPartition: rest.nextPartition,
    mapVersion: rest.mapVersion,
  });
}

/** Live: the process answers, and its node has not failed. */
export function getHealth(served: Attached): Answer {
  const { state, nodeId, roster } = served.node.status({ limit: 0 });
  const { phase = 'member' } = roster.find((member) => member.nodeId === nodeId) ?? {};
  const health = { status: state, ...(phase !== 'member' && { phase }) };
  return jsonAnswer(state === 'failed' ? 503 : 200, health);
}

/**
 * Ready: restored, a member with its replicas, and each of them knows its leader and has caught up
 * since the start; and the node keeps up.
 */
export async function getReadiness(served: Attached): Promise<Answer> {
  const { hasReplicas, reasons } = await replicaProblems(served);
  const status = served.node.status({ limit: 0 });
  const { state } = status;
  const absence = state === 'running' ? absenceOf(status, hasReplicas) : undefined;
  if (absence !== undefined) return jsonAnswer(503, { ready: false, reasons: [absence] });
  if (state !== 'running') reasons.unshift(`the node is ${state}`);
  if (reasons.length === 0 && status.lagging)
    reasons.push(status.diskFull ? 'the disk is full' : 'the node does not keep up with its peers');
  if (reasons.length === 0 && served.catchUp?.isFound === false)
    reasons.push('a member has not found this node yet');
  return jsonAnswer(reasons.length === 0 ? 200 : 503, { ready: reasons.length === 0, reasons });
}

async function replicaProblems({
  node,
  catchUp,
}: Attached): Promise<{ hasReplicas: boolean; reasons: string[] }> {
  const reasons: string[] = [];
  let hasReplicas = false;
  for (let fromPartition = 0; reasons.length < readinessReasonsMax; await nextTurn()) {
    const { partitions, nextPartition } = node.status({ fromPartition, limit: pagePartitions });
    hasReplicas ||= partitions.some((each) => each.hasReplica);
    reasons.push(...partitions.flatMap((each) => problemOf(each, catchUp) ?? []));
    if (nextPartition === undefined) break;
    fromPartition = nextPartition;
  }
  return { hasReplicas, reasons: reasons.slice(0, readinessReasonsMax) };
}

function problemOf(
  { partitionId, hasReplica, leader, stopped }: PartitionStatus,
  catchUp: Attached['catchUp'],
): string | undefined {
  // The status has the reason; unlike this route, it needs authentication.
  if (stopped !== undefined) return `partition ${partitionId} has stopped`;
  if (!hasReplica) return undefined;
  if (leader === undefined) return `partition ${partitionId} has no known leader`;
  return catchUp?.behind.has(partitionId) ? `partition ${partitionId} is catching up` : undefined;
}

/** Why a running node should get no clients, whatever leaders it knows. */
function absenceOf(
  { nodeId, roster, mapVersion }: NodeStatus,
  hasReplicas: boolean,
): string | undefined {
  const own = roster.find((member) => member.nodeId === nodeId);
  if (own === undefined || own.phase === 'leaving') return 'the node is leaving the cluster';
  if (own.phase === 'joining') return 'the node is joining: it still gets its replicas';
  if (hasReplicas) return undefined;
  // Until the map has changed, this node is a spare, and its peers may run a release that cannot
  // serve keys for it.
  if (mapVersion === 0) return 'the node has no replicas';
  const reachedCount = roster.filter(({ reachable }) => reachable).length;
  return 2 * reachedCount > roster.length
    ? undefined
    : 'the node has no replicas, and reaches no majority of the members';
}

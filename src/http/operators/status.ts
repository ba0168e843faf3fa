// The routes that tell how a node is: its status, and the probes of supervisors and load balancers.
// They ask no other node.

import {
  type HttpAnswer,
  jsonAnswer,
  parseInteger,
  parseQuery,
  type RouteContext,
} from '../../net/index.ts';
import type { StatusOptions } from '../../node/shared/api/node.ts';
import type { Attached, HttpContext } from '../group.ts';
import { limitedStatus } from './limited-views.ts';

/** The page that the parameters `from` and `limit` select. @throws INVALID_ARGUMENT */
export function pageOf(context: RouteContext, defaultLimit: number): Required<StatusOptions> {
  const query = parseQuery(context.query, ['from', 'limit']);
  const range = { min: 0, max: Number.MAX_SAFE_INTEGER };
  return {
    fromPartition: parseInteger('from', query.from, range) ?? 0,
    limit: parseInteger('limit', query.limit, range) ?? defaultLimit,
  };
}

export function getStatus(served: Attached, context: HttpContext): HttpAnswer {
  const status = served.node.status(pageOf(context, Number.MAX_SAFE_INTEGER));
  const { partitions, endpoint, nodeId, clusterId, incarnation, state, ...rest } =
    context.caller.access === 'full' ? status : limitedStatus(status);
  // The name of a log may tell of another tenant, whose keys a token with prefixes cannot list.
  const showsLogNames = typeof context.caller.access === 'string';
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
      ...(showsLogNames && each.name !== undefined && { name: each.name, keep: each.keep }),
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
      ...(each.oldestKeyAgeMs !== undefined && { oldestKeyAgeMs: each.oldestKeyAgeMs }),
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
export function getHealth(served: Attached): HttpAnswer {
  const { state, nodeId, roster } = served.node.status({ limit: 0 });
  const { phase = 'member' } = roster.find((member) => member.nodeId === nodeId) ?? {};
  const health = { status: state, ...(phase !== 'member' && { phase }) };
  return jsonAnswer(state === 'failed' ? 503 : 200, health);
}

/** The node decides: see `node/api/readiness/verdict.ts`. */
export async function getReadiness(served: Attached): Promise<HttpAnswer> {
  const reasons = await served.unreadyReasons();
  return jsonAnswer(reasons.length === 0 ? 200 : 503, { ready: reasons.length === 0, reasons });
}

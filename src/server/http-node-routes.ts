// The routes of the node behind the key-value store: how it is, who its members are, leadership and backups.

import * as v from 'valibot';
import { badArgument } from '../base/http-errors.ts';
import type { NodeStatus, SetMembersOptions, WantedMembers } from '../index.ts';
import type { MembershipChange } from '../ports/calls.ts';
import type { NodeId } from '../ports/transport.ts';
import { type Answer, jsonAnswer } from '../transport/http/answers.ts';
import { jsonOf } from '../transport/http/request-body.ts';
import { parseQuery, percentDecoded } from '../transport/http/request-target.ts';
import type { RouteContext } from '../transport/http/route-server.ts';
import { beginBackup } from './backup-stream.ts';
import { parseForward } from './http-key-parameters.ts';
import { jsonBytesMax, membersBytesMax } from './http-limits.ts';
import type { KeyValueService } from './http-service.ts';

export function getStatus(service: KeyValueService, context: RouteContext): Answer {
  parseQuery(context.query, []);
  const { partitions, endpoint, nodeId, clusterId, incarnation, state, ...rest } =
    service.node.status();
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
      role: each.role,
      term: each.term,
      leader: each.leader,
      commitIndex: each.commitIndex,
      lastApplied: each.lastApplied,
      lastIndex: each.lastIndex,
      compactedIndex: each.compactedIndex,
      log: each.log,
      queuedProposals: each.queuedProposals,
      keys: service.machines.get(each.partitionId)?.keyCount,
      stopped: each.stopped,
    })),
    wal: rest.wal,
    diskFull: rest.diskFull,
    timerLatenessMsMax: rest.timerLatenessMsMax,
  });
}

const transferSchema = v.strictObject({ to: v.pipe(v.string(), v.minLength(1), v.maxLength(64)) });

export async function transferLeadership(
  service: KeyValueService,
  context: RouteContext,
): Promise<Answer> {
  parseQuery(context.query, []);
  const partition = Number(context.captured);
  const { signal } = context;
  const parsed = v.safeParse(transferSchema, jsonOf(await context.readBody(jsonBytesMax)));
  if (!parsed.success) throw badArgument('body', 'the body must be {"to": "<node id>"}');
  const { to } = parsed.output;
  await service.node.transferLeadership(partition, to, { signal });
  return jsonAnswer(200, { partition, leader: to });
}

const changesSchema = v.strictObject({
  changes: v.array(v.strictObject({ kind: v.string(), node: v.string() })),
});

/** The node checks the kinds and the node ids. */
export async function changeMembers(
  service: KeyValueService,
  context: RouteContext,
): Promise<Answer> {
  const query = parseQuery(context.query, ['forward']);
  const forward = parseForward(query.forward);
  const partition = Number(context.captured);
  const parsed = v.safeParse(changesSchema, jsonOf(await context.readBody(jsonBytesMax)));
  if (!parsed.success) {
    const form = '{"changes": [{"kind": "addVoter|addLearner|remove", "node": "<node id>"}]}';
    throw badArgument('body', `the body must be ${form}`);
  }
  const changes = parsed.output.changes.map(
    ({ kind, node }) => ({ kind, nodeId: node }) as MembershipChange,
  );
  const { signal } = context;
  const changed = await service.node.changeMembership(partition, changes, { forward, signal });
  return jsonAnswer(200, { partition, ...changed });
}

const wantedSchema = v.strictObject({
  members: v.union([
    v.array(v.union([v.string(), v.strictObject({ node: v.string(), role: v.string() })])),
    v.record(v.string(), v.string()),
  ]),
  partitions: v.optional(v.array(v.number())),
  plan: v.optional(v.boolean()),
  timeoutMs: v.optional(v.number()),
});

/** The node checks the roles, the node ids and the partitions. */
export async function setMembers(service: KeyValueService, context: RouteContext): Promise<Answer> {
  parseQuery(context.query, []);
  const parsed = v.safeParse(wantedSchema, jsonOf(await context.readBody(membersBytesMax)));
  if (!parsed.success) {
    const form =
      '{"members": {"<node id>": "voter|learner|none|removed"}}, or list all nodes that stay: {"members": ["a", {"node": "b", "role": "learner"}]}; with "partitions": [1, 2], "plan": true and "timeoutMs": 1000 if you want';
    throw badArgument('body', `the body must be ${form}`);
  }
  const { members, ...options } = parsed.output;
  const wanted = Array.isArray(members)
    ? members.map((each) =>
        typeof each === 'string' ? each : { nodeId: each.node, role: each.role },
      )
    : members;
  const { steps, partitions, removed } = await service.node.setMembers(
    wanted as WantedMembers,
    { ...options, signal: context.signal } as SetMembersOptions,
  );
  return jsonAnswer(200, {
    steps: steps.map(({ partitionId, changes, ...step }) => ({
      partition: partitionId,
      changes: changes.map(({ kind, nodeId }) => ({ kind, node: nodeId })),
      ...step,
    })),
    partitions: partitions.map(({ partitionId, ...members }) => ({
      partition: partitionId,
      ...members,
    })),
    removed,
  });
}

/** A failure before the first piece is answered as an error; a later one is sent within the stream. */
export async function takeBackup(service: KeyValueService, context: RouteContext): Promise<Answer> {
  parseQuery(context.query, []);
  return { status: 200, stream: await beginBackup(service.node, context.signal) };
}

export function getMembers(service: KeyValueService, context: RouteContext): Answer {
  parseQuery(context.query, []);
  const { nodeId, roster, rosterVersion: version, partitions } = service.node.status();
  const members = roster.map((member) => ({
    node: member.nodeId,
    replica: member.replicaId,
    endpoint: member.endpoint,
    reachable: member.reachable,
    refused: member.refused,
    voterOf: member.voterOf,
    learnerOf: member.learnerOf,
    readmittingIn: member.readmittingIn,
    phase: member.phase,
  }));
  return jsonAnswer(200, { members, node: nodeId, version, partitionCount: partitions.length });
}

export async function startReadmission(
  service: KeyValueService,
  context: RouteContext,
): Promise<Answer> {
  parseQuery(context.query, []);
  const { signal } = context;
  const { nodeId, replicaId } = await service.node.readmit(nodeIdIn(context.captured), {
    signal,
  });
  return jsonAnswer(200, { node: nodeId, replica: replicaId });
}

/** @throws INVALID_ARGUMENT */
function nodeIdIn(captured: string): NodeId {
  const nodeId = percentDecoded(captured);
  if (nodeId !== undefined) return nodeId;
  throw badArgument('node', 'the node id in the path is not URL-encoded UTF-8');
}

/** Live: the process answers, and its node has not failed. */
export function getHealth(service: KeyValueService): Answer {
  const { state } = service.node.status();
  return jsonAnswer(state === 'failed' ? 503 : 200, { status: state });
}

/** Ready: restored, a member with its replicas, and every hosted partition has a known leader. */
export function getReadiness(service: KeyValueService): Answer {
  const status = service.node.status();
  const { state, partitions } = status;
  const absence = state === 'running' ? absenceOf(status) : undefined;
  if (absence !== undefined) return jsonAnswer(503, { ready: false, reasons: [absence] });
  const reasons = partitions.flatMap(({ partitionId, leader, stopped }) => {
    // The status has the reason; unlike this route, it needs authentication.
    if (stopped !== undefined) return [`partition ${partitionId} has stopped`];
    return leader === undefined ? [`partition ${partitionId} has no known leader`] : [];
  });
  if (state !== 'running') reasons.unshift(`the node is ${state}`);
  return jsonAnswer(reasons.length === 0 ? 200 : 503, { ready: reasons.length === 0, reasons });
}

/** Why a running node should get no clients, whatever leaders it knows. */
function absenceOf({ nodeId, roster }: NodeStatus): string | undefined {
  const own = roster.find((member) => member.nodeId === nodeId);
  if (own === undefined || own.phase === 'leaving') return 'the node is leaving the cluster';
  if (own.phase === 'joining') return 'the node is joining: it still gets its replicas';
  return own.voterOf.length + own.learnerOf.length === 0 ? 'the node has no replicas' : undefined;
}

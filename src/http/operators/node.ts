// The routes of the node itself: who its members are, leadership and backups.

import * as v from 'valibot';
import { invalidArgument } from '../../base/errors.ts';
import {
  type HttpAnswer,
  jsonAnswer,
  jsonOf,
  parseQuery,
  percentDecoded,
  type RouteContext,
} from '../../net/index.ts';
import type { MemberStep, SetMembersOptions, WantedMembers } from '../../node/shared/api/node.ts';
import type { MembershipChange } from '../../ports/calls.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Served } from '../group.ts';
import { jsonBytesMax, membersBytesMax } from '../limits.ts';
import { parseForward } from '../parameters.ts';
import { beginBackup } from './backup-stream.ts';
import type { StepsJson } from './json/members.ts';
import { firstIssue } from './options.ts';
import { type Members, surveyMembers } from './partition-survey.ts';

const transferSchema = v.strictObject({ to: v.pipe(v.string(), v.minLength(1), v.maxLength(64)) });

export async function transferLeadership(
  served: Served,
  context: RouteContext,
): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const partition = Number(context.captured);
  const { signal } = context;
  const parsed = v.safeParse(transferSchema, jsonOf(await context.readBody(jsonBytesMax)));
  if (!parsed.success) throw invalidArgument('body', 'the body must be {"to": "<node id>"}');
  const { to } = parsed.output;
  await served.node.transferLeadership(partition, to, { signal });
  return jsonAnswer(200, { partition, leader: to });
}

const changesSchema = v.strictObject({
  changes: v.array(v.strictObject({ kind: v.string(), node: v.string() })),
});

/** The node checks the kinds and the node ids. */
export async function changeMembers(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const query = parseQuery(context.query, ['forward']);
  const forward = parseForward(query.forward);
  const partition = Number(context.captured);
  const parsed = v.safeParse(changesSchema, jsonOf(await context.readBody(jsonBytesMax)));
  if (!parsed.success) {
    const form = '{"changes": [{"kind": "addVoter|addLearner|remove", "node": "<node id>"}]}';
    throw invalidArgument('body', `the body must be ${form}`);
  }
  const changes = parsed.output.changes.map(
    ({ kind, node }) => ({ kind, nodeId: node }) as MembershipChange,
  );
  const { signal } = context;
  // oxlint-disable-next-line typescript/no-deprecated -- This route promises exactly one step.
  const changed = await served.node.changeMembership(partition, changes, { forward, signal });
  return jsonAnswer(200, { partition, ...changed });
}

const memberList = v.array(
  v.union([v.string(), v.strictObject({ node: v.string(), role: v.string() })]),
);
const rolesByNode = v.record(v.string(), v.string());

const wantedSchema = v.strictObject({
  // A union would try a wrong list as a record too, which makes a string of each of its indexes.
  members: v.lazy((given) => (Array.isArray(given) ? memberList : rolesByNode)),
  partitions: v.optional(v.array(v.number())),
  plan: v.optional(v.boolean()),
  timeoutMs: v.optional(v.number()),
});

/** The node checks the roles, the node ids and the partitions. */
export async function setMembers(served: Served, context: RouteContext): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const parsed = v.safeParse(
    wantedSchema,
    jsonOf(await context.readBody(membersBytesMax)),
    firstIssue,
  );
  if (!parsed.success) {
    const form =
      '{"members": {"<node id>": "voter|learner|none|removed"}}, or list all nodes that stay: {"members": ["a", {"node": "b", "role": "learner"}]}; with "partitions": [1, 2], "plan": true and "timeoutMs": 1000 if you want';
    throw invalidArgument('body', `the body must be ${form}`);
  }
  const { members, ...options } = parsed.output;
  const wanted = Array.isArray(members)
    ? members.map((each) =>
        typeof each === 'string' ? each : { nodeId: each.node, role: each.role },
      )
    : members;
  const { steps, partitions, removed } = await served.node.setMembers(
    wanted as WantedMembers,
    { ...options, signal: context.signal } as SetMembersOptions,
  );
  return jsonAnswer(200, {
    steps: stepsJson(steps),
    partitions: partitions.map(({ partitionId, ...members }) => ({
      partition: partitionId,
      ...members,
    })),
    removed,
  });
}

export function stepsJson(steps: readonly MemberStep[]): StepsJson['steps'] {
  return steps.map(({ partitionId, changes, ...step }) => ({
    partition: partitionId,
    changes: changes.map(({ kind, nodeId }) => ({ kind, node: nodeId })),
    ...step,
  }));
}

/**
 * A failure before the first piece is answered as an error; a later one is sent within the stream.
 */
export async function takeBackup(served: Served, context: RouteContext): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  return { status: 200, stream: await beginBackup(served.node, context.signal) };
}

export async function getMembers({ node }: Served, context: RouteContext): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const status = node.status();
  const { nodeId, roster, rosterVersion: version, partitionCount, state } = status;
  const { members: found, unconfirmed } = await surveyMembers(node, status, context.signal);
  const idsWhere = (member: NodeId, role: keyof Members): number[] =>
    [...found.keys()].filter((id) => found.get(id)?.[role]?.includes(member));
  const members = roster.map((member) => ({
    node: member.nodeId,
    replica: member.replicaId,
    endpoint: member.endpoint,
    reachable: member.reachable,
    refused: member.refused,
    voterOf: idsWhere(member.nodeId, 'voters'),
    learnerOf: idsWhere(member.nodeId, 'learners'),
    readmittingIn: idsWhere(member.nodeId, 'readmitting'),
    phase: member.phase,
  }));
  const answer = { members, node: nodeId, version, partitionCount, unconfirmed };
  return jsonAnswer(200, { ...answer, ...(state !== 'running' && { state }) });
}

export async function startReadmission(served: Served, context: RouteContext): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const { signal } = context;
  const { nodeId, replicaId } = await served.node.readmit(nodeIdIn(context.captured), {
    signal,
  });
  return jsonAnswer(200, { node: nodeId, replica: replicaId });
}

/** @throws INVALID_ARGUMENT */
function nodeIdIn(captured: string): NodeId {
  const nodeId = percentDecoded(captured);
  if (nodeId !== undefined) return nodeId;
  throw invalidArgument('node', 'the node id in the path is not URL-encoded UTF-8');
}

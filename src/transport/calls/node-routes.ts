// The JSON routes of a node's own port, under `/v1/raft/`, for use with curl and in scripts:
// members, leaders, the status of the node, and which nodes hold replicas. To add a route, add a
// row to the table and its function below, and describe it in docs/reference/grpc-api.md.

import * as v from 'valibot';
import { invalidArgument, isKommanderError, KommanderError } from '../../base/errors.ts';
import { nodePortAdvice, nodePortHeader } from '../../base/http-errors.ts';
import {
  type BoundedRoute,
  jsonOf,
  openRouter,
  parseQuery,
  type RequestLimits,
  type Router,
  RouteServer,
  type RouteTable,
} from '../../net/index.ts';
import type { MembershipChange } from '../../ports/calls.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Admit, PermittedCalls } from './caller-gate.ts';

interface NodeRoute extends BoundedRoute {
  /** Gives the JSON of the answer. */
  readonly answer: (calls: PermittedCalls, request: NodeRequest) => Promise<string>;
}

interface NodeRequest {
  /** The value of the path parameter, such as `{partition}`. */
  readonly pathParameter: string;
  readonly body: Uint8Array;
  readonly signal: AbortSignal;
}

const nodeRoutes: RouteTable<NodeRoute> = {
  'GET /v1/raft/status': { answer: (calls) => calls.statusJson() },
  'GET /v1/raft/members': { answer: members },
  'GET /v1/raft/leader/{partition}': { answer: leader },
  'POST /v1/raft/join': { answer: join },
  'POST /v1/raft/leave': { answer: leave },
};

/** Bytes of a request's body. */
const bodyBytesMax = 4_096;

/**
 * Bytes that are read of a refused body. It must be well above what one read of the socket gives,
 * or the connection is closed before the refusal is written.
 */
const bytesDiscardedMax = 1_048_576;

const requestLimits: RequestLimits = {
  // Over HTTP/1.1 a client can send any number of requests before the first one is answered.
  requestsMax: 256,
  bodyBytesHeldMax: 1_048_576,
  bodyBytesDiscardedMax: bytesDiscardedMax,
  unauthenticatedBytesDiscardedMax: bytesDiscardedMax,
  stalledAnswerMs: 30_000,
  bodyTimeoutMs: 30_000,
};

export interface NodeRouteContext {
  readonly clock: Clock;
  readonly observer: Observer;
  readonly admit: Admit;
}

/**
 * The port's fallback handler: answers every request that is neither traffic between nodes nor an
 * RPC call.
 */
export function nodeRouteServer(context: NodeRouteContext): RouteServer<NodeRoute, PermittedCalls> {
  const { clock, observer, admit } = context;
  return new RouteServer<NodeRoute, PermittedCalls>({
    router: withPortAdvice(openRouter(nodeRoutes, { partition: '[^/]*' })),
    errorHeaders: () => ({ [nodePortHeader]: 'true' }),
    limits: requestLimits,
    clock,
    observer,
    failureEvent: 'call-failed',
    authorize: async (request, readBody) => await admit(request, await readBody(bodyBytesMax)),
    async answer(route, { caller, method, captured, query, readBody, signal }) {
      parseQuery(query, []);
      const body = await readBody(bodyBytesMax);
      if (method !== 'POST' && body.byteLength > 0) {
        throw invalidArgument('body', 'this request takes no body');
      }
      return {
        status: 200,
        body: `${await route.answer(caller, { pathParameter: captured, body, signal })}\n`,
      };
    },
  });
}

/** A path outside `/v1/raft/` was most likely meant for the HTTP API. */
function withPortAdvice(router: Router<NodeRoute>): Router<NodeRoute> {
  return (method, path) => {
    try {
      return router(method, path);
    } catch (error) {
      if (!isKommanderError(error, 'ROUTE_NOT_FOUND') || path.startsWith('/v1/raft/')) throw error;
      const { code, details, message } = error;
      throw new KommanderError(`${message}; this is ${nodePortAdvice}`, { code, details });
    }
  };
}

async function members(calls: PermittedCalls): Promise<string> {
  const listed = (await calls.members()).map((member) => {
    const { nodeId, endpoint, reachable, replicaId, voterOf, learnerOf } = member;
    return { nodeId, endpoint, reachable, replicaId, voterOf, learnerOf };
  });
  return JSON.stringify({ members: listed });
}

const partitionIdMax = 0x7fff_ffff;

async function leader(calls: PermittedCalls, { pathParameter }: NodeRequest): Promise<string> {
  if (!/^\d{1,10}$/.test(pathParameter) || Number(pathParameter) > partitionIdMax) {
    throw invalidArgument(
      'partition',
      `the partition in the path must be a number from 0 to ${partitionIdMax}`,
    );
  }
  const partitionId = Number(pathParameter);
  return JSON.stringify({ partitionId, ...(await calls.leader(partitionId)) });
}

function join(calls: PermittedCalls, { body, signal }: NodeRequest): Promise<string> {
  const { nodeId, partitionId, as } = parseJoin(body);
  const kind = as === 'learner' ? 'addLearner' : 'addVoter';
  return change(calls, partitionId, { kind, nodeId }, signal);
}

function leave(calls: PermittedCalls, { body, signal }: NodeRequest): Promise<string> {
  const { nodeId, partitionId } = parseLeave(body);
  return change(calls, partitionId, { kind: 'remove', nodeId }, signal);
}

async function change(
  calls: PermittedCalls,
  partitionId: PartitionId,
  membershipChange: MembershipChange,
  signal: AbortSignal,
): Promise<string> {
  const changed = await calls.changeMembership({
    partitionId,
    changes: [membershipChange],
    signal,
  });
  const { index, term, voters, learners } = changed;
  return JSON.stringify({ partitionId, index, term, voters, learners });
}

const replica = {
  nodeId: v.pipe(v.string(), v.minLength(1), v.maxLength(64)),
  partitionId: v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(partitionIdMax)),
};
const leaveSchema = v.strictObject(replica);
const joinSchema = v.strictObject({
  ...replica,
  as: v.optional(v.picklist(['voter', 'learner'])),
});

/** A replica of a partition that a node gets or gives up. */
interface ReplicaRequest {
  readonly nodeId: string;
  readonly partitionId: PartitionId;
}

/** @throws INVALID_ARGUMENT */
export function parseJoin(
  body: Uint8Array,
): ReplicaRequest & { readonly as?: 'voter' | 'learner' | undefined } {
  const parsed = v.safeParse(joinSchema, jsonOf(body));
  if (parsed.success) return parsed.output;
  throw invalidArgument(
    'body',
    'the body must be {"nodeId": "<node id>", "partitionId": <number>, "as": "voter" or "learner"}',
  );
}

/** @throws INVALID_ARGUMENT */
export function parseLeave(body: Uint8Array): ReplicaRequest {
  const parsed = v.safeParse(leaveSchema, jsonOf(body));
  if (parsed.success) return parsed.output;
  throw invalidArgument(
    'body',
    'the body must be {"nodeId": "<node id>", "partitionId": <number>}',
  );
}

// Implements Kommander's gRPC services for clients: converts protobuf requests to calls of the
// node, and its results to responses. This file checks the values that the message types leave
// open. The node checks what a request means.

import type {
  ContextKey,
  HandlerContext,
  ServiceImpl as Implementation,
} from '@connectrpc/connect';
import { must } from '../../base/assert.ts';
import { invalidArgument } from '../../base/errors.ts';
import type { MembershipChange, ReadCall } from '../../ports/calls.ts';
import {
  type Node,
  type NodeReadRequest,
  ReadConsistency,
  type ReplicaChange,
  ReplicaRole,
} from '../generated/kommander/v1/client_pb.ts';
import type { PermittedCalls } from './caller-gate.ts';

/** The context key under which a handler finds the calls that its caller is authorized to make. */
export const permittedKey: ContextKey<PermittedCalls | undefined> = {
  id: Symbol('permitted calls'),
  defaultValue: undefined,
};

function callsOf({ values }: HandlerContext): PermittedCalls {
  return must(values.get(permittedKey), 'a request is parsed only after its caller is admitted');
}

export const nodeService: Implementation<typeof Node> = {
  status: (_, context) => statusOf(context),
  async propose({ partitionId, type, data }, context) {
    const { signal } = context;
    const committed = await callsOf(context).propose({ partitionId, type, data, signal });
    const { index, term, timestamp, resultJson } = committed;
    return {
      index: BigInt(index),
      term: BigInt(term),
      timestamp: BigInt(timestamp),
      ...(resultJson === undefined ? {} : { resultJson }),
    };
  },
  async read(request, context) {
    const { signal } = context;
    const { partitionId, query, maxStalenessMs } = request;
    const consistency = consistencyOf(request);
    const read = await callsOf(context).read({
      partitionId,
      query,
      consistency,
      maxStalenessMs,
      signal,
    });
    return { index: BigInt(read.index), term: BigInt(read.term), answer: read.answer };
  },
  members: async (_, context) => ({
    members: (await callsOf(context).members()).map(
      ({ nodeId, endpoint, reachable, voterOf, learnerOf }) => ({
        ...{ nodeId, endpoint: endpoint ?? '', reachable },
        ...{ voterOf: [...voterOf], learnerOf: [...learnerOf] },
      }),
    ),
  }),
  async leader({ partitionId }, context) {
    const { nodeId, endpoint = '' } = await callsOf(context).leader(partitionId);
    return { nodeId, endpoint };
  },
  async changeMembership({ partitionId, changes }, context) {
    const { signal } = context;
    const changed = await callsOf(context).changeMembership({
      partitionId,
      changes: changes.map(changeOf),
      signal,
    });
    const { index, term, voters, learners } = changed;
    return {
      ...{ index: BigInt(index), term: BigInt(term) },
      ...{ voters: [...voters], learners: [...learners] },
    };
  },
};

export async function statusOf(context: HandlerContext): Promise<{ statusJson: string }> {
  return { statusJson: await callsOf(context).statusJson() };
}

/** A protobuf enum field can hold any number, so unknown values are rejected here. */
function consistencyOf({ consistency }: NodeReadRequest): ReadCall['consistency'] {
  switch (consistency) {
    case ReadConsistency.UNSPECIFIED:
    case ReadConsistency.LINEARIZABLE:
      return 'linearizable';
    case ReadConsistency.LEASE:
      return 'lease';
    case ReadConsistency.BOUNDED:
      return 'bounded';
    case ReadConsistency.LOCAL:
      return 'local';
    default:
      throw invalidArgument(
        'consistency',
        `the field consistency is not valid: ${String(consistency)}`,
      );
  }
}

function changeOf({ nodeId, role }: ReplicaChange): MembershipChange {
  switch (role) {
    case ReplicaRole.VOTER:
      return { kind: 'addVoter', nodeId };
    case ReplicaRole.LEARNER:
      return { kind: 'addLearner', nodeId };
    case ReplicaRole.NONE:
      return { kind: 'remove', nodeId };
    default:
      throw invalidArgument('role', `the field role is not valid: ${role}`);
  }
}

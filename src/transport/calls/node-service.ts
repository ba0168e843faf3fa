// The services of our own that clients call: from messages to the node's answers and back. This
// file checks the values that the message types leave open. The node checks what a request means.

import type { HandlerContext, ServiceImpl as Implementation } from '@connectrpc/connect';
import { invalidArgument } from '../../base/errors.ts';
import type { MembershipChange, NodeCalls, ReadCall } from '../../ports/calls.ts';
import {
  type Node,
  type NodeReadRequest,
  ReadConsistency,
  type ReplicaChange,
  ReplicaRole,
} from '../generated/kommander/v1/client_pb.ts';

export function nodeService(calls: NodeCalls): Implementation<typeof Node> {
  return {
    status: () => ({ statusJson: calls.statusJson() }),
    async propose({ partitionId, type, data }, { signal }: HandlerContext) {
      const committed = await calls.propose({ partitionId, type, data, signal });
      const { index, term, timestamp, resultJson } = committed;
      return {
        index: BigInt(index),
        term: BigInt(term),
        timestamp: BigInt(timestamp),
        ...(resultJson === undefined ? {} : { resultJson }),
      };
    },
    async read(request, { signal }) {
      const { partitionId, query, maxStalenessMs } = request;
      const consistency = consistencyOf(request);
      const read = await calls.read({ partitionId, query, consistency, maxStalenessMs, signal });
      return { index: BigInt(read.index), term: BigInt(read.term), answer: read.answer };
    },
    members: () => ({
      members: calls.members().map(({ nodeId, endpoint, reachable, voterOf, learnerOf }) => ({
        ...{ nodeId, endpoint: endpoint ?? '', reachable },
        ...{ voterOf: [...voterOf], learnerOf: [...learnerOf] },
      })),
    }),
    leader({ partitionId }) {
      const nodeId = calls.leaderOf(partitionId);
      const leader = calls.members().find((member) => member.nodeId === nodeId);
      return { nodeId, endpoint: leader?.endpoint ?? '' };
    },
    async changeMembership({ partitionId, changes }, { signal }) {
      const changed = await calls.changeMembership({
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
}

/** An enum of protobuf holds any number. */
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

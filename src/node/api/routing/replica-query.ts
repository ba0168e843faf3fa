// Queries the replica on a given node through a peer RPC (a `Topic`), for what state machines know
// besides their replicated state.

import { block, record, whole } from '../../../base/codec.ts';
import type { ReadAnswer } from '../../../ports/calls.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { callPeer } from '../../peers/index.ts';
import {
  checkedRead,
  partitionOf,
  queryHere,
  queryTopic,
  routedVersion,
} from '../../replica/index.ts';
import type { QueryOptions, RoutedAnswer } from '../../shared/index.ts';
import { badArgument } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

interface ReplicaQuery {
  readonly partitionId: PartitionId;
  readonly rangeVersion: number;
  readonly query: Uint8Array;
}

/** @throws NO_REPLICA, PEER_UNAVAILABLE, and as a local query */
export async function queryReplica(
  api: Api,
  { partitionId, nodeId }: { readonly partitionId: PartitionId; readonly nodeId: NodeId },
  query: Uint8Array,
  options: QueryOptions,
): Promise<RoutedAnswer> {
  const { replicas } = api;
  const limits = checkedRead(replicas, options);
  if (!(query instanceof Uint8Array)) throw badArgument('request', typeof query);
  if (!api.peers.replicaIds.has(nodeId)) throw badArgument('replica', nodeId);
  if (options.consistency !== 'local' || options.forward === false)
    throw badArgument('replica', "it needs consistency 'local' and forwarding");
  const rangeVersion = routedVersion(replicas, partitionOf(replicas, partitionId).id);
  const request = { partitionId, rangeVersion, query: new Uint8Array(query) };
  const call = { topic: replicaQueryTopic, request, limits };
  return { partitionId, ...(await callPeer(api.peers, nodeId, call)) };
}

export const replicaQueryTopic: Topic<ReplicaQuery, ReadAnswer, Api> = {
  name: 'replica-query',
  request: record<ReplicaQuery>({ partitionId: whole, rangeVersion: whole, query: block }),
  response: queryTopic.response,
  isReadOnly: true,
  answer(api, { partitionId, rangeVersion, query }) {
    const read = {
      ...checkedRead(api.replicas, { consistency: 'local', forward: false }),
      rangeVersion,
    };
    return queryHere(api.replicas, partitionOf(api.replicas, partitionId), read, query);
  },
};

// Calls the leader of a partition, wherever it is.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PeerCall } from '../../peers/calls.ts';
import { callPeer, takesCalls } from '../../peers/calls.ts';
import { connectedIds } from '../../peers/table.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { hasReplica } from '../state/partition.ts';
import { noLeader } from './errors.ts';

/**
 * Calls the partition's leader, with a topic that others refuse with NOT_LEADER. Each peer is tried at most once.
 *
 * @throws NO_LEADER, and as `callPeer`
 */
export async function callLeader<Request, Response>(
  replicas: Replicas,
  partition: Partition,
  call: PeerCall<Request, Response> | ((leader: NodeId) => PeerCall<Request, Response>),
): Promise<Response> {
  const ask = (peer: NodeId): Promise<Response> =>
    callPeer(replicas.peers, peer, typeof call === 'function' ? call(peer) : call);
  const { leadership } = partition;
  const untried = connectedIds(replicas.peers).filter((peer) => takesCalls(replicas.peers, peer));
  let hint: unknown = hasReplica(partition) ? leaderNode(replicas, partition) : leadership.found;
  if (hint === replicas.settings.nodeId) return ask(replicas.settings.nodeId);
  while (untried.length > 0) {
    const hinted = untried.indexOf(hint as NodeId);
    // At random, so that a silent peer does not use up the time of every call.
    const [peer = ''] = untried.splice(
      hinted >= 0 ? hinted : replicas.random.below(untried.length),
      1,
    );
    try {
      const response = await ask(peer);
      leadership.found = peer;
      return response;
    } catch (error) {
      if (leadership.found === peer) leadership.found = undefined;
      if (!isKommanderError(error, 'NOT_LEADER')) throw error;
      hint = error.details.leader;
    }
  }
  throw noLeader(replicas, partition);
}

/** For the answer to `callLeader`: the partition, if this node leads it. @throws NOT_LEADER */
export function ledPartition(replicas: Replicas, partitionId: number): Partition {
  const partition = replicas.partitions.get(partitionId);
  const leader = partition === undefined ? undefined : leaderNode(replicas, partition);
  if (partition !== undefined && leader === replicas.settings.nodeId) return partition;
  throw new KommanderError(`"${replicas.settings.nodeId}" does not lead partition ${partitionId}`, {
    code: 'NOT_LEADER',
    details: { partitionId, leader },
  });
}

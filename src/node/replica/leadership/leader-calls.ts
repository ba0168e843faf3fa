// Finds the leader of a partition, and calls it. Only this file writes
// `leadership.discoveredLeader`, the cached result of the last search.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PeerCall } from '../../peers/index.ts';
import { callPeer, connectedIds, takesCalls } from '../../peers/index.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { noLeader } from './errors.ts';

/**
 * Calls the partition's leader, with an RPC (`topic`) that other nodes refuse with NOT_LEADER. Each
 * peer is tried at most once.
 *
 * @throws NO_LEADER, and as `callPeer`
 */
export function callLeader<Request, Response>(
  replicas: Replicas,
  partition: Partition,
  call: PeerCall<Request, Response> | ((leader: NodeId) => PeerCall<Request, Response>),
): Promise<Response> {
  const { peers } = replicas;
  const candidates = connectedIds(peers).filter((peer) => takesCalls(peers, peer));
  return searchLeader(replicas, partition, candidates, (nodeId) =>
    callPeer(peers, nodeId, typeof call === 'function' ? call(nodeId) : call),
  );
}

/**
 * Asks the likely leader, then the node that a refusal names or else any other, until one answers.
 * A node that believes that it leads asks only itself.
 *
 * @param untried the peers that may be asked, each at most once; the search uses up this list
 * @param ask rejects with NOT_LEADER to let the search go on
 * @throws NO_LEADER no peer is left; the other errors of `ask`
 */
export async function searchLeader<Response>(
  replicas: Replicas,
  partition: Partition,
  untried: NodeId[],
  ask: (nodeId: NodeId) => Promise<Response>,
): Promise<Response> {
  const { leadership } = partition;
  const known = leaderNode(replicas, partition);
  const likely = hasReplica(partition) ? known : leadership.discoveredLeader;
  // Only the core can tell that this node leads: `discoveredLeader` may be an expectation from long
  // ago.
  if (likely === replicas.settings.nodeId && likely === known) return ask(likely);
  for (let hint: unknown = likely; untried.length > 0; ) {
    const hinted = untried.indexOf(hint as NodeId);
    // At random, so that a silent peer does not use up the time of every call.
    const at = hinted >= 0 ? hinted : replicas.random.below(untried.length);
    const [peer = ''] = untried.splice(at, 1);
    try {
      const response = await ask(peer);
      leadership.discoveredLeader = peer;
      return response;
    } catch (error) {
      if (leadership.discoveredLeader === peer) leadership.discoveredLeader = undefined;
      if (!isKommanderError(error, 'NOT_LEADER')) throw error;
      hint = error.details.leader;
    }
  }
  if (leadership.discoveredLeader === likely) leadership.discoveredLeader = undefined;
  throw noLeader(replicas, partition);
}

/** Makes the next search begin at `leader`, as long as the partition has no replica here. */
export function expectLeader({ leadership }: Partition, leader: NodeId | undefined): void {
  leadership.discoveredLeader = leader;
}

/**
 * For the handlers of `callLeader`'s requests: the partition, if this node leads it. @throws
 * NOT_LEADER
 */
export function ledPartition(replicas: Replicas, partitionId: number): Partition {
  const partition = replicas.partitions.get(partitionId);
  const leader = partition === undefined ? undefined : leaderNode(replicas, partition);
  if (partition !== undefined && leader === replicas.settings.nodeId) return partition;
  throw new KommanderError(`"${replicas.settings.nodeId}" does not lead partition ${partitionId}`, {
    code: 'NOT_LEADER',
    details: { partitionId, leader },
  });
}

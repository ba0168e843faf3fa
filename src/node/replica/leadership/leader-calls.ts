// Calls the leader of a partition, beginning with what this node knows: the leader of its replica,
// or else `leadership.discoveredLeader`, the cached result of the last search (`leader-search.ts`).

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PeerCall } from '../../peers/index.ts';
import { callPeer, connectedIds, hasContact, isOverdue, takesCalls } from '../../peers/index.ts';
import type { WaitLimits } from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { noLeader } from './errors.ts';
import { awaitSearch, beginSearch } from './leader-search.ts';

/** A call whose topic depends on the release of the leader. */
interface VaryingCall<Request, Response> {
  readonly limits: WaitLimits;
  readonly to: (leader: NodeId) => PeerCall<Request, Response>;
}

/**
 * Calls the partition's leader, with an RPC (`topic`) that other nodes refuse with NOT_LEADER.
 *
 * @throws NO_LEADER, and as `callPeer`
 */
export function callLeader<Request, Response>(
  replicas: Replicas,
  partition: Partition,
  call: PeerCall<Request, Response> | VaryingCall<Request, Response>,
): Promise<Response> {
  return searchLeader(replicas, partition, {
    limits: call.limits,
    mayAsk: takesCalls,
    ask(nodeId) {
      const { topic, request, limits } = 'to' in call ? call.to(nodeId) : call;
      const isInVain = topic.isRepeatable && (() => isReplaced(replicas, partition, nodeId));
      return callPeer(replicas.peers, nodeId, { topic, request, limits, isInVain });
    },
  });
}

/**
 * Whether another node leads in place of a silent peer; if none is known, it is searched for.
 * Silence alone ends no call, because the leader may only be busy with it.
 */
function isReplaced(replicas: Replicas, partition: Partition, peer: NodeId): boolean {
  if ((likelyLeader(replicas, partition) ?? peer) !== peer) return true;
  if (!hasReplica(partition)) beginSearch(replicas, partition);
  return false;
}

function likelyLeader(replicas: Replicas, partition: Partition): NodeId | undefined {
  return hasReplica(partition)
    ? leaderNode(replicas, partition)
    : partition.leadership.discoveredLeader;
}

interface Question<Response> {
  readonly limits: WaitLimits;
  readonly mayAsk: (peers: Replicas['peers'], peer: NodeId) => boolean;
  /** Rejects with NOT_LEADER to let the search go on. */
  readonly ask: (nodeId: NodeId) => Promise<Response>;
}

/**
 * Asks the likely leader, and then each node that a refusal names. When these run out, a node
 * without a replica searches once (`leader-search.ts`). Last come the peers about which nothing is
 * known. A node that believes that it leads asks only itself.
 *
 * @throws NO_LEADER no peer is left; ABORTED; the other errors of `ask`
 */
export async function searchLeader<Response>(
  replicas: Replicas,
  partition: Partition,
  { limits, mayAsk, ask }: Question<Response>,
): Promise<Response> {
  const { peers, settings } = replicas;
  const { leadership } = partition;
  let hint = likelyLeader(replicas, partition);
  // Only the core can tell that this node leads: `discoveredLeader` may be an expectation from long
  // ago.
  if (hint === settings.nodeId && hint === leaderNode(replicas, partition)) return ask(hint);
  let ruledOut: Set<NodeId> | undefined;
  let maySearch = !hasReplica(partition);
  const isOpen = (peer: NodeId): boolean =>
    !ruledOut?.has(peer) &&
    mayAsk(peers, peer) &&
    (hasReplica(partition) || hasContact(peers, peer));
  for (;;) {
    let peer = hint !== undefined && isOpen(hint) ? hint : undefined;
    if (maySearch && (peer === undefined || isOverdue(peers, peer))) {
      maySearch = false;
      leadership.discoveredLeader = undefined;
      if (connectedIds(peers).length === 0) throw noLeader(replicas, partition);
      ruledOut = new Set(await awaitSearch(replicas, partition, limits));
      if (nowMs(replicas) >= limits.deadlineMs) throw noLeader(replicas, partition);
      hint = leadership.discoveredLeader;
      continue;
    }
    peer ??= bestGuess(replicas, partition, connectedIds(peers).filter(isOpen));
    if (peer === undefined) throw noLeader(replicas, partition);
    try {
      const response = await ask(peer);
      leadership.discoveredLeader = peer;
      return response;
    } catch (error) {
      if (leadership.discoveredLeader === peer) leadership.discoveredLeader = undefined;
      if (!isKommanderError(error, 'NOT_LEADER')) throw error;
      ruledOut = (ruledOut ?? new Set<NodeId>()).add(peer);
      hint = error.details.leader ?? leadership.discoveredLeader;
    }
  }
}

/** Prefers peers that are heard, and among them the last known members of the partition. */
function bestGuess(
  { peers, random }: Replicas,
  { raft }: Partition,
  candidates: readonly NodeId[],
): NodeId | undefined {
  const heard = candidates.filter((peer) => hasContact(peers, peer));
  const members = heard.filter((peer) => raft.progress.has(peers.replicaIds.get(peer) ?? 0));
  const best = [members, heard, candidates].find(({ length }) => length > 0);
  // At random, so that a peer that never answers does not use up the time of every call.
  return best?.[random.below(best.length)];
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

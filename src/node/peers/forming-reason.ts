// Says which members a node waits for before its cluster has formed. "No leader" would mislead,
// because a majority is not enough to form a cluster.

import { listed } from '../../base/wording.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Shared } from '../shared/index.ts';
import { addressProblem } from './address-problems.ts';
import type { Peers } from './context.ts';
import { refusalAmong } from './refusals.ts';

/** Undefined once the cluster has formed. */
export function formingReason(peers: Peers): string | undefined {
  if (peers.node.state !== 'forming') return undefined;
  const awaitedIds = unconfirmedMembers(peers);
  const missing = peers.cluster.genesis.record.members.flatMap(({ nodeId, endpoint }) => {
    if (!awaitedIds.includes(nodeId)) return [];
    return endpoint === undefined ? `"${nodeId}"` : `"${nodeId}" at ${endpoint}`;
  });
  const awaited = missing.length === 0 ? 'the answer of a member' : listed(missing);
  const why =
    refusalAmong(peers, awaitedIds) ??
    addressProblem(peers)?.reason ??
    'all first members must run together once, with the same list';
  return `the cluster has not formed yet: this node waits for ${awaited} (${why})`;
}

/** The first members that were not heard, or else those that do not list the same directories. */
export function unconfirmedMembers({ cluster, settings }: Shared): NodeId[] {
  const { record, admissions, listedBy } = cluster.genesis;
  const nodeIds = record.members.map(({ nodeId }) => nodeId);
  const unheard = nodeIds.filter((nodeId) => !admissions.has(nodeId));
  if (unheard.length > 0) return unheard;
  const agrees = (peer: NodeId): boolean =>
    nodeIds.every((id) => listedBy?.get(peer)?.get(id)?.nonce === admissions.get(id)?.nonce);
  return nodeIds.filter((nodeId) => nodeId !== settings.nodeId && !agrees(nodeId));
}

// Keeps track of the peers' endpoints. They come from the roster, from the options, from discovery, and from the peers
// themselves, at every connection; the latest one counts. Which nodes are peers is decided elsewhere, by the roster.

import { isWildcardEndpoint } from '../../../base/endpoint.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { DiscoveredNode } from '../../../ports/discovery.ts';
import type { Endpoint, MemberAddress, NodeId } from '../../../ports/transport.ts';
import { connectPeer, noteEndpoint } from '../../peers/addresses.ts';
import type { Control } from '../state/context.ts';

/**
 * Connects to the members with a configured endpoint.
 *
 * @param given endpoints from this node's options; they override those in the roster, since members may have
 * moved
 * @throws INVALID_OPTION an endpoint is malformed
 */
export function connectMembers(
  control: Control,
  given: ReadonlyMap<NodeId, Endpoint | undefined>,
): void {
  for (const { nodeId, endpoint: committed, movedAt } of control.cluster.roster.members) {
    const listed = given.get(nodeId);
    const endpoint =
      listed === undefined || isOutdated(control, nodeId, listed) ? committed : listed;
    const hasMoved = committed !== undefined && movedAt > 0;
    const address = hasMoved ? { nodeId, endpoint: committed, startedAt: movedAt } : undefined;
    if (endpoint !== undefined) connectPeer(control.peers, nodeId, endpoint, address);
  }
}

/** Whether this is the member's first endpoint, and it has committed another one. Lists in the options rarely follow. */
function isOutdated(
  { cluster: { genesis, roster } }: Control,
  nodeId: NodeId,
  endpoint: Endpoint,
): boolean {
  const isFirst = memberNamed(genesis.record, nodeId)?.endpoint === endpoint;
  return isFirst && memberNamed(roster, nodeId)?.endpoint !== endpoint;
}

/** Connects to members that have joined, and have not called this node. */
export function connectMissing(control: Control): void {
  for (const { nodeId, endpoint } of control.cluster.roster.members) {
    const isMissing = control.peers.table.get(nodeId)?.endpoint === undefined;
    if (isMissing && endpoint !== undefined) noteEndpoint(control.peers, nodeId, endpoint);
  }
}

/**
 * Handles a report of discovery, which always lists all nodes that it knows. Only changes since the last report
 * count: an unchanged entry must not override what a member has announced about itself since. Nodes that are not
 * members are ignored. A node missing from the report keeps its endpoint.
 */
export function noteDiscovered(control: Control, nodes: readonly DiscoveredNode[]): void {
  if (control.node.state === 'closed' || control.node.state === 'failed') return;
  const before = new Map(control.discovered.map(({ nodeId, endpoint }) => [nodeId, endpoint]));
  control.discovered = [...nodes];
  for (const { nodeId, endpoint } of nodes) {
    if (nodeId === undefined || !control.peers.table.has(nodeId)) continue;
    const isChanged = before.get(nodeId) !== endpoint && !isOutdated(control, nodeId, endpoint);
    if (isChanged) noteEndpoint(control.peers, nodeId, endpoint);
  }
}

/** Where peers reach this node; undefined if only their discovery can tell. */
export function ownEndpoint(control: Control): Endpoint | undefined {
  const { advertise, join } = control.settings;
  const endpoint = advertise ?? (join === undefined ? listedEndpoint(control) : control.endpoint);
  return endpoint === undefined || isWildcardEndpoint(endpoint) ? undefined : endpoint;
}

/** Of the list of members and discovery, one may still have the endpoint that the cluster was formed with. */
function listedEndpoint({
  settings,
  discovered,
  cluster: { genesis },
}: Control): Endpoint | undefined {
  const listed = settings.members?.get(settings.nodeId);
  const first = memberNamed(genesis.record, settings.nodeId)?.endpoint;
  if (first === undefined || (listed ?? first) !== first) return listed;
  return discovered.find(({ nodeId }) => nodeId === settings.nodeId)?.endpoint ?? listed;
}

/** The announcements that this node sends to a peer: its own, and those that it has heard. */
export function announcedAddresses(control: Control): MemberAddress[] {
  const { startedAt } = control.node;
  const { nodeId } = control.settings;
  // Its listed endpoint too: peers may have heard of another one at an earlier start.
  const endpoint = ownEndpoint(control);
  const heard = [...control.peers.table.values()].flatMap(({ address }) => address ?? []);
  return endpoint === undefined ? heard : [...heard, { nodeId, endpoint, startedAt }];
}

// Keeps track of the peers' endpoints. They come from the roster, from the options, from discovery, and from the peers
// themselves, at every connection; the latest one counts. Which nodes are peers is decided elsewhere, by the roster.

import { isWildcardEndpoint } from '../../../base/endpoint.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { DiscoveredNode } from '../../../ports/discovery.ts';
import type { Endpoint, MemberAddress, NodeId } from '../../../ports/transport.ts';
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
    if (nodeId === control.settings.nodeId || endpoint === undefined) continue;
    control.peers.transport.setPeer(nodeId, endpoint);
    control.peers.endpoints.set(nodeId, endpoint);
    if (committed !== undefined && movedAt > 0 && !control.peers.addresses.has(nodeId))
      control.peers.addresses.set(nodeId, { nodeId, endpoint: committed, startedAt: movedAt });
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
    const isMissing = nodeId !== control.settings.nodeId && !control.peers.endpoints.has(nodeId);
    if (isMissing && endpoint !== undefined) noteEndpoint(control, nodeId, endpoint);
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
    if (nodeId === undefined || !control.peers.replicaIds.has(nodeId)) continue;
    const isChanged = before.get(nodeId) !== endpoint && !isOutdated(control, nodeId, endpoint);
    if (isChanged && nodeId !== control.settings.nodeId) noteEndpoint(control, nodeId, endpoint);
  }
}

/**
 * Sets the endpoint of a peer. A malformed one is logged rather than thrown: it comes from another node, not from a
 * caller.
 */
export function noteEndpoint(control: Control, peer: NodeId, endpoint: Endpoint): void {
  if (control.peers.endpoints.get(peer) === endpoint) return;
  try {
    control.peers.transport.setPeer(peer, endpoint);
    control.peers.endpoints.set(peer, endpoint);
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    control.observe({ level: 'warn', name: 'endpoint-refused', fields: { peer, error } });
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
  const { addresses } = control.peers;
  const { startedAt } = control.node;
  const { nodeId } = control.settings;
  // Its listed endpoint too: peers may have heard of another one at an earlier start.
  const endpoint = ownEndpoint(control);
  const heard = [...addresses.values()];
  return endpoint === undefined ? heard : [...heard, { nodeId, endpoint, startedAt }];
}

/**
 * Takes the announcements in a peer's message. What it says of itself counts whatever its time: the clock of a readmitted
 * node may be behind that of its lost directory.
 *
 * @returns as `noteAddresses`
 */
export function hearAddresses(
  control: Control,
  peer: NodeId,
  announced: readonly MemberAddress[],
): boolean {
  const known = control.peers.addresses.get(peer);
  const renewed = announced.map((address) => {
    const isMove = address.nodeId === peer && address.endpoint !== known?.endpoint;
    if (!isMove || known === undefined) return address;
    return { ...address, startedAt: Math.max(address.startedAt, known.startedAt + 1) };
  });
  return noteAddresses(control, renewed);
}

/**
 * Takes announcements, first-hand or passed on by a peer.
 *
 * @returns whether a member has moved, which other peers may not know yet
 */
export function noteAddresses(control: Control, announced: readonly MemberAddress[]): boolean {
  const { addresses, endpoints, replicaIds } = control.peers;
  const { settings } = control;
  let hasMoved = false;
  for (const address of announced) {
    const { nodeId, endpoint, startedAt } = address;
    if (nodeId === settings.nodeId || !replicaIds.has(nodeId)) continue;
    if (startedAt <= (addresses.get(nodeId)?.startedAt ?? 0)) continue;
    addresses.set(nodeId, address);
    if (endpoints.get(nodeId) !== endpoint) hasMoved = true;
    noteEndpoint(control, nodeId, endpoint);
  }
  return hasMoved;
}

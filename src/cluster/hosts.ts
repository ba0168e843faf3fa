// Which nodes share a host, and so must not share a partition. A node reports its host as a
// label that users cannot write, and that is stored like any other
// (docs/internals/cluster.md#hosts).

import type { NodeId } from '../ports/node-id.ts';
import { isMajority } from '../raft/quorum.ts';

/** The location that a node has last reported. */
export interface Site {
  readonly nodeId: NodeId;
  readonly zone: string | undefined;
  readonly labels: readonly string[];
}

const prefix = 'host=';

/**
 * Voters that share a host are demoted without replacement only down to this number of voters. A
 * host name that was copied to all hosts by mistake must not leave one copy of the data.
 */
export const keptVotersMin = 3;

export function withHost(labels: readonly string[], host: string | undefined): readonly string[] {
  return host === undefined ? labels : [...labels, prefix + host];
}

export function hostOf({ labels }: Site): string | undefined {
  return labels.find((label) => label.startsWith(prefix))?.slice(prefix.length);
}

/**
 * Those of `others` that are on the node's host, without the node. A node without a host shares
 * none. Nodes in different zones never count as one host; otherwise spreading over hosts and
 * spreading over zones could undo each other's moves.
 */
export function siblingsOf<Other extends Site>(node: Site, others: readonly Other[]): Other[] {
  const host = hostOf(node);
  if (host === undefined) return [];
  return others.filter(
    (other) => other.nodeId !== node.nodeId && other.zone === node.zone && hostOf(other) === host,
  );
}

/** As `siblingsOf`, for the ids of nodes. */
export function siblingIds(
  sites: readonly Site[],
  nodeId: NodeId,
  others: readonly NodeId[],
): NodeId[] {
  const site = sites.find((each) => each.nodeId === nodeId);
  const siblings = site === undefined ? [] : siblingsOf(site, sites);
  return siblings.map((each) => each.nodeId).filter((each) => others.includes(each));
}

/** The first node of each host, and all nodes without a host. */
export function onePerHost<Node extends Site>(nodes: readonly Node[]): Node[] {
  const seen = new Set<string>();
  return nodes.filter((node) => {
    const host = hostOf(node);
    if (host === undefined) return true;
    const place = `${node.zone ?? ''} ${host}`;
    const isFirst = !seen.has(place);
    seen.add(place);
    return isFirst;
  });
}

export function hasSharedHost(nodes: readonly Site[]): boolean {
  return onePerHost(nodes).length < nodes.length;
}

/** Names the host that has the most voters, if that is more than one. */
export function hostProblem(voters: readonly Site[]): string | undefined {
  const hosts = voters.flatMap((voter) => hostOf(voter) ?? []);
  const countOf = (host: string): number => hosts.filter((each) => each === host).length;
  const [host] = hosts.toSorted((one, other) => countOf(other) - countOf(one));
  if (host === undefined || countOf(host) === 1) return undefined;
  const keepsQuorum = isMajority(voters.length - countOf(host), voters);
  const risk = keepsQuorum ? '' : ', and the quorum would be lost with it';
  return `host ${host} has ${countOf(host)} of ${voters.length} voters${risk}; add a host, or check the names of the hosts`;
}

// Which nodes share a computer. A node reports its host as a label that users cannot write, so no
// format changes, and earlier releases store it like any other label.

import type { Site } from './partition-map.ts';

const prefix = 'host=';

export function withHost(labels: readonly string[], host: string | undefined): readonly string[] {
  return host === undefined ? labels : [...labels, prefix + host];
}

function hostOf({ labels }: Site): string | undefined {
  return labels.find((label) => label.startsWith(prefix))?.slice(prefix.length);
}

/**
 * How many of `others` are on the node's host. A node without a host shares none. Hosts lie within
 * zones; otherwise the two rules could undo each other's moves.
 */
export function sameHostCount(node: Site, others: readonly Site[]): number {
  const host = hostOf(node);
  if (host === undefined) return 0;
  return others.filter((other) => other.zone === node.zone && hostOf(other) === host).length;
}

/** Names a host that has several of the voters, and without which the others are no quorum. */
export function hostProblem(voters: readonly Site[]): string | undefined {
  const hosts = voters.map(hostOf);
  for (const host of new Set(hosts)) {
    const count = hosts.filter((each) => each === host).length;
    if (host !== undefined && count > 1 && 2 * count >= voters.length)
      return `the quorum would be lost with host ${host}, which has ${count} of ${voters.length} voters; spread the voters over more hosts`;
  }
  return undefined;
}

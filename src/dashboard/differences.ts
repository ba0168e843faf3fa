// Finds the replicas whose states differ. It reads the nodes' reports, because a finding (a
// diagnosed problem) names only some of the partitions and at most one node.

import type { ClusterOverview } from '../index.ts';

/**
 * For each partition whose replicas differ, the nodes outside the largest group of equal states:
 * all, if no group is largest.
 */
export function differingNodes({ nodes }: ClusterOverview): ReadonlyMap<number, readonly string[]> {
  const verdicts = nodes.flatMap(({ report }) => report?.differences ?? []);
  // The latest verdict on a partition replaces the others.
  verdicts.sort((a, b) => a.index - b.index);
  return new Map(
    verdicts.map(({ partitionId, groups }) => {
      const isTie = groups[0]?.length === groups[1]?.length;
      return [partitionId, groups.slice(isTie ? 0 : 1).flat()];
    }),
  );
}

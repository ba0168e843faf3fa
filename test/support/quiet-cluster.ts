// Watches from outside whether the partitions of a cluster sleep.

import assert from 'node:assert/strict';
import { electionMs, type NodeCluster } from './node-cluster.ts';

/**
 * The application's partitions for which messages arrive in the next `ms`. It replaces the
 * network's filter.
 */
export async function talking(
  cluster: NodeCluster,
  ms: number = 3 * electionMs,
): Promise<number[]> {
  const ids = new Set<number>();
  cluster.network.dropWhen(({ frame }) => {
    for (const item of frame.items)
      if (item.kind === 'raft' && item.partitionId > 0) ids.add(item.partitionId);
    return false;
  });
  await cluster.run(ms);
  cluster.network.dropWhen(undefined);
  return [...ids].sort((a, b) => a - b);
}

/**
 * Without any call, these nodes agree on a leader among them for every partition, and all
 * partitions fall silent.
 */
export async function assertSettles(cluster: NodeCluster, names = 'abc'): Promise<void> {
  await cluster.run(7 * electionMs);
  assert.deepEqual(await talking(cluster), []);
  const [first = [], ...others] = names.split('').map((name) =>
    cluster
      .node(name)
      .status()
      .partitions.map(({ leader, lastApplied }) => ({ leader, lastApplied })),
  );
  assert.deepEqual(
    first.filter(({ leader = '?' }) => !names.includes(leader)),
    [],
  );
  for (const other of others) assert.deepEqual(other, first);
}

// Three versions of a machine that counts by key, and a cluster in which they are deployed.

import { z } from 'zod';
import { command, defineMachine, query } from '../../src/index.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

const Key = z.object({ key: z.string() });
const byKey = { input: Key, key: ({ key }: { key: string }) => key };

export const v1 = defineMachine({
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    add: command(byKey, (counts, { key }) => counts.set(key, (counts.get(key) ?? 0) + 1).get(key)),
  },
  queries: { count: query(byKey, (counts, { key }) => counts.get(key) ?? 0) },
});

interface Tally {
  count: number;
}

/** Version 2 has another shape, counts in hundredths, and can reset a key. */
const second = {
  version: 2,
  initial: () => new Map<string, Tally>(),
  keyed: true,
  commands: {
    add: command(byKey, (tallies: Map<string, Tally>, { key }) => {
      const count = (tallies.get(key)?.count ?? 0) + 100;
      tallies.set(key, { count });
      return count;
    }),
    reset: command(byKey, (tallies: Map<string, Tally>, { key }) => tallies.delete(key)),
  },
  queries: {
    count: query(byKey, (tallies: Map<string, Tally>, { key }) => tallies.get(key)?.count ?? 0),
  },
};

export function inHundredths(counts: Map<string, number>): Map<string, Tally> {
  return new Map([...counts].map(([key, count]) => [key, { count: 100 * count }]));
}

/** Version 2 with another migration. */
export function secondWith(migrate: typeof inHundredths) {
  return defineMachine({ ...second, previous: v1, migrate });
}

export const v2 = secondWith(inHundredths);
/** Version 2 after the code of version 1 was deleted. */
export const v2Alone = defineMachine(second);
export const v3 = defineMachine({ ...second, version: 3, previous: v2 });

export const keys: readonly string[] = Array.from({ length: 8 }, (_, at) => `key ${at}`);

/** A cluster that runs version 1, in which every key has been counted once. */
export async function countedCluster(options: NodeClusterOptions = {}): Promise<NodeCluster> {
  const cluster = nodeCluster({ ...options, settings: { stateMachine: v1, ...options.settings } });
  await cluster.openAll();
  const service = cluster.node('a').service(v1);
  await cluster.drive(Promise.all(keys.map((key) => service.add({ key }))));
  return cluster;
}

/** Restarts nodes, by default all that run, one after the other with this machine. */
export async function deploy(
  cluster: NodeCluster,
  stateMachine: NodeOptions['stateMachine'] & object,
  { nodeIds, ...settings }: Partial<NodeOptions> & { readonly nodeIds?: readonly string[] } = {},
): Promise<void> {
  for (const nodeId of nodeIds ?? cluster.nodeIds.filter((id) => cluster.seat(id).node)) {
    await cluster.restart(nodeId, { stateMachine, ...settings });
    await cluster.run(120);
  }
}

/** The different counts that the keys have. */
export async function countsAt(
  cluster: NodeCluster,
  nodeId: string,
  machine: object = v2,
): Promise<number[]> {
  const service = cluster.node(nodeId).service(machine as typeof v2);
  const counts = await cluster.drive(Promise.all(keys.map((key) => service.count({ key }))));
  return [...new Set(counts)];
}

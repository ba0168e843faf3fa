// Two typed machines, and a cluster whose nodes get their machines by name.

import type { KommanderNode } from '../../src/node/shared/api/node.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import { defineMachine, type Machine } from '../../src/services/machine.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

type Counts = Map<string, number>;
type Counter = Machine<Counts, string, number, { count(state: Counts, key: string): number }>;

/** A new machine that adds `step` to the count of a key, and that can be split. */
export function counterOf(step: number): Counter {
  return defineMachine({
    initial: (): Counts => new Map(),
    apply: (state, key: string) => state.set(key, (state.get(key) ?? 0) + step).get(key) ?? 0,
    queries: { count: (state: Counts, key: string) => state.get(key) ?? 0 },
    split: (state, isMoved) => new Map([...state].filter(([key]) => isMoved(key))),
    merge(state, other) {
      for (const [key, count] of other) state.set(key, count);
    },
  });
}

export const ones: Counter = counterOf(1);
export const tens: Counter = counterOf(10);
export const keys: readonly string[] = Array.from({ length: 8 }, (_, at) => `key ${at}`);

/** The first members are open, and nothing else has happened. */
export async function namedCluster(
  settings: Partial<NodeOptions>,
  options: NodeClusterOptions = {},
): Promise<NodeCluster> {
  const cluster = nodeCluster({ ...options, machine: undefined, settings });
  await cluster.openAll();
  return cluster;
}

export function addToAll(node: KommanderNode, machine: Counter): Promise<number[]> {
  return Promise.all(keys.map((key) => node.route(key, machine).replicate(key, { retry: true })));
}

/** The different counts that the keys have. */
export async function countsOf(node: KommanderNode, machine: Counter): Promise<number[]> {
  const counts = await Promise.all(keys.map((key) => node.route(key, machine).query('count', key)));
  return [...new Set(counts)];
}

/** The machine of each partition, ascending by id. */
export function namesIn(node: KommanderNode): string {
  return node
    .partitionMap()
    .partitions.map(({ machine = '-' }) => machine)
    .join(' ');
}

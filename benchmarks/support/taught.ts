// The path that the README teaches, as a case of the cluster benchmark: a typed machine that keeps
// a map, and puts as JSON that are routed by key and take effect once. Checkpoints come as by
// default. It uses only what every release with typed machines has, for `--compare`.

import {
  defineMachine,
  type KommanderNode,
  type Machine,
  type PartitionId,
} from '../../src/index.ts';
import { sum } from './statistics.ts';

interface Put {
  readonly key: string;
  readonly value: string;
}

interface Pairs {
  readonly values: Map<string, string>;
  /** Part of the state, so that a node that was sent a snapshot has still counted every put. */
  putCount: number;
}

/** The size of a value, and so of the case. */
export const taughtBytes = 100;
const keyCount = 100_000;
/** Has no factor in common with a likely number of keys, so the puts visit all, far apart. */
const keyStride = 7_919;
const fillPutsMax = 1_000;
const fillTimeoutMs = 30_000;

const putCounts: number[] = [];

export const taughtMachine: Machine<Pairs, Put, number, unknown> = defineMachine({
  initial: (): Pairs => ({ values: new Map(), putCount: 0 }),
  apply(pairs, { key, value }: Put, { partitionId }) {
    pairs.values.set(key, value);
    pairs.putCount += 1;
    putCounts[partitionId] = pairs.putCount;
    return pairs.values.size;
  },
});

/** The puts that the machines of this process have applied. */
export function appliedPutCount(): number {
  return sum(Object.values(putCounts));
}

/** Gives every key a value. */
export async function fillTaught(node: KommanderNode): Promise<undefined> {
  for (const [partitionId, keys] of Map.groupBy(allKeys(), (key) => node.partitionOf(key))) {
    const partition = node.partition(partitionId, taughtMachine);
    for (let at = 0; at < keys.length; at += fillPutsMax) {
      const puts = keys
        .slice(at, at + fillPutsMax)
        .map((key) => ({ key, value: paddedValue(key) }));
      await partition.replicateAll(puts, { retry: true, timeoutMs: fillTimeoutMs });
    }
  }
}

/** Resolves when this node has applied all puts that were acknowledged. */
export async function catchUpTaught(node: KommanderNode): Promise<undefined> {
  const partitionIds = node.partitionIds().filter((partitionId) => partitionId > 0);
  await Promise.all(partitionIds.map((id) => node.read(id, { timeoutMs: fillTimeoutMs })));
}

/** Each call of the result overwrites another key of these partitions. */
export function taughtCall(
  node: KommanderNode,
  partitionIds: readonly PartitionId[],
): () => Promise<unknown> {
  const wanted = new Set(partitionIds);
  const keys = allKeys().filter((key) => wanted.has(node.partitionOf(key)));
  const value = paddedValue('');
  let at = 0;
  return () => {
    at = (at + keyStride) % keys.length;
    const key = keys[at] as string;
    return node.route(key, taughtMachine).replicate({ key, value }, { retry: true });
  };
}

function allKeys(): string[] {
  return Array.from({ length: keyCount }, (_, at) => `key${String(at).padStart(6, '0')}`);
}

function paddedValue(key: string): string {
  return key.padEnd(taughtBytes, 'v');
}

// A cluster whose partitions count how often each key was written, and can be split and merged. A
// write that is lost, applied twice or left in the wrong partition shows in the counts.

import assert from 'node:assert/strict';
import { must } from '../../src/base/assert.ts';
import { utf8Text } from '../../src/base/bytes.ts';
import type { KeyRange, SnapshotData, StateMachine } from '../../src/ports/state-machine.ts';
import {
  codeOf,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from './node-cluster.ts';

export interface Counters extends StateMachine {
  readonly counts: Map<string, number>;
}

export function counters(): Counters {
  const counts = new Map<string, number>();
  const all = { has: () => true };
  const give = (range: Pick<KeyRange, 'has'>): Uint8Array =>
    text(JSON.stringify([...counts].filter(([key]) => range.has(key))));
  const take = async (
    range: Pick<KeyRange, 'has'>,
    data: SnapshotData | undefined,
  ): Promise<void> => {
    const given =
      data === undefined ? [] : (JSON.parse(utf8Text(await data.bytes())) as [string, number][]);
    for (const key of counts.keys()) if (range.has(key)) counts.delete(key);
    for (const [key, count] of given) counts.set(key, count);
  };
  return {
    counts,
    apply: (entries) =>
      entries.map(({ data }) => {
        const key = utf8Text(data);
        counts.set(key, (counts.get(key) ?? 0) + 1);
        return counts.get(key);
      }),
    query: (key) => text(String(counts.get(utf8Text(key)) ?? 0)),
    snapshot: () => give(all),
    restore: (data) => take(all, data),
    snapshotRange: give,
    restoreRange: take,
  };
}

/** The same machine, which takes ranges in memory. */
export function withCopies(machine: Counters): Counters {
  return {
    ...machine,
    copyRange(range, source) {
      for (const [key, count] of (source as Counters).counts)
        if (range.has(key)) machine.counts.set(key, count);
    },
  };
}

export const keys: readonly string[] = Array.from({ length: 16 }, (_, at) => `key-${at}`);

export interface CounterCluster extends NodeCluster {
  machine(nodeId: string, partitionId: number): Counters;
  /** Adds one to every key, through this node. */
  countAll(nodeId: string): Promise<void>;
  /**
   * Writes all keys over and over, through these nodes. The result ends that, and gives the codes
   * of failed writes.
   */
  beginCounting(nodeIds: readonly string[]): () => Promise<string[]>;
  /**
   * Lets all changes end, then checks that each replica has exactly the acknowledged counts of its
   * own keys.
   */
  check(settlingMs?: number): Promise<void>;
}

/** Opens the first members. @param adapt changes the state machines */
export async function counterCluster(
  options: NodeClusterOptions = {},
  adapt: (machine: Counters, nodeId: string, partitionId: number) => Counters = (machine) =>
    machine,
): Promise<CounterCluster> {
  const machines = new Map<string, Counters>();
  const acknowledged = new Map<string, number>();
  const cluster = nodeCluster({
    ...options,
    machine(nodeId, partitionId) {
      const made = adapt(counters(), nodeId, partitionId);
      machines.set(`${nodeId} ${partitionId}`, made);
      return made;
    },
  });
  const machine = (nodeId: string, partitionId: number): Counters =>
    must(machines.get(`${nodeId} ${partitionId}`), 'the node has this partition');
  const count = async (nodeId: string, key: string): Promise<void> => {
    const { result } = await cluster.node(nodeId).route(key).replicate('count', text(key));
    acknowledged.set(key, (acknowledged.get(key) ?? 0) + 1);
    assert.equal(result, acknowledged.get(key), key);
  };
  await cluster.openAll();
  await cluster.leader(0);
  return {
    ...cluster,
    machine,
    async countAll(nodeId) {
      await cluster.drive(Promise.all(keys.map((key) => count(nodeId, key))));
    },
    beginCounting(nodeIds) {
      const failures: string[] = [];
      let isOver = false;
      const writers = keys.map(async (key, at) => {
        while (!isOver) {
          await count(nodeIds[at % nodeIds.length] ?? '', key).catch((error: unknown) =>
            failures.push(codeOf(error)),
          );
          await new Promise<void>((resolve) => cluster.time.setTimer(3 + (at % 5), resolve));
        }
      });
      return async () => {
        isOver = true;
        await cluster.drive(Promise.all(writers));
        return failures;
      };
    },
    async check(settlingMs = 1_000) {
      const nodes = [...cluster.seats.values()].flatMap(({ node }) => node ?? []);
      await cluster.until(
        () => nodes.every((node) => node.partitionMap().changes.length === 0),
        'all changes end',
      );
      await cluster.run(settlingMs);
      for (const node of nodes) {
        assert.deepEqual(node.partitionMap(), nodes[0]?.partitionMap());
        for (const { partitionId, hasReplica, stopped } of node.status({ fromPartition: 1 })
          .partitions) {
          const own = [...acknowledged].filter(
            ([key]) => hasReplica && node.partitionOf(key) === partitionId,
          );
          assert.equal(stopped, undefined);
          assert.deepEqual(
            machine(node.nodeId, partitionId).counts,
            new Map(own),
            `partition ${partitionId} on ${node.nodeId}`,
          );
        }
      }
    },
  };
}

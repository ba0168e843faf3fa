// Three key-value servers in this process, with real ports and stores, for the tests of repairs.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { statusOf } from '../server/support.ts';
import { realNodes } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

const nodeIds = ['a', 'b', 'c'] as const;
type NodeName = (typeof nodeIds)[number];

interface Cluster {
  readonly path: (nodeId: NodeName) => string;
  readonly url: (nodeId: NodeName) => string;
  open(nodeId: NodeName): Promise<unknown>;
  close(nodeId: NodeName): Promise<void>;
  /** Writes keys `prefix-0 …` and waits until all running nodes have applied them. */
  write(prefix: string, count: number): Promise<void>;
  makeLeader(nodeId: NodeName, partitionId: number): Promise<void>;
  /** All keys and values that a node has applied. */
  contents(nodeId: NodeName): Promise<ReadonlyMap<string, string>>;
}

export async function openCluster(
  t: TestContext,
  partitions = 2,
  wal: 'rocksdb' | 'segment' | 'sqlite' = 'rocksdb',
): Promise<Cluster> {
  const nodes = await realNodes(nodeIds, t);
  const path = (nodeId: NodeName): string => nodes.at(nodeId);
  const url = (nodeId: NodeName): string => nodes.url(nodeId);
  const running = () => nodes.openIds as NodeName[];
  const open = (id: string) => nodes.serve(id, { wal, data: nodes.at(id), partitions });

  async function positions(nodeId: NodeName): Promise<string> {
    const status = await statusOf(url(nodeId));
    return JSON.stringify(
      status?.partitions.map(({ lastApplied, lastIndex }) => [lastApplied, lastIndex]),
    );
  }

  async function settled(): Promise<void> {
    await until('all nodes have applied the same', async () => {
      const all = await Promise.all(running().map(positions));
      return new Set(all).size === 1;
    });
  }

  const cluster: Cluster = {
    path,
    url,
    open,
    close: (nodeId) => nodes.close(nodeId),
    async write(prefix, count) {
      for (let at = 0; at < count; at++) {
        const [node = 'a'] = running();
        const key = `${prefix}-${at}`;
        const request = { method: 'PUT', body: `v ${key}` };
        // On a busy machine a leader may change meanwhile.
        await until(`${key} is written`, async () => {
          const answer = await fetch(`${url(node)}/v1/kv/${key}`, request);
          const text = await answer.text();
          assert.ok(answer.ok || /"retryable":true/.test(text), text);
          return answer.ok;
        });
      }
      await settled();
    },
    async makeLeader(nodeId, partitionId) {
      await until(`${nodeId} leads partition ${partitionId}`, async () => {
        const status = await statusOf(url(nodeId));
        const partition = status?.partitions.find((each) => each.partition === partitionId);
        if (partition?.leader === nodeId) return true;
        const body = JSON.stringify({ to: nodeId });
        await fetch(`${url(nodeId)}/v1/partitions/${partitionId}/transfer`, {
          method: 'POST',
          body,
        });
        return false;
      });
      await settled();
    },
    async contents(nodeId) {
      await settled();
      const listed = await fetch(`${url(nodeId)}/v1/kv?limit=10000`);
      const { keys } = (await listed.json()) as { keys: { key: string }[] };
      const values = new Map<string, string>();
      for (const { key } of keys) {
        const value = await fetch(`${url(nodeId)}/v1/kv/${key}?consistency=local`);
        values.set(key, await value.text());
      }
      return values;
    },
  };
  await nodes.form(open);
  return cluster;
}

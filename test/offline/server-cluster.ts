// Three key-value servers in this process, with real ports and stores, for the tests of repairs.

import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { openServer, type Server } from '../../src/server/serve/serve.ts';
import { isReady, serveOptions, statusOf } from '../server/support.ts';
import { freePorts } from '../support/ports.ts';
import { until } from '../support/until.ts';

const nodeIds = ['a', 'b', 'c'] as const;
type NodeName = (typeof nodeIds)[number];

interface Cluster {
  readonly path: (nodeId: NodeName) => string;
  readonly url: (nodeId: NodeName) => string;
  open(nodeId: NodeName): Promise<void>;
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
  const directory = await mkdtemp(join(tmpdir(), 'kommander-repair-'));
  const ports = await freePorts(nodeIds.length);
  const members = Object.fromEntries(nodeIds.map((id, at) => [id, `127.0.0.1:${ports[at]}`]));
  const servers = new Map<NodeName, Server>();
  t.after(async () => {
    await Promise.all([...servers.values()].map((server) => server.close()));
    await rm(directory, { recursive: true, force: true });
  });
  const path = (nodeId: NodeName): string => join(directory, nodeId);
  const url = (nodeId: NodeName): string => `http://${servers.get(nodeId)?.http}`;
  const running = (): NodeName[] => [...servers.keys()];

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
    async open(nodeId) {
      const options = serveOptions(nodeId, members, {
        wal,
        data: path(nodeId),
        partitions,
      });
      servers.set(nodeId, await openServer(options, () => {}));
    },
    async close(nodeId) {
      await servers.get(nodeId)?.close();
      servers.delete(nodeId);
    },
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
  await Promise.all(nodeIds.map((nodeId) => cluster.open(nodeId)));
  for (const nodeId of nodeIds) await until('it is ready', () => isReady(url(nodeId)));
  return cluster;
}

// This library as a candidate of the cluster benchmark: which node makes which calls, and what is
// read from the nodes.

import { mkdirSync } from 'node:fs';
import { dirname } from 'node:path';
import { must } from '../../src/base/assert.ts';
import type { Candidate, Case, Reading, RunningCluster } from './candidate.ts';
import {
  agreedLeaders,
  type Cluster,
  type ClusterOptions,
  type NodeProcess,
  startCluster,
} from './cluster-processes.ts';

export type LibraryOptions = Pick<
  ClusterOptions,
  'wal' | 'transport' | 'placement' | 'entry' | 'hasSnapshots' | 'hasWorker' | 'roundTripMs'
>;

/** Leaders that are moved. Elections spread a larger number well enough. */
const placedMax = 256;

export function libraryCandidate(name: string, options: LibraryOptions): Candidate {
  return {
    name,
    canRun: () => true,
    async start({ operation, nodes, partitions, quietPartitions = 0 }, directory) {
      const cluster = await startCluster({
        ...options,
        nodeCount: nodes,
        isTaught: operation === 'taught',
        partitions: partitions + quietPartitions,
        placedCount: Math.min(partitions, placedMax),
        directory,
      });
      return running(cluster);
    },
  };
}

function running(cluster: Cluster): RunningCluster {
  const nodes = [...new Set([...cluster.leaders, ...cluster.nodes])];
  let callers: readonly NodeProcess[] = [];
  return {
    pids: nodes.map(({ pid }) => pid),
    endpoints: cluster.endpoints,
    async startLoad(asked) {
      callers = await startLoads(nodes, asked);
    },
    readings: () => Promise.all(nodes.map(readingOf)),
    async stopLoad() {
      await Promise.all(callers.map((node) => node.ask('stopLoad')));
    },
    async profile(prefix) {
      mkdirSync(dirname(prefix), { recursive: true });
      await Promise.all(nodes.map((node) => node.ask('startProfile')));
      const stop = (node: NodeProcess): Promise<undefined> => {
        const role = callers.includes(node) ? 'caller' : 'other';
        return node.ask('stopProfile', { file: `${prefix}-${role}-${node.nodeId}.cpuprofile` });
      };
      return async () => {
        await Promise.all(nodes.map(stop));
      };
    },
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

/** Shares the calls out among the nodes; returns those that have any. */
async function startLoads(
  nodes: readonly NodeProcess[],
  asked: Case,
): Promise<readonly NodeProcess[]> {
  const { operation, bytes, inFlight, duePerSecond } = asked;
  const mayForward = asked.caller !== 'leader';
  // Asked again, because leadership may have moved during an earlier load.
  const leaders = await agreedLeaders(nodes);
  const all = Array.from({ length: asked.partitions }, (_, at) => at + 1);
  const byCaller = Map.groupBy(all, (partitionId) => {
    const at = nodes.findIndex(({ nodeId }) => nodeId === leaders[partitionId - 1]);
    return must(nodes[mayForward ? (at + 1) % nodes.length : at], 'a leader is one of the nodes');
  });
  if (asked.caller === 'all') for (const node of nodes) byCaller.set(node, all);
  const shares = [...byCaller].slice(0, inFlight);
  const starts = shares.map(async ([node, partitionIds], at) => {
    await node.ask('startLoad', {
      operation,
      partitionIds,
      bytes,
      mayForward,
      inFlight: Math.ceil((inFlight - at) / shares.length),
      duePerSecond: duePerSecond && duePerSecond / shares.length,
    });
    return node;
  });
  return await Promise.all(starts);
}

async function readingOf(node: NodeProcess): Promise<Reading> {
  const [mark, latencies] = await Promise.all([node.ask('mark'), node.ask('latencies')]);
  return { ...mark, latencies, syncCount: mark.wal.syncCount };
}

// One row of the benchmark `growth`: starts three processes, fills them, lets them make a
// checkpoint, and restarts one.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { assert, must } from '../../src/base/assert.ts';
import { freeEndpoints, NodeProcess } from './cluster-processes.ts';
import type { GrowthKind, GrowthRequests, Pauses } from './growth-requests.ts';

type GrowthProcess = NodeProcess<GrowthRequests>;

const nodeIds = ['a', 'b', 'c'];
const keysPerRequest = 100_000;
/** For one request, a restart or a checkpoint. */
const stepMsMax = 600_000;

interface GrowthCase {
  readonly kind: GrowthKind;
  readonly keyCount: number;
  /** The compiled `growth-node.ts`. */
  readonly entry: string;
  /** For the stores; it is removed at the end. */
  readonly directory: string;
}

export interface GrowthFigures extends Pauses {
  /**
   * Of the process that has led the filling. Those per key leave out what it had while it was
   * empty.
   */
  readonly residentBytes: number;
  readonly residentBytesPerKey: number;
  readonly heapBytesPerKey: number;
  /** The longest, during the checkpoint. */
  readonly writeWaitMs: number;
  readonly electionCount: number;
  readonly fillMs: number;
  /** Until all nodes have stored their snapshot. */
  readonly checkpointMs: number;
  /** From the start of a follower's process to its first linearizable read. */
  readonly restartMs: number;
}

export async function measureGrowth(growthCase: GrowthCase): Promise<GrowthFigures> {
  const { kind, keyCount, entry, directory } = growthCase;
  const endpoints = await freeEndpoints(2 * nodeIds.length);
  const members = Object.fromEntries(nodeIds.map((nodeId, at) => [nodeId, endpoints[at] ?? '']));
  const started: GrowthProcess[] = [];
  async function start(nodeId: string): Promise<GrowthProcess> {
    const node = new NodeProcess<GrowthRequests>(nodeId, false, entry);
    node.answerMsMax = stepMsMax;
    started.push(node);
    const http = endpoints[nodeIds.length + nodeIds.indexOf(nodeId)] ?? '';
    await node.ask('open', { kind, nodeId, members, http, path: join(directory, nodeId) });
    return node;
  }
  try {
    return await measure(await Promise.all(nodeIds.map(start)), keyCount, start);
  } finally {
    await Promise.all(started.map((node) => node.kill()));
    rmSync(directory, { recursive: true, force: true });
  }
}

async function measure(
  nodes: readonly GrowthProcess[],
  keyCount: number,
  start: (nodeId: string) => Promise<GrowthProcess>,
): Promise<GrowthFigures> {
  const leader = await leaderOf(nodes);
  await leader.ask('leadAll');
  const empty = await leader.ask('memory');
  const { termSum } = await leader.ask('leadership');
  const fillMs = await timed(async () => {
    for (let from = 0; from < keyCount; from += keysPerRequest)
      await leader.ask('fill', { from, end: Math.min(keyCount, from + keysPerRequest) });
    for (const node of nodes) await checkKeys(node, keyCount);
  });
  await leader.ask('startWrites', keyCount);
  const checkpointMs = await timed(() => checkpoint(leader, nodes));
  // The comparison of the replicas may outlast the snapshots, and writes wait for it too.
  await pause(1_000);
  const writeWaitMs = await leader.ask('stopWrites');
  const pauses = await Promise.all(nodes.map((node) => node.ask('pauses')));
  const leaders = [leader, await leaderOf(nodes)];
  const follower = must(
    nodes.find((node) => !leaders.includes(node)),
    'one of three nodes is neither',
  );
  await follower.kill();
  const restartMs = await timed(async () => {
    const restarted = await start(follower.nodeId);
    await checkKeys(restarted, keyCount);
    pauses.push(await restarted.ask('pauses'));
  });
  const electionCount = (await leader.ask('leadership')).termSum - termSum;
  // This comes last, because a forced collection of a large heap causes an election.
  const { residentBytes, heapBytes } = await leader.ask('memory');
  return {
    residentBytes,
    residentBytesPerKey: (residentBytes - empty.residentBytes) / keyCount,
    heapBytesPerKey: (heapBytes - empty.heapBytes) / keyCount,
    pauseMs: Math.max(...pauses.map(({ pauseMs }) => pauseMs)),
    pauseCpuMs: Math.max(...pauses.map(({ pauseCpuMs }) => pauseCpuMs)),
    ...{ writeWaitMs, electionCount, fillMs, checkpointMs, restartMs },
  };
}

async function leaderOf(nodes: readonly GrowthProcess[]): Promise<GrowthProcess> {
  const [view] = await Promise.all(nodes.map((node) => node.ask('leadership')));
  return must(
    nodes.find(({ nodeId }) => nodeId === view?.leader),
    'the leader is one of the nodes',
  );
}

async function checkKeys(node: GrowthProcess, keyCount: number): Promise<void> {
  assert((await node.ask('keyCount')) === keyCount, 'every node has all keys');
}

async function checkpoint(leader: GrowthProcess, nodes: readonly GrowthProcess[]): Promise<void> {
  const endMs = performance.now() + stepMsMax;
  const index = await leader.ask('checkpoint');
  for (const node of nodes) {
    while (!(await node.ask('hasSnapshot', index))) {
      assert(performance.now() < endMs, 'every node stores its snapshot');
      await pause(50);
    }
  }
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const beganMs = performance.now();
  await work();
  return performance.now() - beganMs;
}

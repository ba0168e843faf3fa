// A cluster in virtual time with the default timeouts, whose links and disks take time. Computing
// takes none, so every duration is a sum of round trips, syncs and timers.

import { must } from '../../src/base/assert.ts';
import { seededRandom } from '../../src/base/random.ts';
import { sleep } from '../../src/base/sleep.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import type { NodeId, Transport } from '../../src/ports/transport.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

export interface Distances {
  readonly roundTripMs: number;
  /** Nodes with a longer round trip to all others. */
  readonly far?: Readonly<Record<NodeId, number>>;
  readonly syncMs?: number;
}

/** Opens the nodes, of which `a` leads every partition. */
export async function distantCluster(
  { roundTripMs, far = {}, syncMs = 1 }: Distances,
  options: NodeClusterOptions = {},
  settingsOf: (nodeId: NodeId, cluster: NodeCluster) => Partial<NodeOptions> = () => ({}),
): Promise<NodeCluster> {
  const network = memoryNetwork();
  function transport(): Transport {
    const inner = network.transport();
    let isClosed = false;
    return {
      ...inner,
      open(context) {
        const delay = (peer: NodeId, arrive: () => void): void => {
          const ms = Math.max(roundTripMs, far[peer] ?? 0, far[context.identity.nodeId] ?? 0);
          cluster.time.setTimer(ms / 2, () => isClosed || arrive());
        };
        return inner.open({
          ...context,
          receive: (peer, lane, frame) => delay(peer, () => context.receive(peer, lane, frame)),
          reachable: (peer, isReachable) => delay(peer, () => context.reachable(peer, isReachable)),
        });
      },
      close() {
        isClosed = true;
        return inner.close();
      },
    };
  }
  const cluster = nodeCluster({
    ...options,
    network: { ...network, transport },
    settings: { tickMs: 50, electionTicks: 20, ...options.settings },
  });
  const random = seededRandom(options.seed ?? 1);
  const open = async (nodeId: NodeId) => {
    // Real nodes do not tick together.
    await sleep(cluster.time, 50 * random.unit());
    cluster.seat(nodeId).disk.latencyMs = syncMs;
    await cluster.begin(nodeId, settingsOf(nodeId, cluster));
  };
  await cluster.drive(Promise.all(cluster.nodeIds.map(open)));
  const a = cluster.node('a');
  await cluster.drive(a.waitForReady({ timeoutMs: 60_000 }));
  // Services get their partitions later.
  await cluster.run(options.settings?.machines === undefined ? 1_000 : 5_000);
  const ids = a.status().partitions.map(({ partitionId }) => partitionId);
  await cluster.drive(Promise.all(ids.map((id) => a.transferLeadership(id, 'a'))));
  await cluster.run(2_000);
  return cluster;
}

/** How long a call takes. */
export async function durationOf({ time }: NodeCluster, call: () => Promise<unknown>) {
  const startMs = time.monotonicMs();
  await call();
  return time.monotonicMs() - startMs;
}

/** Calls at random moments, whether or not earlier calls were answered. Gives their durations. */
export async function openLoop(
  cluster: NodeCluster,
  { perSecond, count }: { readonly perSecond: number; readonly count: number },
  call: () => Promise<unknown>,
): Promise<number[]> {
  const random = seededRandom(count);
  const calls: Promise<number>[] = [];
  while (calls.length < count) {
    calls.push(durationOf(cluster, call));
    await cluster.run((-Math.log(1 - random.unit()) * 1_000) / perSecond);
  }
  return cluster.drive(Promise.all(calls));
}

export function percentile(values: readonly number[], share: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  return must(sorted[Math.floor(share * (sorted.length - 1))], 'there are values');
}

// Opens the cluster that a workload describes, and notes the effects of its calls.

import { seededRandom } from '../../../src/base/random.ts';
import type { StartOptions } from '../../../src/index.ts';
import { type Id, nodeIds, TimedCluster } from '../../support/timed-cluster.ts';
import type { Library } from './libraries.ts';
import { type Call, rawMachineOf, serviceOf } from './machines.ts';
import type { Workload } from './workloads.ts';

export interface Stage {
  readonly workload: Workload;
  readonly cluster: TimedCluster;
  readonly library: Library;
  readonly hosts: Record<Id, Host>;
  /** What to call at the first effect of a call, by its serial number. */
  readonly awaitedEffects: Map<number, () => void>;
}

interface Host {
  readonly library: Library;
  readonly services: Record<'main' | 'other', ReturnType<typeof serviceOf>> | undefined;
  readonly options: Partial<StartOptions>;
  readonly disk: { syncMs: number; stalledUntilMs: number };
  /** The serial numbers of the calls that this node has applied. */
  readonly applied: number[];
}

export async function openStage(
  workload: Workload,
  library: Library,
  earlier: Library,
): Promise<Stage> {
  const { seed = 1, machine = 'service', partitions = 1, sources } = workload;
  const { roundTripMs = 1, syncMs = 1, diskBytesPerMs = 500_000 } = workload;
  const cluster = new TimedCluster();
  const awaitedEffects: Stage['awaitedEffects'] = new Map();

  function hostOf(id: Id): Host {
    const own = workload.earlier?.includes(id) ? earlier : library;
    const loop = cluster.loops[id];
    const host = { library: own, disk: { syncMs, stalledUntilMs: 0 }, applied: [] as number[] };
    const onEffect = (serial: number): void => {
      host.applied.push(serial);
      awaitedEffects.get(serial)?.();
    };
    if (machine !== 'service') {
      const stateMachine = () => rawMachineOf(workload, loop, onEffect);
      return { ...host, services: undefined, options: { partitions, stateMachine } };
    }
    const services = {
      main: serviceOf(own, 'main', loop, onEffect),
      other: serviceOf(own, 'other', loop, onEffect),
    };
    const machines = { ...services, recipes: own.recipeMachine };
    const http = { listen: '127.0.0.1:0', insecure: true };
    const hasClient = sources.some(({ at }) => at === 'client');
    return { ...host, services, options: { machines, ...(hasClient && { http }) } };
  }

  const hosts = { a: hostOf('a'), b: hostOf('b'), c: hostOf('c') };
  const network = library.memoryNetwork();
  const noise = seededRandom(seed);
  await cluster.open((id) => ({
    ...hosts[id],
    transport: network.transport(),
    roundTripMs,
    syncMsOf(bytes) {
      const { disk } = hosts[id];
      const stalledMs = Math.max(0, disk.stalledUntilMs - cluster.loops[id].monotonicMs());
      return stalledMs + disk.syncMs * (0.9 + 0.2 * noise.unit()) + bytes / diskBytesPerMs;
    },
  }));
  const stage = { workload, cluster, library, hosts, awaitedEffects };
  while (mainPartitionIds(stage).length < partitions) {
    for (const id of mainPartitionIds(stage))
      await cluster.drive(
        cluster.on('a', (node) => node.splitPartition(id, { timeoutMs: 60_000 })),
      );
    await cluster.leadAllOnA();
  }
  if (sources.some(({ action }) => action === 'event'))
    for (const id of nodeIds) consume(stage, id);
  return stage;
}

export function mainPartitionIds({ workload, cluster, hosts }: Stage): number[] {
  if (hosts.a.services === undefined)
    return Array.from({ length: workload.partitions ?? 1 }, (_, at) => at + 1);
  const { partitions } = cluster.node('a').partitionMap();
  return partitions.flatMap(({ machine, partitionId }) => (machine === 'main' ? partitionId : []));
}

function consume({ cluster, hosts, awaitedEffects }: Stage, id: Id): void {
  const { services } = hosts[id];
  const handle = ({ event }: { event: { data: Call } }) =>
    awaitedEffects.get(event.data.serial)?.();
  cluster.loops[id].defer(() => {
    if (services) void cluster.node(id).consume(services.main, handle, { consumer: 'all' });
  });
}

// Three nodes with default options in virtual time, whose capacity is known: one write takes
// `costMs` in the state machine or on the disk, and all other work takes no time. Node a leads.

import type { TestContext } from 'node:test';
import { type Client, createClient } from '../../src/client/with-recipes.ts';
import {
  command,
  defineMachine,
  type KommanderNode,
  openNode,
  query,
  type StartOptions,
} from '../../src/index.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import type { VirtualClock } from '../../src/testing/virtual-clock.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import type { BusyLoop } from './busy-loops.ts';
import { type Id, nodeIds, TimedCluster } from './timed-cluster.ts';
import { replaceGlobalTime } from './virtual-fetch.ts';

const diskWriteBytes = 4_000;

export interface Load {
  /**
   * `async` is a raw machine that waits. `disk` (raw) and `map` (a recipe) cost time on the disk.
   */
  readonly kind: 'command' | 'raw' | 'async' | 'disk' | 'map';
  readonly at: Id | 'all' | 'client';
  readonly costMs: number;
  /** What each call of the machine `async` takes besides. */
  readonly callMs?: number;
  /** This node applies or stores at half the speed. */
  readonly slow?: Id;
  /** Commands cost their time on the disk. */
  readonly isOnDisk?: boolean;
  /** Raw writes go to so many partitions in turn. */
  readonly partitions?: number;
  readonly roundTripMs?: number;
  readonly clients?: number;
  readonly timeoutMs?: number;
  /** The callers on a node abort each write after this time. */
  readonly abortMs?: number;
  readonly priorities?: Record<Id, number>;
  readonly options?: Partial<StartOptions>;
}

/** A place with callers. */
interface Site {
  readonly loop: BusyLoop;
  readonly client?: Client;
  readonly write: (serial: number, options?: object) => Promise<unknown>;
  readonly read: () => Promise<unknown>;
  readonly lock: () => Promise<{ readonly signal: AbortSignal }>;
}

export interface LoadedCluster {
  readonly load: Load;
  readonly time: VirtualClock;
  readonly loops: Record<Id, BusyLoop>;
  readonly sites: readonly Site[];
  readonly hotId: number;
  /** The serial numbers of the writes that node c has applied. */
  readonly applied: number[];
  /** The messages in which followers have forwarded writes. */
  readonly forwarded: { count: number };
  /** What every sync takes, and what it takes besides on a node. */
  readonly disk: { syncMs: number } & Record<Id, number>;
  on<Result>(id: Id, work: (node: KommanderNode) => Promise<Result>): Promise<Result>;
  readonly drive: <Result>(promise: Promise<Result>) => Promise<Result>;
}

export async function loadedCluster(t: TestContext, load: Load): Promise<LoadedCluster> {
  const { kind, callMs = 0, roundTripMs = 1, isOnDisk = kind === 'disk' || kind === 'map' } = load;
  const { partitions = 1 } = load;
  const cluster = new TimedCluster();
  const { time, loops, on, drive } = cluster;
  const disk = { syncMs: 1, a: 0, b: 0, c: 0 };

  const applied: number[] = [];
  function costOf(serials: readonly number[]): number {
    if (cluster.running === loops.c) for (const serial of serials) applied.push(serial);
    return (
      serials.length * load.costMs * (load.slow && cluster.running === loops[load.slow] ? 2 : 1)
    );
  }
  type Input = { readonly key: string; readonly serial: number };
  const validate = (value: unknown) => ({ value: value as Input });
  const types = undefined as { input: Input; output: Input } | undefined;
  const input = { '~standard': { version: 1, vendor: 'test', validate, types } } as const;
  const how = { input, public: true, key: ({ key }: Input) => key } as const;
  const hot = defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: {
      put: command(how, (map: Map<string, number>, { key, serial }: Input) => {
        const ms = costOf([serial]);
        if (!isOnDisk) cluster.running.spend(ms);
        map.set(key, serial);
      }),
    },
    queries: { get: query(how, (map: Map<string, number>, { key }: Input) => map.get(key)) },
  });
  const stateMachine = (): StateMachine => ({
    apply(entries) {
      const ms = costOf(entries.map(({ data }) => Number(Buffer.from(data).toString())));
      if (kind === 'raw') cluster.running.spend(ms);
      return kind === 'async' ? cluster.running.wait(callMs + ms) : undefined;
    },
    query: () => new Uint8Array(1),
  });

  const network = memoryNetwork();
  const forwarded = { count: 0 };
  await cluster.open((nodeId) => {
    const transport = network.transport();
    const byteMs = isOnDisk ? (load.costMs / diskWriteBytes) * (nodeId === load.slow ? 2 : 1) : 0;
    return {
      library: { openNode, memoryWal },
      transport: {
        ...transport,
        send(peer, lane, frame, onSent) {
          forwarded.count += frame.items.filter((item) => item.kind === 'propose').length;
          return transport.send(peer, lane, frame, onSent);
        },
      },
      roundTripMs,
      syncMsOf: (bytes) => disk.syncMs + disk[nodeId] + bytes * byteMs,
      options: {
        partitions,
        ...(kind !== 'command' && { stateMachine }),
        ...(load.at === 'client' && { http: { listen: '127.0.0.1:0', insecure: true } }),
        ...(load.priorities && { electionPriority: load.priorities[nodeId] }),
        ...load.options,
        machines: {
          recipes: recipeMachine,
          ...(kind === 'command' && { hot }),
          ...load.options?.machines,
        },
      },
    };
  });
  t.after(() => cluster.close());

  const limits = load.timeoutMs === undefined ? {} : { timeoutMs: load.timeoutMs };
  const padding = isOnDisk && { padding: ' '.repeat(diskWriteBytes) };
  const inputOf = (serial: number): Input => ({ key: `k${serial % 1_000}`, serial, ...padding });
  function nodeSite(id: Id): Site {
    const [node, loop] = [cluster.node(id), loops[id]];
    const recipes = openRecipes(node, { clock: loop });
    const service = kind === 'command' ? node.service(hot) : undefined;
    function ownLimits(): object {
      if (load.abortMs === undefined) return limits;
      const controller = new AbortController();
      loop.setTimer(load.abortMs, () => controller.abort());
      return { ...limits, signal: controller.signal };
    }
    return {
      loop,
      write(serial, options = ownLimits()) {
        if (service !== undefined) return service.put(inputOf(serial), options);
        const data = `${serial}`.padEnd(isOnDisk ? diskWriteBytes : 0);
        return kind === 'map'
          ? recipes.map('map').set('key', data)
          : node.replicate(1 + (serial % partitions), 'put', data, options);
      },
      read: () => service?.get(inputOf(0)) ?? node.query(1, new Uint8Array(1)),
      lock: () => recipes.lock('held').acquire(),
    };
  }
  function clientSite(): Site {
    const client = createClient(cluster.clientOptions());
    const service = client.service<typeof hot>('hot');
    return {
      loop: loops.client,
      client,
      write: (serial) => service.put(inputOf(serial), limits),
      read: () => service.get(inputOf(0)),
      lock: () => client.lock('held').acquire(),
    };
  }
  if (load.at === 'client') t.after(replaceGlobalTime(() => cluster.running));
  const sites =
    load.at === 'client'
      ? Array.from({ length: load.clients ?? 1 }, clientSite)
      : (load.at === 'all' ? nodeIds : [load.at]).map(nodeSite);
  for (const { loop, write, read } of sites) await drive(loop.run(() => write(0).then(read)));
  await time.run(1_000);
  applied.length = 0;
  const hotId = kind === 'command' ? cluster.node('a').partitionOf('k0', hot) : 1;
  return { load, time, loops, sites, hotId, applied, forwarded, disk, on, drive };
}

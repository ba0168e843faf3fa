// Three nodes in virtual time behind the real HTTP routes, with the key-value store and a service.

import { setTimeout as reallySleep } from 'node:timers/promises';
import * as v from 'valibot';
import { sessionMsMin } from '../../../src/http/idempotency.ts';
import { openBehindPort } from '../../../src/http/port.ts';
import {
  command,
  defineMachine,
  type KommanderNode,
  type NodeOptions,
  openNode,
  query,
} from '../../../src/index.ts';
import { recipeMachine } from '../../../src/recipes/index.ts';
import { openServerApi } from '../../../src/server/api.ts';
import { watchedMachines } from '../../../src/server/keys/watch/machines.ts';
import { Watches } from '../../../src/server/keys/watch/watches.ts';
import { virtualClock } from '../../../src/testing/virtual-clock.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { type BusyLoop, busyLoop, driveUntil } from '../../support/busy-loops.ts';
import { replaceGlobalTime } from '../../support/virtual-fetch.ts';

export const sessionMs = sessionMsMin;

type Counts = Map<string, number>;
const byId = { input: v.string(), public: true, key: (id: string) => id } as const;

/** Counts how often each write has taken effect. */
export const tally = defineMachine({
  initial: (): Counts => new Map(),
  keyed: true,
  commands: {
    add: command(byId, (counts: Counts, id: string) => {
      counts.set(id, (counts.get(id) ?? 0) + 1);
      return id;
    }),
  },
  queries: { count: query(byId, (counts: Counts, id: string) => counts.get(id) ?? 0) },
});

export interface Host {
  readonly loop: BusyLoop;
  readonly node: KommanderNode;
}

export type Cluster = Awaited<ReturnType<typeof openCluster>>;

/** It replaces the global timers until it is disposed of. */
export async function openCluster(seed: number) {
  const [time, network] = [virtualClock(), memoryNetwork()];
  const newLoop = (): BusyLoop =>
    busyLoop(time, (loop) => {
      running = loop;
    });
  let running = newLoop();
  const drive = <Result>(promise: Promise<Result>) => driveUntil(promise, () => time.run(20));
  const members = { a: '127.0.0.1:1', b: '127.0.0.1:2', c: '127.0.0.1:3' };
  /** The nodes whose replicas stop at the next snapshot that they receive. */
  const shortOfMemory = new Set<string>();
  let isClosed = false;
  const openings: Promise<Host>[] = [];
  for (const [nodeId, listen] of Object.entries(members)) {
    const [loop, transport] = [newLoop(), network.transport()];
    const listening = Promise.withResolvers<void>();
    const options: NodeOptions = {
      nodeId,
      members,
      listen,
      clock: loop,
      seed: 3 * seed + openings.length,
      partitions: 1,
      sessionMs,
      trailingEntries: 0,
      logger() {},
      wal: { ...memoryWal(), durable: true },
      transport: {
        ...transport,
        open: (context) => transport.open(context).finally(listening.resolve),
        send(peer, lane, frame, onSent) {
          const copy = { ...frame, items: [...frame.items] };
          loop.after(1, () => isClosed || transport.send(peer, lane, copy, onSent));
          return true;
        },
      },
      memoryGauge: {
        read: (needs) => ({
          heapBytes: shortOfMemory.has(nodeId) && needs?.phase === 'restoring' ? 0.99e9 : 1e8,
          heapLimitBytes: 1e9,
          residentBytes: 2e8,
          residentLimitBytes: 8e9,
        }),
      },
    };
    const opening = loop.run(() => openHost(loop, nodeId, options));
    openings.push(opening);
    // Loading modules takes no virtual time.
    await driveUntil(Promise.race([opening, listening.promise]), () =>
      time.settle().then(() => reallySleep(1)),
    );
  }
  const hosts = await drive(Promise.all(openings));
  const onAll = (work: (node: KommanderNode) => Promise<unknown>) =>
    drive(Promise.all(hosts.map(({ loop, node }) => loop.run(() => work(node)))));
  await onAll((node) => node.waitForReady({ timeoutMs: 60_000 }));
  const restoreTime = replaceGlobalTime(() => running);
  return {
    time,
    network,
    hosts,
    shortOfMemory,
    newLoop,
    drive,
    async [Symbol.asyncDispose]() {
      isClosed = true;
      await onAll((node) => node.close()).finally(restoreTime);
    },
  };
}

async function openHost(loop: BusyLoop, nodeId: string, options: NodeOptions): Promise<Host> {
  const { machines, stateMachine, listeners } = watchedMachines(65_536);
  const { node } = await openBehindPort({
    api: await openServerApi({ insecure: true, clock: loop }),
    start: { nodeId, waitReason: undefined, isRefused: false },
    options: { ...options, stateMachine, listeners, machines: { tally, recipes: recipeMachine } },
    open: openNode,
    dependenciesFor: (opened) => ({ machines, watches: new Watches(opened, loop, 1) }),
  });
  return { loop, node };
}

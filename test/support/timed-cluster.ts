// Three nodes in virtual time, each with an event loop of its own. Links and syncs take the given
// times, and all other work takes none unless it spends some. Node a leads all partitions.

import { setTimeout as reallySleep } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import type { KommanderNode, openNode, StartOptions } from '../../src/index.ts';
import type { Transport } from '../../src/ports/transport.ts';
import { type VirtualClock, virtualClock } from '../../src/testing/virtual-clock.ts';
import type { memoryWal } from '../../src/wal/memory.ts';
import { type BusyLoop, busyLoop, driveUntil } from './busy-loops.ts';
import { virtualFetch } from './virtual-fetch.ts';

export const nodeIds = ['a', 'b', 'c'] as const;
export type Id = (typeof nodeIds)[number];

const members = { a: '127.0.0.1:1', b: '127.0.0.1:2', c: '127.0.0.1:3' };

export interface TimedHost {
  /** These may be of an earlier release. */
  readonly library: { readonly openNode: typeof openNode; readonly memoryWal: typeof memoryWal };
  readonly transport: Transport;
  readonly roundTripMs: number;
  /** What a sync takes, by the bytes of its entries. */
  readonly syncMsOf: (bytes: number) => number;
  readonly options: Partial<StartOptions>;
}

export class TimedCluster {
  readonly time: VirtualClock = virtualClock();
  readonly loops: Record<Id | 'client', BusyLoop> = {
    a: this.#newLoop(),
    b: this.#newLoop(),
    c: this.#newLoop(),
    client: this.#newLoop(),
  };
  /** The loop whose callback runs. */
  running: BusyLoop = this.loops.a;
  readonly #nodes = new Map<Id, KommanderNode>();
  readonly #closedIds = new Set<Id>();

  async open(hostOf: (id: Id) => TimedHost): Promise<void> {
    const openings: Promise<unknown>[] = [];
    for (const id of nodeIds) {
      const listening = Promise.withResolvers<void>();
      const opening = this.loops[id].run(() => this.#openNode(id, hostOf(id), listening.resolve));
      openings.push(opening.then((node) => this.#nodes.set(id, node)));
      // Loading modules and listening take no virtual time.
      await driveUntil(Promise.race([opening, listening.promise]), () =>
        this.time.settle().then(() => reallySleep(1)),
      );
    }
    await this.drive(Promise.all(openings));
    await this.leadAllOnA();
  }

  async leadAllOnA(): Promise<void> {
    await this.time.run(5_000);
    for (const { partitionId } of this.node('a').status().partitions)
      await this.drive(this.on('a', (node) => node.transferLeadership(partitionId, 'a')));
  }

  node(id: Id): KommanderNode {
    return must(this.#nodes.get(id), 'the node is open');
  }

  /** The options of a client that reaches the nodes. It also needs `replaceGlobalTime`. */
  clientOptions(): { readonly urls: string[]; readonly fetch: typeof fetch } {
    const hosts = nodeIds.map((id) => ({ loop: this.loops[id], node: this.node(id) }));
    const urls = Object.values(members).map((each) => `http://${each}`);
    return { urls, fetch: virtualFetch(this.loops.client, hosts) };
  }

  readonly on = <Result>(id: Id, work: (node: KommanderNode) => Promise<Result>): Promise<Result> =>
    this.loops[id].run(() => work(this.node(id)));

  readonly drive = <Result>(promise: Promise<Result>): Promise<Result> =>
    driveUntil(promise, () => this.time.run(20));

  /** Closes a node without a word to its peers. */
  kill(id: Id): Promise<void> {
    this.#closedIds.add(id);
    return this.on(id, (node) => node.close());
  }

  async close(): Promise<void> {
    await this.drive(Promise.all(nodeIds.map((id) => this.kill(id))));
  }

  #newLoop(): BusyLoop {
    return busyLoop(this.time, (loop) => {
      this.running = loop;
    });
  }

  #openNode(nodeId: Id, host: TimedHost, onListening: () => void): Promise<KommanderNode> {
    const { library, transport, roundTripMs, syncMsOf, options } = host;
    const clock = this.loops[nodeId];
    const wal = library.memoryWal();
    return library.openNode({
      nodeId,
      members,
      listen: members[nodeId],
      clock,
      seed: nodeIds.indexOf(nodeId),
      logger() {},
      transport: {
        ...transport,
        open: (context) => transport.open(context).finally(onListening),
        send: (peer, lane, frame, onSent) => {
          const copy = { ...frame, items: [...frame.items] };
          clock.after(roundTripMs / 2, () => {
            if (!this.#closedIds.has(nodeId)) transport.send(peer, lane, copy, onSent);
          });
          return true;
        },
      },
      wal: {
        ...wal,
        durable: true,
        write: async (batch) => {
          const entries = batch.writes.flatMap((each) => each.entries);
          const bytes = entries.reduce((sum, { start, end }) => sum + end - start, 0);
          if (batch.sync && this.#nodes.size === nodeIds.length) await clock.wait(syncMsOf(bytes));
          return await wal.write(batch);
        },
      },
      ...options,
    });
  }
}

// Key-value nodes with watches in virtual time, without HTTP, and readers of their events.

import assert from 'node:assert/strict';
import { must } from '../../src/base/assert.ts';
import { utf8Text } from '../../src/base/bytes.ts';
import type { SweepContext } from '../../src/server/keys/leases/expired-keys.ts';
import { commandEntryType, encodeCommand } from '../../src/server/keys/store/command.ts';
import type { KeyValueResult } from '../../src/server/keys/store/machine.ts';
import { watchedMachines } from '../../src/server/keys/watch/machines.ts';
import { Watches, type WatchRequest } from '../../src/server/keys/watch/watches.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster, text } from './node-cluster.ts';

export const watchesMax = 20;

export interface SeenEvent {
  readonly name: string;
  readonly id: string | undefined;
  readonly key?: string;
  readonly index?: number;
  readonly value?: string;
  readonly expired?: true;
  readonly code?: string;
}

export interface Reader {
  readonly events: SeenEvent[];
  /** Reads one piece of the stream. */
  step(): Promise<void>;
  /** Reads from now on. */
  flow(): Reader;
  /** @returns the last id */
  leave(): string | undefined;
}

export interface WatchCluster extends NodeCluster {
  /** The writes that took effect. */
  readonly written: SeenEvent[];
  /** Opens these nodes, one letter each, after a crash if they run. */
  start(nodeIds: string): Promise<void>;
  /** Without a value, deletes. No time passes. */
  write(key: string, value?: string, ifIndex?: number): Promise<void>;
  writeAll(keys: readonly string[], value?: string): Promise<void>;
  watch(nodeId: string, request?: Partial<WatchRequest>): Promise<Reader>;
}

export async function watchCluster(
  options: NodeClusterOptions = {},
  historyBytes = 33_554_432,
  onStart?: (parts: Pick<SweepContext, 'node' | 'machines' | 'clock'>) => void,
): Promise<WatchCluster> {
  const base = nodeCluster(options);
  const watches = new Map<string, Watches>();
  const cluster: WatchCluster = {
    ...base,
    written: [],
    async start(nodeIds) {
      const starts = nodeIds.split('').map(async (nodeId) => {
        const seat = base.seat(nodeId);
        if (seat.node !== undefined) await base.crash(nodeId);
        const { machines, stateMachine, listeners } = watchedMachines(historyBytes);
        const node = await base.begin(nodeId, { stateMachine, listeners });
        const clock = must(seat.clock, 'the node runs');
        watches.set(nodeId, new Watches(node, clock, watchesMax));
        onStart?.({ node, machines, clock });
      });
      await base.drive(Promise.all(starts));
      await base.run(500);
    },
    async write(key, value, ifIndex) {
      const operation = value === undefined ? 'delete' : 'put';
      const data = encodeCommand({ operation, key, value: text(value ?? ''), ifIndex });
      const commit = await base
        .node('a')
        .route(key)
        .replicate(commandEntryType, data, { retry: true });
      const result = commit.result as KeyValueResult;
      if (result.outcome !== 'applied') return;
      const { index } = result;
      cluster.written.push({ name: operation, id: undefined, key, index, ...(value && { value }) });
    },
    async writeAll(keys, value) {
      await base.drive(Promise.all(keys.map((key) => cluster.write(key, value))));
      await base.run(30);
    },
    async watch(nodeId, request) {
      const leaving = new AbortController();
      const usual = { prefix: '', from: undefined, isListing: false, authorize() {} };
      const all = { ...usual, ...request, signal: leaving.signal };
      const stream = await base.drive(must(watches.get(nodeId), 'the node runs').open(all));
      const events: SeenEvent[] = [];
      const take = (piece: Uint8Array): void => {
        if (!leaving.signal.aborted) events.push(...eventsIn(utf8Text(piece)));
      };
      const reader: Reader = {
        events,
        step: async () => take((await base.drive(stream.next())).value as Uint8Array),
        flow() {
          void (async () => {
            for await (const piece of stream) take(piece);
          })();
          return reader;
        },
        leave() {
          leaving.abort();
          return events.findLast(({ id }) => id !== undefined)?.id;
        },
      };
      return reader;
    },
  };
  await cluster.start(base.nodeIds.join(''));
  return cluster;
}

/** The complete events of a string. */
export function eventsIn(stream: string): SeenEvent[] {
  return stream
    .split('\n\n')
    .slice(0, -1)
    .map((block) => {
      const [, name, json = '', id] =
        /^event: (\w+)\ndata: (.*)(?:\nid: ([\w-]+))?$/.exec(block) ?? [];
      assert.ok(name, block);
      return { name, id, ...(JSON.parse(json) as object) };
    });
}

/** The changes by key, each key's in their order, and the failures. */
export function changesIn(events: readonly SeenEvent[]): string[] {
  return events
    .filter(({ key, code }) => (key ?? code) !== undefined)
    .sort(({ key: one = '' }, { key: other = '' }) => Number(one > other) - Number(one < other))
    .map(({ name, key, index, value, code }) => code ?? `${name} ${key} ${index} ${value}`);
}

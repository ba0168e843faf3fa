// A service of counters whose events show at once what a subscriber has missed or had twice.

import { command, defineMachine, type JournalBounds, query, unchecked } from '../../src/index.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

export const keys: string[] = Array.from({ length: 8 }, (_, number) => `key ${number}`);

export function countersOf(journal: JournalBounds = {}) {
  const key = (name: string): string => name;
  return defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    journal,
    events: { added: unchecked<number>(), dated: unchecked<Date>() },
    commands: {
      add: command({ key }, (state, name, { emit }) => {
        state.set(name, (state.get(name) ?? 0) + 1);
        emit('added', state.get(name) as number);
      }),
      flood: command({ key }, (_state, _name, { emit }) => {
        for (let count = 1; count <= 3_000; count++) emit('added', count);
      }),
      deny: command({ key }, (_state, _name, { emit, refuse }) => {
        emit('added', -1);
        return refuse('DENIED', { since: new Date(5) });
      }),
      crash: command({ key }, (): void => {
        throw new Error('crashed');
      }),
      later: command(
        { key: (_then: 'add' | 'deny') => 'key 0' },
        (_state, then, { setTimer, key: name }) => setTimer(then, { afterMs: 2_000 }, then, name),
      ),
    },
    queries: {
      all: query({ combine: (parts: Map<string, number>[]) => parts.length }, (state) => state),
      one: query({ key }, (state, name) => state.get(name)),
    },
  });
}

export type Counters = ReturnType<typeof countersOf>;

/** Its functions work when they are detached. */
interface CountersCluster extends NodeCluster {
  readonly drive: NodeCluster['drive'];
  /** Adds to every key. */
  readonly addAll: (times?: number) => Promise<void>;
}

export async function opened(
  machine: Counters,
  { settings, ...options }: NodeClusterOptions = {},
): Promise<CountersCluster> {
  const cluster = nodeCluster({ ...options, settings: { stateMachine: machine, ...settings } });
  await cluster.openAll();
  for (let id = 1; id <= (options.partitions ?? 1); id++) await cluster.leader(id);
  return Object.assign(cluster, {
    async addAll(times = 1) {
      const { add } = cluster.node('a').service(machine);
      for (let round = 0; round < times; round++)
        await cluster.drive(Promise.all(keys.map((key) => add(key))));
    },
  });
}

export interface Followed<Item> {
  readonly items: Item[];
  error?: { readonly code: string; readonly details: object; readonly message: string };
}

/** Takes items for as long as they come. */
export function follow<Item>(
  source: AsyncIterable<Item>,
  handle?: (item: Item) => unknown,
): Followed<Item> {
  const followed: Followed<Item> = { items: [] };
  (async () => {
    for await (const item of source) {
      followed.items.push(item);
      await handle?.(item);
    }
  })().catch((error: unknown) => {
    followed.error = error as never;
  });
  return followed;
}

/** The data of each key's events. */
export function tally(
  items: readonly { readonly event?: { key: string; data: unknown } | undefined }[],
): Record<string, unknown[]> {
  const byKey: Record<string, unknown[]> = {};
  for (const { event } of items)
    if (event !== undefined) byKey[event.key] = [...(byKey[event.key] ?? []), event.data];
  return byKey;
}

/** The tally of `from … through` for every key. */
export function counted(from: number, through: number): Record<string, number[]> {
  const counts = Array.from({ length: through - from + 1 }, (_, at) => from + at);
  return Object.fromEntries(keys.map((key) => [key, counts]));
}

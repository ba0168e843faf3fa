// A message broker. Each topic is a named log, and a service has the offsets of the consumers.

import { defineMachine, type KommanderNode } from 'kommander';

/** A topic keeps its messages for a week, but no more than the newest gigabyte. */
const keep = { bytes: 1e9, ms: 7 * 86_400_000 };

/** For each consumer of a topic, the index at which it continues. */
export const offsets = defineMachine({
  initial: () => new Map<string, number>(),
  commands: {
    advance(indexes, { consumer, index }: { consumer: string; index: number }) {
      indexes.set(consumer, Math.max(index, indexes.get(consumer) ?? 0));
    },
  },
  queries: { next: (indexes, consumer: string) => indexes.get(consumer) },
});

/** The first use of a topic creates it, even if several nodes ask at once. */
async function partitionOfTopic(node: KommanderNode, name: string): Promise<number> {
  return node.partitionNamed(name) ?? (await node.createPartition({ name, keep })).partitionId;
}

/** Resolves when a majority has the message on disk. A change of leader does not duplicate it. */
export async function publish(node: KommanderNode, topic: string, text: string): Promise<void> {
  await node.replicate(await partitionOfTopic(node, topic), 'message', text, { retry: true });
}

interface Subscription {
  readonly topic: string;
  /** One process at a time consumes under this name. */
  readonly name: string;
  readonly signal: AbortSignal;
}

/** Handles the messages in order until the signal aborts it. After a crash, one may come again. */
export async function consume(
  node: KommanderNode,
  { topic, name, signal }: Subscription,
  handle: (text: string) => Promise<void> | void,
): Promise<void> {
  const partitionId = await partitionOfTopic(node, topic);
  // A topic that is removed and created again gets a new id, and so its consumers begin anew.
  const consumer = `${partitionId}/${name}`;
  const service = node.service(offsets);
  const from = (await service.next(consumer)) ?? 'first';
  for await (const { index, data } of node.entries(partitionId, { from, signal })) {
    await handle(new TextDecoder().decode(data));
    await service.advance({ consumer, index: index + 1 });
  }
}

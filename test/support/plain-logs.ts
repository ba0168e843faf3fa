// Writes and reads partitions without a state machine in a `nodeCluster`. Each message is its own
// number, padded to a size, so that a test sees at once which are kept.

import { must } from '../../src/base/assert.ts';
import { utf8Text } from '../../src/base/bytes.ts';
import type { FeedEntry, FeedOptions, PartitionStatus, RetentionLimits } from '../../src/index.ts';
import {
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
} from './node-cluster.ts';

/** The time after which a replica has dropped what has passed a limit. */
export const reviewsMs = 4 * electionMs;
/** The same after a start, or on a new member. */
export const graceMs = 10 * electionMs + reviewsMs;

export interface PlainLog {
  readonly cluster: NodeCluster;
  readonly id: number;
  /** The number of the next message. */
  count: number;
}

/** A running cluster without machines, with one named log that "a" leads. */
export async function namedLog(
  keep?: RetentionLimits,
  options: NodeClusterOptions = {},
): Promise<PlainLog & AsyncDisposable> {
  const cluster = nodeCluster({ machine: undefined, ...options });
  await cluster.openAll();
  const creating = cluster.node('a').createPartition({ name: 'orders', keep });
  const { partitionId: id } = await cluster.drive(creating);
  await cluster.run(electionMs);
  await cluster.makeLeader('a', id);
  return { cluster, id, count: 0, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

/** Writes messages in batches of ten. @returns the index of the last */
export async function publish(
  log: PlainLog,
  count: number,
  { bytes = 100, retry = true, nodeId = 'a' } = {},
): Promise<number> {
  let index = 0;
  for (const end = log.count + count; log.count < end;) {
    const messages = Array.from({ length: Math.min(10, end - log.count) }, () => ({
      type: 'message',
      data: String(log.count++).padEnd(bytes),
    }));
    const writing = log.cluster.node(nodeId).replicate(log.id, messages, { retry });
    ({ index } = await log.cluster.drive(writing));
  }
  return index;
}

export function numberOf({ data }: Pick<FeedEntry, 'data'>): number {
  return Number(utf8Text(data));
}

/** The messages of a feed, up to the last one that was published. */
export function numbersFrom(
  { cluster, id, count }: PlainLog,
  nodeId: string,
  from: NonNullable<FeedOptions['from']> = 'first',
): Promise<number[]> {
  const read = async (): Promise<number[]> => {
    const numbers: number[] = [];
    for await (const entry of cluster.node(nodeId).entries(id, { from }))
      if (numbers.push(numberOf(entry)) && numbers.at(-1) === count - 1) break;
    return numbers;
  };
  return cluster.drive(read());
}

/** The numbers `from … end - 1`. */
export function span(from: number, end: number): number[] {
  return Array.from({ length: end - from }, (_, at) => from + at);
}

export function statusOn({ cluster, id }: PlainLog, nodeId: string): PartitionStatus {
  const [status] = cluster.node(nodeId).status({ fromPartition: id, limit: 1 }).partitions;
  return must(status, 'the partition is there');
}

export function removeReplicas({ cluster, id }: PlainLog, ...nodeIds: string[]): Promise<unknown> {
  const members = Object.fromEntries(nodeIds.map((nodeId) => [nodeId, 'none' as const]));
  return cluster.drive(cluster.node('a').setMembers(members, { partitions: [id] }));
}

/** Lets `fresh` join, and removes `old`. */
export async function replaceNode(
  cluster: NodeCluster,
  old: string,
  fresh: string,
  onReady: () => void = () => {},
): Promise<void> {
  const node = await cluster.open(fresh, { join: [cluster.seat(old).endpoint] });
  await cluster.drive(node.waitForReady({ timeoutMs: 30_000 }));
  onReady();
  await cluster.drive(node.setMembers({ [old]: 'removed' }));
  await cluster.crash(old);
}

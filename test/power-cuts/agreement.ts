// The check after a power cut: every key is read through every node, linearizably and from its own
// state, and judged by what the writers know; and all nodes list the same keys with the same
// indexes.

import { statusOf } from '../server/support.ts';
import { until } from '../support/until.ts';
import { type Found, judge, type KeyHistory, settle } from './history.ts';
import { HttpConnection } from './http-connection.ts';
import { read, requestMsMax } from './writers.ts';

const readersPerNode = 8;
const listedMax = 10_000;

/**
 * @param urls the HTTP API of each node; nobody writes any more
 * @param isSettled every process has ended since the last write was sent
 * @returns what is wrong, one sentence each
 * @throws Error the nodes do not come to the same position of their logs
 */
export async function disagreements(
  urls: readonly string[],
  histories: readonly KeyHistory[],
  isSettled: boolean,
): Promise<readonly string[]> {
  await until('all nodes have applied the same', () => areLevel(urls));
  const seen = await Promise.all(urls.map((url) => readAll(url, histories)));
  const [first] = seen;
  const problems = new Set<string>();
  for (const [at, history] of histories.entries()) {
    for (const [node, { found }] of seen.entries()) {
      for (const [reading, one] of Object.entries(found[at] ?? {})) {
        const problem = judge(history, one);
        if (problem !== undefined) problems.add(problem);
        const other = first?.found[at]?.linearizable;
        if (one.text === other?.text && one.index === other?.index) continue;
        problems.add(`${history.key}: ${urls[node]} (${reading}) and ${urls[0]} differ`);
      }
    }
    const settled = first?.found[at]?.linearizable;
    if (isSettled && settled !== undefined) settle(history, settled);
  }
  for (const [node, { listing }] of seen.entries()) {
    if (listing !== first?.listing) problems.add(`${urls[node]} and ${urls[0]} list other keys`);
  }
  return [...problems];
}

/** Every replica has applied all of its log, and the logs end at one place. */
async function areLevel(urls: readonly string[]): Promise<boolean> {
  const positions = new Set<string>();
  for (const url of urls) {
    const status = await statusOf(url);
    if (status === undefined) return false;
    const { partitions } = status;
    if (partitions.some((each) => each.lastApplied !== each.lastIndex)) return false;
    positions.add(JSON.stringify(partitions.map(({ term, lastIndex }) => [term, lastIndex])));
  }
  return positions.size === 1;
}

interface Seen {
  /** By position of the key. */
  readonly found: readonly { readonly linearizable: Found; readonly local: Found }[];
  readonly listing: string;
}

async function readAll(url: string, histories: readonly KeyHistory[]): Promise<Seen> {
  const port = Number(new URL(url).port);
  const found: { linearizable: Found; local: Found }[] = [];
  let next = 0;
  const run = async (): Promise<void> => {
    const connection = new HttpConnection(port, requestMsMax);
    for (let at = next++; at < histories.length; at = next++) {
      const key = histories[at]?.key ?? '';
      const linearizable = await readSoon(connection, key, 'linearizable');
      found[at] = { linearizable, local: await readSoon(connection, key, 'local') };
    }
    connection.close();
  };
  await Promise.all(Array.from({ length: readersPerNode }, run));
  const response = await fetch(`${url}/v1/kv?limit=${listedMax}`);
  return { found, listing: await response.text() };
}

/** A read that an election interrupts gets its answer a little later. */
async function readSoon(
  connection: HttpConnection,
  key: string,
  consistency: 'linearizable' | 'local',
): Promise<Found> {
  let found: Found | undefined;
  await until(`${key} can be read (${consistency})`, async () => {
    found = await read(connection, key, consistency);
    return found !== undefined;
  });
  if (found === undefined) throw new Error('what can be read was read');
  return found;
}

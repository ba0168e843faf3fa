// One process of `mixed-ranges.test.ts`: a node of the release in the given directory, with one
// service in memory and one in SQLite. It answers each order of its parent with a result.

import { createHash } from 'node:crypto';
import { join } from 'node:path';
import process from 'node:process';
import { pathToFileURL } from 'node:url';
import type * as library from '../../../src/index.ts';
import type * as databases from '../../../src/sqlite/index.ts';

export type Orders = typeof orders;
export type Name = keyof typeof machines;

const [release = '', nodeId = '', data = '', memberList = ''] = process.argv.slice(2);
const load = (file: string): Promise<unknown> =>
  import(pathToFileURL(join(release, 'src', file)).href);
const { command, defineMachine, openNode, query } = (await load('index.ts')) as typeof library;
const { sqlite } = (await load('sqlite/index.ts')) as typeof databases;

const patient = { timeoutMs: 300_000 };
const callsMax = 1_000;
const keyOf = (at: number): string => `key-${at}`;
const byKey = { key: keyOf };
const joined = { combine: (parts: string[][]) => parts.flat() };

/** Due in a year. Many timers have the same time. */
function setTimer({ setTimer: set }: library.CommandContext, at: number): void {
  set('again', { afterMs: 31_536_000_000 + (at % 100) }, 'add', at);
}

const machines = {
  memory: defineMachine({
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: {
      add: command(byKey, (counts: Map<string, number>, at: number, context) => {
        setTimer(context, at);
        return counts.set(keyOf(at), (counts.get(keyOf(at)) ?? 0) + 1).get(keyOf(at));
      }),
    },
    queries: { rows: query(joined, (counts: Map<string, number>) => Array.from(counts, String)) },
  }),
  database: defineMachine({
    initial: sqlite({
      schema: 'CREATE TABLE adds (key TEXT); CREATE INDEX by_key ON adds (key)',
      keys: { adds: 'key' },
    }),
    commands: {
      add: command(byKey, (db: databases.Database, at: number, context) => {
        setTimer(context, at);
        db.run('INSERT INTO adds VALUES (?)', keyOf(at));
        return db.all('SELECT 1 FROM adds WHERE key = ?', keyOf(at)).length;
      }),
    },
    queries: {
      rows: query(joined, (db: databases.Database) =>
        db.all('SELECT rowid, key FROM adds ORDER BY rowid').map((row) => JSON.stringify(row)),
      ),
    },
  }),
};

const members = JSON.parse(memberList) as Record<string, string>;
const node = await openNode({ nodeId, members, data, machines, sessionMs: 3_600_000 });
const serviceOf = (name: Name) => node.service(machines[name] as typeof machines.memory);
const idsOf = (name: Name): number[] =>
  node.partitionMap().partitions.flatMap((each) => (each.machine === name ? each.partitionId : []));

const orders = {
  /** Adds to each key under an idempotency key of its own. @returns the distinct counts */
  async add(name: Name, keys: readonly number[]): Promise<unknown[]> {
    const counts = new Set<unknown>();
    const add = async (at: number) =>
      counts.add(await serviceOf(name).add(at, { ...patient, idempotencyKey: `add-${at}` }));
    for (let from = 0; from < keys.length; from += callsMax)
      await Promise.all(keys.slice(from, from + callsMax).map(add));
    return [...counts];
  },
  /** Splits the only partition, or merges the two. */
  async change(name: Name): Promise<void> {
    const [first = 0, second] = idsOf(name);
    if (second === undefined) await node.splitPartition(first, patient);
    else await node.mergePartitions(first, second, patient);
  },
  dieAfterMove(delayMs: number): void {
    node.on('keysMoved', () => setTimeout(() => process.kill(process.pid, 'SIGKILL'), delayMs));
  },
  /** @returns whether `to` leads. It is refused the leadership until its connections are back */
  async handOver(name: Name, to: string): Promise<boolean> {
    const led = idsOf(name).filter((id) => to !== nodeId && node.isLeader(id));
    await Promise.allSettled(led.map((id) => node.transferLeadership(id, to)));
    return idsOf(name).every((id) => node.leaderOf(id) === to);
  },
  /** The number of this node's rows, and a hash of them in their order, with the rowids. */
  async rows(name: Name): Promise<[number, string]> {
    const rows = await serviceOf(name).rows(undefined, patient);
    return [rows.length, createHash('sha256').update(rows.join()).digest('hex')];
  },
  /** For each partition, the nodes that have the same digest. */
  async verify(name: Name): Promise<string[]> {
    const verified = await Promise.all(idsOf(name).map((id) => node.verify(id, patient)));
    return verified.flatMap(({ partitions }) =>
      partitions.map(({ groups }) => groups.map((group) => group.toSorted().join('')).join()),
    );
  },
};

async function answer([order, ...given]: [keyof Orders, ...never[]]): Promise<void> {
  const run: (...all: never[]) => unknown = orders[order];
  process.send?.({ result: await run(...given) });
}

process.on('message', (message: [keyof Orders]) => void answer(message));
process.on('disconnect', () => process.exit());
process.send?.({});

// The queue beside BullMQ on Redis, and the lock beside etcd's. All sides run at once and get the
// load in turns; each case reports its median. It fails unless the library is ahead from 64 calls
// in flight. It needs `redis-server` and `etcd`, and downloads BullMQ.
//
//   npm run bench -- recipes [--sides bullmq,etcd,library,client] [--loads queue,lock] [--in-flight 1,64,512]
//     [--milliseconds 700] [--warm-up 1500] [--repeat 3]

import { spawnSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import { freeEndpoints, NodeProcess } from './support/cluster-processes.ts';
import { etcdLeader, startEtcd, startRedis, startServers } from './support/http-clusters.ts';
import { describeMachine } from './support/machine-load.ts';
import { installedPeers } from './support/peer-packages.ts';
import type { Load, Measured, RecipeRequests } from './support/recipes-process.ts';
import { median, rounded, sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const peerPackages = ['bullmq@6.9.0', 'ioredis@5.11.1'];

const descriptions = {
  bullmq: `${peerPackages.join(' with ')} in one process; ONE redis-server with appendfsync always, no replica. Finished jobs are removed.`,
  etcd: 'etcd3 in one process, which calls the leader of three members. One lease serves all locks, as in Go.',
  library: 'three durable nodes with their defaults. The callers are in a follower.',
  client: 'kommander/client in one process; three durable servers with their defaults.',
} as const;
type SideName = keyof typeof descriptions;

const { values } = parseArgs({
  options: {
    sides: { type: 'string', default: Object.keys(descriptions).join() },
    loads: { type: 'string', default: 'queue,lock' },
    'in-flight': { type: 'string', default: '1,64,512' },
    milliseconds: { type: 'string', default: '700' },
    'warm-up': { type: 'string', default: '1500' },
    repeat: { type: 'string', default: '3' },
  },
});
const names = choicesOf('sides', values.sides, Object.keys(descriptions) as SideName[]);
const loads = choicesOf('loads', values.loads, ['queue', 'lock']).flatMap((name): Load[] =>
  name === 'queue' ? ['push', 'work'] : ['lock'],
);
const inFlights = values['in-flight']
  .split(',')
  .map((each) => numberOf('in-flight', each, { min: 1, max: 4_096 }));
const roundMs = numberOf('milliseconds', values.milliseconds, { min: 100, max: 30_000 });
const warmUpMs = numberOf('warm-up', values['warm-up'], { min: 100, max: 30_000 });
const repeat = numberOf('repeat', values.repeat, { min: 1, max: 100 });
for (const [name, program] of [
  ['bullmq', 'redis-server'],
  ['etcd', 'etcd'],
] as const)
  if (names.includes(name) && spawnSync(program, ['--version']).error)
    throw new Error(`${program} is not installed: install it, or leave ${name} out of --sides`);

type Driver = NodeProcess<RecipeRequests>;

interface Side {
  readonly name: SideName;
  /** The process with the callers. */
  readonly driver: Driver;
  /** Of all processes of this side. */
  readonly cpuMs: () => Promise<number>;
}

interface Case {
  readonly side: Side;
  readonly load: Load;
  readonly inFlight: number;
  readonly rounds: (Measured & { readonly cpuMs: number })[];
}

const peerOf = (load: Load): SideName => (load === 'lock' ? 'etcd' : 'bullmq');
const isOurs = ({ name }: Side): boolean => name === 'library' || name === 'client';

await withStoreRoot('recipes', async (directory) => {
  await using stack = new AsyncDisposableStack();
  console.log(describeMachine(directory));
  const sides: Side[] = [];
  for (const name of names) {
    console.log(`${name}: ${descriptions[name]}`);
    sides.push(await openSide(stack, name, resolve(directory, name)));
  }
  console.log(`push: each caller adds one job of about 40 bytes, and waits for the answer. Ours lets concurrent pushes share an entry, as Redis lets them share a sync.
work: one worker with that concurrency finishes those jobs with an empty handler.
lock: each caller acquires and releases a lock of its own, which is two writes on every side.
CPU is that of all processes of a side.\n`);
  const casesAt = (inFlight: number, order = sides): Case[] =>
    order.flatMap((side) =>
      loads
        .filter((load) => isOurs(side) || side.name === peerOf(load))
        .map((load) => ({ side, load, inFlight, rounds: [] })),
    );
  for (const each of casesAt(Math.max(...inFlights))) await measure(each, warmUpMs);
  const cases = inFlights.flatMap((inFlight) => casesAt(inFlight));
  for (let round = 0; round < repeat; round++)
    // Forward and backward, so that a drift of the machine favours nobody.
    for (const inFlight of inFlights)
      for (const side of round % 2 === 0 ? sides : sides.toReversed())
        for (const each of cases)
          if (each.side === side && each.inFlight === inFlight) await measure(each, roundMs);
  printRow(['load', 'in flight', 'side', 'per second', 'spread', 'p99 ms', 'CPU µs', 'to peer']);
  for (const load of loads) for (const each of cases) if (each.load === load) report(each, cases);
});

async function openSide(stack: AsyncDisposableStack, name: SideName, data: string): Promise<Side> {
  const entry = join(import.meta.dirname, 'support/recipes-process.ts');
  const start = (id: string): Driver =>
    stack.adopt(new NodeProcess<RecipeRequests>(id, false, entry), (each) => each.kill());
  mkdirSync(data);
  if (name === 'library') {
    const nodes = ['a', 'b', 'c'].map(start);
    const endpoints = await freeEndpoints(nodes.length);
    const members = Object.fromEntries(nodes.map(({ nodeId }, at) => [nodeId, `${endpoints[at]}`]));
    const open = (node: Driver): Promise<void> =>
      node.ask('node', { nodeId: node.nodeId, members, data: join(data, node.nodeId) });
    await Promise.all(nodes.map(open));
    const roles = await Promise.all(nodes.map((node) => node.ask('isLeader')));
    const cpuMs = async () => sum(await Promise.all(nodes.map((node) => node.ask('cpuMs'))));
    return { name, driver: must(nodes[roles.indexOf(false)], 'a node follows'), cpuMs };
  }
  const library = join(import.meta.dirname, '../dist');
  const starts = {
    bullmq: () => startRedis(data),
    etcd: () => startEtcd(data),
    client: () => startServers(data, { library, flags: [], nodeFlags: [] }),
  };
  const servers = stack.use(await starts[name]());
  const driver = start(name);
  if (name === 'client') await driver.ask('client', servers.urls);
  else if (name === 'etcd') await driver.ask('etcd', await etcdLeader(servers));
  else {
    const port = Number(new URL(`${servers.urls[0]}`).port);
    await driver.ask('bullmq', { port, packages: installedPeers(peerPackages) });
  }
  return { name, driver, cpuMs: async () => servers.cpuMs() + (await driver.ask('cpuMs')) };
}

async function measure({ side, load, inFlight, rounds }: Case, ms: number): Promise<void> {
  const beforeMs = await side.cpuMs();
  const measured = await side.driver.ask('round', { load, inFlight, ms });
  rounds.push({ ...measured, cpuMs: (await side.cpuMs()) - beforeMs });
}

function ratesOf({ rounds }: Case): number[] {
  return rounds.map(({ count, ms }) => (1_000 * count) / ms);
}

function report(own: Case, cases: readonly Case[]): void {
  const { side, load, inFlight, rounds } = own;
  const rates = ratesOf(own);
  const peer = cases.find(
    (each) => each.load === load && each.inFlight === inFlight && each.side.name === peerOf(load),
  );
  const ratio = peer && isOurs(side) ? median(rates) / median(ratesOf(peer)) : undefined;
  const isMissed = side.name === 'library' && inFlight >= 64 && (ratio ?? 2) <= 1;
  if (isMissed) process.exitCode = 1;
  printRow([
    load,
    inFlight,
    side.name,
    Math.round(median(rates)),
    `${Math.round((100 * (Math.max(...rates) - Math.min(...rates))) / median(rates))} %`,
    load === 'work' ? '' : rounded(median(rounds.map(({ p99Ms = 0 }) => p99Ms))),
    rounded(median(rounds.map(({ cpuMs, count }) => (1_000 * cpuMs) / count))),
    ratio === undefined ? '' : `${rounded(ratio)} ×${isMissed ? ' BEHIND' : ''}`,
  ]);
}

function printRow(cells: readonly (string | number)[]): void {
  console.log(cells.map((cell) => String(cell).padStart(11)).join(''));
}

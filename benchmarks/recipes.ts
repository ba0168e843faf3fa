// The queue beside BullMQ on Redis, and the lock beside etcd's. It fails unless the library is
// ahead from 64 calls in flight. It needs `redis-server` and `etcd`, and downloads BullMQ.
// benchmarks/README.md explains the options and the method.
//
//   npm run bench -- recipes [--table] [--sides bullmq,etcd,library,client] [--loads queue,lock]
//     [--in-flight 1,8,64,512] [--runs 1] [--warm-up-calls 30000] [--warm-up 500]
//     [--milliseconds 700] [--repeat 3]

import { spawnSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';
import { choicesOf } from './support/arguments.ts';
import { describeMachine } from './support/machine-load.ts';
import { installedPeers } from './support/peer-packages.ts';
import { openRecipeSide } from './support/recipe-sides.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';
import { inFlightsOf, type Side, scheduleOf, scheduleOptions } from './support/turns.ts';
import { markdownTables, measureRuns } from './support/turns-report.ts';

const peerPackages = ['bullmq@6.9.0', 'ioredis@5.11.1'];

const descriptions = {
  bullmq: `${peerPackages.join(' with ')} in one process; ONE redis-server with appendfsync always, no replica. Finished jobs are removed.`,
  etcd: 'etcd3 in one process, which calls the leader of three members. One lease serves all locks, as in Go.',
  library: 'three durable nodes with their defaults. The callers are in a follower.',
  client: 'kommander/client in one process; three durable servers with their defaults.',
} as const;
type SideName = keyof typeof descriptions;

const titles = { bullmq: 'BullMQ', etcd: 'etcd', library: 'library', client: 'client' };
const recipes = {
  queue: { loads: ['push', 'work'], peer: 'bullmq' },
  lock: { loads: ['lock'], peer: 'etcd' },
} as const;

const { values } = parseArgs({
  options: {
    ...scheduleOptions,
    sides: { type: 'string', default: Object.keys(descriptions).join() },
    loads: { type: 'string', default: 'queue,lock' },
  },
});
const names = choicesOf('sides', values.sides, Object.keys(descriptions) as SideName[]);
const chosen = choicesOf('loads', values.loads, ['queue', 'lock']).map((name) => recipes[name]);
const inFlights = inFlightsOf(values);
const schedule = scheduleOf(values, { roundMs: 700, roundCount: 3 });
for (const [name, program] of [
  ['bullmq', 'redis-server'],
  ['etcd', 'etcd'],
] as const)
  if (names.includes(name) && spawnSync(program, ['--version']).error)
    throw new Error(`${program} is not installed: install it, or leave ${name} out of --sides`);

await withStoreRoot('recipes', async (directory) => {
  console.log(describeMachine(directory));
  for (const name of names) console.log(`${name}: ${descriptions[name]}`);
  console.log(`push: each caller adds one job of about 40 bytes, and waits for the answer. Ours lets concurrent pushes share an entry, as Redis lets them share a sync.
work: one worker with that concurrency finishes those jobs with an empty handler.
lock: each caller acquires and releases a lock of its own, which is two writes on every side.`);
  const rows = await measureRuns({
    schedule,
    async *casesOfRun(stack, run) {
      const all: Side[] = [];
      for (const name of names)
        all.push(await openSide(stack, name, resolve(directory, `${name}-${run}`)));
      yield* inFlights.flatMap((inFlight) =>
        chosen.map(({ loads, peer }) => {
          const sides = all.filter(({ name }) => [peer, 'library', 'client'].includes(name));
          return { inFlight, loads, sides };
        }),
      );
    },
    othersOf: ({ load }) => Object.values(recipes).map(({ peer }) => ({ side: peer, load })),
  });
  if (values.table) console.log(markdownTables(rows, titles));
  for (const { side, load, inFlight, ratios } of rows) {
    const isBehind = ratios.some(({ rates }) => median(rates) <= 1);
    if (side !== 'library' || inFlight < 64 || !isBehind) continue;
    console.log(`The library is BEHIND its peer: ${load}, ${inFlight} in flight.`);
    process.exitCode = 1;
  }
});

function openSide(stack: AsyncDisposableStack, side: SideName, data: string): Promise<Side> {
  const dist = join(import.meta.dirname, '../dist');
  const library = side === 'bullmq' ? installedPeers(peerPackages) : dist;
  return openRecipeSide(stack, side, { side, library, data });
}

// What do live queries and subscriptions cost a write? One node in memory writes one key, one
// command after the other, and measures the CPU time of each with and without readers in turn.
//
//   npm run bench -- live [milliseconds for each measurement, default 500]
//   npm run bench -- live journal [MiB, default 160]: the longest turn beside a large journal

import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { command, defineMachine, openNode, query } from '../src/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { numberOf } from './support/arguments.ts';
import { measureLongJournal } from './support/long-journal.ts';

if (process.argv[2] === 'journal') {
  await measureLongJournal(numberOf('MiB', process.argv[3] ?? '160', { min: 4, max: 4_096 }));
  process.exit();
}

const measureMs = numberOf('ms', process.argv[2] ?? '500', { min: 100, max: 60_000 });
const roundCount = 5;
const byKey = { key: (key: string) => key };
let runCount = 0;

const counters = defineMachine({
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    add: command(byKey, (state, key, { emit }) => {
      emit('added', state.set(key, (state.get(key) ?? 0) + 1).get(key));
    }),
  },
  queries: {
    count: query(byKey, (state, key) => {
      runCount += 1;
      return state.get(key) ?? 0;
    }),
  },
});

await using node = await openNode({
  nodeId: 'a',
  listen: 'a:1',
  members: { a: 'a:1' },
  wal: memoryWal(),
  transport: memoryNetwork().transport(),
  machines: { counters },
});
const { add, count } = node.service(counters);

async function measure(): Promise<{ readonly cpuUs: number; readonly runs: number }> {
  globalThis.gc?.();
  const [before, runsBefore, endMs] = [process.cpuUsage(), runCount, performance.now() + measureMs];
  let writeCount = 0;
  for (; performance.now() < endMs; writeCount++) await add('written');
  const { user, system } = process.cpuUsage(before);
  return { cpuUs: (user + system) / writeCount, runs: (runCount - runsBefore) / writeCount };
}

type Open = (at: number, signal: AbortSignal) => AsyncIterable<unknown>;
const subscribe = (key: string | undefined, signal: AbortSignal) =>
  node.subscribe(counters, { key, from: 'now', signal });
const cases: [string, number, Open][] = [
  ['live queries on other keys', 10_000, (at, signal) => count.live(`key ${at}`, { signal })],
  ['live queries on its key', 1_000, (_at, signal) => count.live('written', { signal })],
  ['subscriptions of other keys', 1_000, (at, signal) => subscribe(`key ${at}`, signal)],
  ['subscriptions of all keys', 1_000, (_at, signal) => subscribe(undefined, signal)],
];

// The first thousands of writes cost several times as much.
for (let written = 0; written < 10_000; written++) await add('written');
for (const [name, readerCount, open] of cases) {
  const rounds: { ratio: number; cpuUs: number; runs: number }[] = [];
  for (let round = 0; round < roundCount; round++) {
    const alone = await measure();
    const stops = Array.from({ length: readerCount }, () => new AbortController());
    const readers = Promise.allSettled(
      stops.map(async ({ signal }, at) => {
        for await (const _ of open(at, signal));
      }),
    );
    do await sleep(100);
    while (performance.eventLoopUtilization(await idleTime()).utilization > 0.5);
    const beside = await measure();
    rounds.push({ ...beside, ratio: beside.cpuUs / alone.cpuUs });
    for (const stop of stops) stop.abort();
    await readers;
  }
  const { ratio = 0, cpuUs = 0, runs = 0 } = rounds.sort((a, b) => a.ratio - b.ratio)[2] ?? {};
  console.log(
    `${readerCount} ${name}: ${cpuUs.toFixed(0)} µs for a write, ${ratio.toFixed(2)} times as much as alone; ${runs.toFixed(2)} queries`,
  );
}

/** The readers have begun when the event loop has nothing left to do. */
async function idleTime(): Promise<ReturnType<typeof performance.eventLoopUtilization>> {
  const before = performance.eventLoopUtilization();
  await sleep(50);
  return before;
}

// What do pending timers cost? One node in memory sets many timers for the next day, and measures
// the CPU time of a command and of an idle second before and after. Then as many timers become due
// at once, while a caller goes on writing.
//
//   npm run bench -- timers [count, default 1000000]

import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { command, defineMachine, openNode } from '../src/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { numberOf } from './support/arguments.ts';

const count = numberOf('count', process.argv[2] ?? '1000000', { min: 1_000, max: 5_000_000 });
const portion = 1_000;

const alarms = defineMachine({
  initial: () => ({ rung: 0 }),
  commands: {
    set: command({}, (_state, { from, atMs }: { from: number; atMs: number }, { setTimer }) => {
      for (let id = from; id < from + portion; id++) setTimer(`${id}`, { atMs }, 'ring');
    }),
    renew(state, _input: undefined, { setTimer }) {
      setTimer('own', { afterMs: 3_600_000 }, 'ring');
      return state.rung;
    },
    ring: (state) => void state.rung++,
  },
});

await using node = await openNode({
  nodeId: 'a',
  listen: 'a:1',
  members: { a: 'a:1' },
  wal: memoryWal(),
  transport: memoryNetwork().transport(),
  machines: { alarms },
  // Snapshots and digests of a large state are measured by `typed` and `checkpoints`.
  checkpointBytes: 0,
  checkpointEntries: 0,
  compareReplicas: false,
});
const service = node.service(alarms);

async function cpuMsOf(work: () => Promise<unknown>): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

async function setAll(atMs: number): Promise<void> {
  for (let from = 0; from < count; from += portion) await service.set({ from, atMs });
}

function heapBytes(): number {
  globalThis.gc?.();
  return process.memoryUsage().heapUsed;
}

async function report(what: string): Promise<void> {
  const renewAll = async (): Promise<void> => {
    for (let round = 0; round < 100; round++)
      await Promise.all(Array.from({ length: 500 }, () => service.renew()));
  };
  await renewAll();
  const commandUs = (await cpuMsOf(renewAll)) / 50;
  const idleMs = (await cpuMsOf(() => sleep(2_000))) / 2;
  console.log(
    `${what}: ${commandUs.toFixed(1)} µs per command, ${idleMs.toFixed(1)} ms per idle second`,
  );
}

await report('one timer');
const heapBefore = heapBytes();
const settingMs = await cpuMsOf(() => setAll(Date.now() + 86_400_000));
console.log(`${Math.round((heapBytes() - heapBefore) / count)} bytes of heap per timer`);
await report(`${count} timers`);

const dueMs = Date.now() + 10 * settingMs;
await setAll(dueMs);
await sleep(dueMs - Date.now());
let [rung, writeCount, gapMax] = [0, 0, 0];
const firingMs = await cpuMsOf(async () => {
  for (; rung < count; writeCount++) {
    const seen = await service.renew();
    [gapMax, rung] = [Math.max(gapMax, seen - rung), seen];
  }
});
console.log(
  `firing: ${((1_000 * firingMs) / count).toFixed(1)} µs per timer; ${writeCount} commands ran meanwhile, with at most ${gapMax} timers between two`,
);

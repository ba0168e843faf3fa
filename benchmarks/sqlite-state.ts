// What does a state in SQLite cost? One durable node fills a database with rows of 1 KB, updates
// random rows during checkpoints and a backup, and is killed. Another process starts from its
// files. Then the same small command runs on a state in memory and on one in SQLite.
//
//   npm run bench -- sqlite-state [GB, default 0.5]

import { spawnSync } from 'node:child_process';
import { statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { command, defineMachine, openNode, query } from 'kommander';
import { sqlite } from 'kommander/sqlite';
import { withStoreRoot } from './support/store-root.ts';

const [size = '0.5', phase, data = ''] = process.argv.slice(2);
const portion = 100;
/** Four rows fill a page of 4,096 bytes. */
const rowCount = Math.ceil((Number(size) * 1e9) / 1_024 / portion) * portion;
if (!(rowCount >= 1_000 && rowCount <= 1e8))
  throw new Error(`${size} is no size from 0.001 to 100`);

const inSqlite = defineMachine({
  initial: sqlite({
    schema: 'CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER, notes TEXT)',
  }),
  commands: {
    fill: command({}, (db, from: number) => {
      for (let id = from; id < from + portion; id++)
        db.run('INSERT INTO accounts VALUES (?, 0, ?)', id, `${id}`.padEnd(1_000, '.'));
    }),
    add: command({}, (db, { id, amount }: { id: number; amount: number }) =>
      db.get(
        `INSERT INTO accounts (id, balance) VALUES (?, ?)
          ON CONFLICT DO UPDATE SET balance = balance + excluded.balance RETURNING balance`,
        id,
        amount,
      ),
    ),
  },
  queries: { last: query({}, (db) => db.get('SELECT max(id) AS id FROM accounts')) },
});

const inMemory = defineMachine({
  initial: () => new Map<number, number>(),
  commands: {
    add: command({}, (state, { id, amount }: { id: number; amount: number }) => {
      const balance = (state.get(id) ?? 0) + amount;
      state.set(id, balance);
      return { balance };
    }),
  },
});

const phases: Readonly<Record<string, () => Promise<void>>> = { large, restart, rates };
if (phase !== undefined) await phases[phase]?.();
else
  await withStoreRoot('sqlite-state', async (root) => {
    for (const name of Object.keys(phases)) {
      const { status, signal } = spawnSync(
        process.execPath,
        [import.meta.filename, size, name, root],
        { stdio: 'inherit' },
      );
      if (status !== 0 && signal !== 'SIGKILL') throw new Error(`the phase ${name} has failed`);
    }
  });

async function large(): Promise<void> {
  const node = await openNode({ data: join(data, 'large'), stateMachine: inSqlite });
  const service = node.service(inSqlite);
  const startMs = performance.now();
  await inParallel(4, rowCount / portion, (at) => service.fill(at * portion));
  await node.checkpoint(1);
  const { size: fileBytes } = statSync(join(data, 'large', 'state', 'partition-1.sqlite'));
  print(
    `filled ${(fileBytes / 1e9).toFixed(2)} GB in ${seconds(startMs)} s; ${residentMb()} MB so far`,
  );

  let longestMs = 0;
  let count = 0;
  const writing = inParallel(64, Number.POSITIVE_INFINITY, async () => {
    const beforeMs = performance.now();
    await service.add({ id: Math.floor(Math.random() * rowCount), amount: 1 });
    longestMs = Math.max(longestMs, performance.now() - beforeMs);
    count += 1;
  });
  const during = async (what: string, work: () => Promise<unknown>): Promise<void> => {
    const beforeMs = performance.now();
    [longestMs, count] = [0, 0];
    await Promise.race([work().then(() => sleep(300)), writing]);
    print(
      `${what}: ${count} updates in ${seconds(beforeMs)} s, longest ${longestMs.toFixed(0)} ms; ${residentMb()} MB so far`,
    );
  };
  await during('warming up', () => sleep(1_000));
  await during('no checkpoint', () => sleep(5_000));
  await during('5 checkpoints (goal: 200 ms)', async () => {
    for (let at = 0; at < 5; at++) await Promise.all([node.checkpoint(1), sleep(1_000)]);
  });
  await during('a backup', async () => {
    for await (const _ of node.backup());
  });
  await during('before the kill', () => sleep(3_000));
  print(`most resident memory (goal: 300 MB): ${residentMb()} MB`);
  process.kill(process.pid, 'SIGKILL');
}

async function restart(): Promise<void> {
  const startMs = performance.now();
  await using node = await openNode({ data: join(data, 'large'), stateMachine: inSqlite });
  const last = await node.service(inSqlite).last(undefined, { timeoutMs: 120_000 });
  if (last?.id !== rowCount - 1) throw new Error('rows are missing');
  print(
    `restart after the kill, until a query is answered: ${seconds(startMs)} s, with ${(process.cpuUsage().user / 1e6).toFixed(1)} s of CPU time and ${residentMb()} MB`,
  );
}

async function rates(): Promise<void> {
  for (const inFlight of [64, 512]) {
    const costs: number[] = [];
    for (const machine of [inMemory, inSqlite as never]) {
      const own = join(data, `rate-${inFlight}-${costs.length}`);
      await using node = await openNode({ data: own, stateMachine: machine });
      const service = node.service(machine);
      const add = (at: number): Promise<unknown> =>
        service.add({ id: (at * 7_919) % 10_000, amount: 1 });
      await inParallel(inFlight, 30_000, add);
      const before = process.cpuUsage();
      await inParallel(inFlight, 100_000, add);
      const { user, system } = process.cpuUsage(before);
      costs.push((user + system) / 100_000);
    }
    const [memory = 0, stored = 0] = costs;
    print(
      `CPU time of a command, ${inFlight} in flight: ${memory.toFixed(1)} µs in memory, ${stored.toFixed(1)} µs in SQLite; ratio of rates (goal: 0.25): ${(memory / stored).toFixed(2)}`,
    );
  }
}

async function inParallel(
  callerCount: number,
  count: number,
  call: (at: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) await call(next++);
  };
  await Promise.all(Array.from({ length: callerCount }, caller));
}

function seconds(sinceMs: number): string {
  return ((performance.now() - sinceMs) / 1_000).toFixed(1);
}

function residentMb(): number {
  return Math.round((process.resourceUsage().maxRSS * 1_024) / 1e6);
}

/** Writes at once, because the process may be killed next. */
function print(line: string): void {
  writeSync(1, `${line}\n`);
}

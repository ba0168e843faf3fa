// The case `journal` of the benchmark `live`: how long does work on a large journal keep the event
// loop busy? One node with a service in SQLite goes through what happens to a journal whose
// consumer is absent or stuck. Each phase reports its longest turn, in CPU time of the thread.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { command, defineMachine, openNode, unchecked } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';

const limits = { timeoutMs: 60_000 } as const;
const eventsPerCommand = 500;
/** What one event counts towards `bytesMax`, roughly. */
const eventBytes = 80;
const keyCount = 1_000;

function meterOf(bytesMax: number) {
  const byKey = { key: (key: string) => key };
  return defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE t (k TEXT PRIMARY KEY)', keys: { t: 'k' } }),
    journal: { bytesMax, keptMs: 5_000 },
    events: { read: unchecked<number>() },
    commands: {
      report: command(byKey, (_state, _key, { emit }) => {
        for (let at = 0; at < eventsPerCommand; at++) emit('read', at);
      }),
      one: command(byKey, (_state, _key, { emit }) => emit('read', -1)),
      deny: command(byKey, (_state, _key, { refuse }) => refuse('NO')),
    },
  });
}

export async function measureLongJournal(mebibytes: number): Promise<void> {
  const bytesMax = mebibytes * 2 ** 20;
  const meter = meterOf(bytesMax);
  const data = mkdtempSync(path.join(tmpdir(), 'kommander-journal-'));
  const open = () => openNode({ data, machines: { meter }, logger: () => {} });
  let node = await open();
  let commandCount = 0;
  /** Adds this share of `bytesMax`, with a refusal after each command. */
  async function write(share: number): Promise<void> {
    const { report, deny } = node.service(meter);
    for (let bytes = 0; bytes < share * bytesMax; bytes += eventsPerCommand * eventBytes) {
      const key = `key${commandCount++ % keyCount}`;
      await Promise.all([report(key, limits), deny.attempt(key, limits)]);
    }
  }
  async function leaveConsumer(consumer: string): Promise<void> {
    const signal = AbortSignal.timeout(500);
    await node.consume(meter, () => {}, { consumer, from: 'now', signal });
  }
  async function trickle(seconds: number): Promise<void> {
    for (let round = 0; round < 4 * seconds; round++)
      await Promise.all([node.service(meter).one('key0', limits), sleep(250)]);
  }
  async function resumeSubscribers(): Promise<void> {
    const { one } = node.service(meter);
    const first = node.subscribe(meter, { from: 'now' });
    const next = first.next();
    await trickle(1);
    const after = (await next).value?.cursor;
    await first.return();
    await write((3_000 * eventBytes) / bytesMax);
    const keys = Array.from({ length: keyCount }, (_, at) => `reader${at}`);
    await Promise.all(keys.map((key) => one(key, limits)));
    await Promise.all(
      keys.map(async (key) => {
        for await (const _ of node.subscribe(meter, { key, after })) break;
      }),
    );
  }
  async function failAtOneKey(): Promise<void> {
    const ending = new AbortController();
    const options = { consumer: 'mails', from: 'now', signal: ending.signal } as const;
    const consuming = node.consume(
      meter,
      ({ event }) => {
        if (event.key === 'stuck') throw new Error('rejected');
      },
      { ...options, attempts: 1_000, onError: () => {} },
    );
    await trickle(1);
    await node.service(meter).one('stuck', limits);
    await write(0.25);
    await trickle(5);
    ending.abort();
    await consuming;
  }
  const phases: Record<string, () => Promise<unknown>> = {
    'filling, with absent consumers at the beginning and in the middle': async () => {
      await leaveConsumer('first');
      await write(0.47);
      await leaveConsumer('second');
      await write(0.47);
    },
    'measuring their backlogs': async () => {
      await trickle(3);
      await Promise.all([node.consumers(meter), node.explain()]);
    },
    [`${keyCount} subscriptions of one key catch up`]: resumeSubscribers,
    'a restart': async () => {
      await node.close();
      node = await open();
      await trickle(2);
    },
    'overtaking the first consumer': () => write(0.25),
    'dropping the backlog of the second': async () => {
      await node.removeConsumer(meter, 'second', limits);
      await trickle(15);
    },
    'a consumer that fails at one key': failAtOneKey,
  };
  try {
    for (const [name, phase] of Object.entries(phases))
      console.log(`${name}: ${(await longestTurnMs(phase)).toFixed(0)} ms`);
  } finally {
    await node.close();
    rmSync(data, { recursive: true });
  }
}

async function longestTurnMs(work: () => Promise<unknown>): Promise<number> {
  const usedMs = (): number => {
    const { user, system } = process.threadCpuUsage();
    return (user + system) / 1_000;
  };
  let [longestMs, lastMs] = [0, usedMs()];
  const timer = setInterval(() => {
    const nowMs = usedMs();
    [longestMs, lastMs] = [Math.max(longestMs, nowMs - lastMs), nowMs];
  }, 1);
  await work().finally(() => clearInterval(timer));
  return longestMs;
}

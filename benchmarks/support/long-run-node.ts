// One of the three processes of `benchmarks/long-run.ts`: a node and its callers. The application's
// own data is bounded, so whatever keeps growing belongs to the library.

import { randomInt, randomUUID } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { constants, type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { command, defineMachine, isKommanderError, openNode, query } from 'kommander';
import { createClient } from 'kommander/client';
import { redisDiscovery } from 'kommander/discovery/redis';
import { type Database, sqlite } from 'kommander/sqlite';
import { grpcTransport } from 'kommander/transport/grpc';
import { restTransport } from 'kommander/transport/rest';
import { socketTransport } from 'kommander/transport/socket';
import { type DurableEngineName, durableEngines } from 'kommander/wal';
import { defineWorkflow, openWorkflows, workflowMachine } from 'kommander/workflows';
import * as v from 'valibot';
import { answerParent } from './answering.ts';
import type { NetworkChoice } from './network-choice.ts';
import type { NodeSettings } from './side-process.ts';

/** What a process holds at one moment. The counts of calls and the CPU time are since its start. */
export interface Usage {
  readonly anonymousBytes: number;
  readonly fileBackedBytes: number;
  /** After the last full garbage collection. */
  readonly heapUsedBytes: number;
  readonly heapTotalBytes: number;
  readonly youngBytes: number;
  readonly externalBytes: number;
  readonly arrayBufferBytes: number;
  readonly descriptorCount: number;
  readonly handleCount: number;
  readonly timerCount: number;
  readonly cpuMs: number;
  readonly callCount: number;
  /** By error code. */
  readonly failures: Readonly<Record<string, number>>;
}

type Exchange<Request, Reply = void> = { readonly request: Request; readonly reply: Reply };

interface Adapters extends NetworkChoice {
  readonly wal: DurableEngineName;
  /** Without it, the members are listed with their addresses. */
  readonly redisUrl: string | undefined;
}

export interface LongRunRequests {
  /** `speed` multiplies the rates of all calls, and divides all times for which data is kept. */
  readonly open: Exchange<
    NodeSettings & { readonly backup: string; readonly speed: number; readonly adapters: Adapters }
  >;
  readonly usage: Exchange<{ readonly collects: boolean }, Usage>;
}

const transports = { socket: socketTransport, grpc: grpcTransport, rest: restTransport };
const keyCount = 1_000;
const token = 'a-token-that-is-good-enough-for-a-benchmark';
const Put = v.object({ key: v.string(), value: v.string() });
const byPut = { input: Put, key: ({ key }: v.InferOutput<typeof Put>) => key, public: true };
const byKey = { input: v.string(), key: (key: string) => key, public: true };

const inMemory = defineMachine({
  initial: () => new Map<string, string>(),
  keyed: true,
  commands: { put: command(byPut, (state, { key, value }) => void state.set(key, value)) },
  queries: { get: query(byKey, (state, key) => state.get(key)) },
});
const inSqlite = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE pairs (key TEXT PRIMARY KEY, value TEXT)' }),
  commands: {
    put: command({ input: Put, public: true }, (db: Database, { key, value }) => {
      db.run('INSERT OR REPLACE INTO pairs VALUES (?, ?)', key, value);
    }),
  },
  queries: {
    get: query(
      { input: v.string(), public: true },
      (db: Database, key) =>
        db.get<{ value: string }>('SELECT value FROM pairs WHERE key = ?', key)?.value,
    ),
  },
});
const checkout = defineWorkflow({ name: 'checkout', idLifetime: '1m' }, async (flow) => {
  await flow.step('reserve', () => 1);
  await flow.sleep('wait', 20);
  await flow.step('ship', () => 2);
});

const failures: Record<string, number> = {};
let callCount = 0;
let heapUsedBytes = 0;

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

new PerformanceObserver((list) => {
  const isFull = (entry: PerformanceEntry & { detail?: { kind: number } }): boolean =>
    entry.detail?.kind === constants.NODE_PERFORMANCE_GC_MAJOR;
  if (list.getEntries().some(isFull)) heapUsedBytes = process.memoryUsage().heapUsed;
}).observe({ type: 'gc' });

answerParent<LongRunRequests>({
  async open({ backup, speed, adapters, ...settings }) {
    const { transport, security, wal, redisUrl } = adapters;
    const node = await openNode({
      ...settings,
      ...(redisUrl !== undefined && {
        members: Object.keys(settings.members),
        discovery: redisDiscovery({
          url: redisUrl,
          pollMs: Math.max(100, Math.ceil(2_000 / speed)),
        }),
      }),
      transport: transports[transport]({ ...(security && { security }) }),
      wal: durableEngines[wal].wal(settings.data),
      machines: { inMemory, inSqlite, workflows: workflowMachine },
      http: { listen: '127.0.0.1:0', tokens: [token] },
      backup: { to: backup, keep: Math.max(10_000, 600_000 / speed) },
      sessionMs: Math.ceil(300_000 / speed),
      checkpointEntries: 2_000,
      logger() {},
    });
    const client = createClient({ urls: [node.http?.url ?? ''], token });
    const flows = openWorkflows(node);
    flows.work([checkout]);
    const repeat = (perSecond: number, call: () => Promise<unknown>): void =>
      void keepCalling(1_000 / perSecond / speed, call);
    for (const service of [
      node.service(inMemory),
      node.service(inSqlite),
      client.service<typeof inMemory>('inMemory'),
      client.service<typeof inSqlite>('inSqlite'),
    ]) {
      repeat(0.3, () => service.put(anyPut()));
      repeat(0.2, () => service.put(anyPut(), { idempotencyKey: randomUUID() }));
      repeat(0.3, () => service.get(anyKey()));
      repeat(0.1, async () => {
        const put = anyPut();
        const signal = AbortSignal.timeout(30_000);
        let isWritten = false;
        for await (const value of service.get.live(put.key, { signal })) {
          if (isWritten || value === put.value) break;
          await service.put(put);
          isWritten = true;
        }
      });
    }
    repeat(0.15, async () => {
      const id = randomUUID();
      await flows.run(checkout, undefined, { id });
      await flows.remove(checkout, id);
    });
  },
  usage({ collects }) {
    const status = readFileSync('/proc/self/status', 'utf8');
    const bytesOf = (field: string): number =>
      1_024 * Number(new RegExp(`^${field}:\\s*(\\d+)`, 'm').exec(status)?.[1]);
    const { heapTotal } = process.memoryUsage();
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space');
    if (collects) {
      collectGarbage();
      heapUsedBytes = process.memoryUsage().heapUsed;
    }
    const { external, arrayBuffers } = process.memoryUsage();
    const resources = process.getActiveResourcesInfo();
    const timerCount = resources.filter((kind) => kind === 'Timeout').length;
    const { user, system } = process.cpuUsage();
    return {
      anonymousBytes: bytesOf('RssAnon'),
      fileBackedBytes: bytesOf('RssFile'),
      heapUsedBytes,
      heapTotalBytes: heapTotal,
      youngBytes: young?.physical_space_size ?? 0,
      externalBytes: external,
      arrayBufferBytes: arrayBuffers,
      descriptorCount: readdirSync('/proc/self/fd').length,
      handleCount: resources.length - timerCount,
      timerCount,
      cpuMs: (user + system) / 1_000,
      callCount,
      failures,
    };
  },
});

function anyKey(): string {
  return `key ${randomInt(keyCount)}`;
}

function anyPut(): v.InferOutput<typeof Put> {
  return { key: anyKey(), value: randomUUID().repeat(3) };
}

/** Ends with the process. The pauses vary, so that the callers do not fall into step. */
async function keepCalling(meanPauseMs: number, call: () => Promise<unknown>): Promise<never> {
  for (;;) {
    await pause(2 * meanPauseMs * Math.random());
    try {
      await call();
      callCount += 1;
    } catch (error) {
      const code = isKommanderError(error) ? error.code : String(error);
      failures[code] = (failures[code] ?? 0) + 1;
    }
  }
}

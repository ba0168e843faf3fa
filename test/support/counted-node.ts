// One node of `function-counts.ts`. It makes single calls, and says which functions they have run.

import { Session } from 'node:inspector/promises';
import { join } from 'node:path';
import process from 'node:process';
import { pathToFileURL } from 'node:url';
import * as v from 'valibot';
import type * as Kommander from '../../src/index.ts';
import type * as MemoryWal from '../../src/wal/memory.ts';

export interface CountedTask {
  /** A folder with what the package has in `dist`. */
  readonly library: string;
  readonly nodeId: string;
  readonly members: Record<string, string>;
  readonly data: string;
  readonly isDurable: boolean;
  /** Where the wall clocks of all nodes begin. */
  readonly wallMs: number;
}

export type LoneCall = 'command' | 'keyed' | 'query';

export type CountedRequest =
  | { readonly kind: 'open' | 'lead' | 'step' | 'begin' }
  | { readonly kind: 'call'; readonly call: LoneCall; readonly times: number }
  | { readonly kind: 'end'; readonly timesMin: number };

const task = JSON.parse(process.argv[2] ?? '') as CountedTask;
const load = (file: string) => import(pathToFileURL(join(task.library, file)).href);
const { command, defineMachine, openNode, query } = (await load('index.js')) as typeof Kommander;
const { memoryWal } = (await load('wal/memory.js')) as typeof MemoryWal;

const Payment = v.object({ account: v.string(), amount: v.number() });
const bank = defineMachine({
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    pay: command({ input: Payment, key: ({ account }) => account }, (state, payment) => {
      state.set(payment.account, (state.get(payment.account) ?? 0) + payment.amount);
      return true;
    }),
  },
  queries: {
    balance: query({ input: v.string(), key: (account) => account }, (state, account) =>
      state.get(account),
    ),
  },
});

/**
 * The time passes only when the parent says so. Ticks and time-outs would add functions, and more
 * of them on a slow host.
 */
const stepMs = 50;
const timers = new Set<{ readonly dueMs: number; readonly callback: () => void }>();
let nowMs = 0;
const clock: Kommander.Clock = {
  monotonicMs: () => nowMs,
  wallMs: () => task.wallMs + nowMs,
  setTimer(delayMs, callback) {
    const timer = { dueMs: nowMs + delayMs, callback };
    timers.add(timer);
    return { cancel: () => void timers.delete(timer) };
  },
  defer: (callback) => void setImmediate(callback),
};

function passTime(): void {
  nowMs += stepMs;
  for (const timer of [...timers])
    if (timer.dueMs <= nowMs && timers.delete(timer)) timer.callback();
}

const { nodeId, members, data, isDurable } = task;
let node: Kommander.KommanderNode;
let service: Kommander.ServiceHandle<typeof bank>;
let keyCount = 0;
const calls: Record<LoneCall, () => Promise<unknown>> = {
  command: () => service.pay({ account: 'ada', amount: 1 }),
  keyed: () =>
    service.pay({ account: 'ada', amount: 1 }, { idempotencyKey: `${nodeId}-${keyCount++}` }),
  query: () => service.balance('ada'),
};

const inspector = new Session();
inspector.connect();

async function answer(request: CountedRequest): Promise<unknown> {
  switch (request.kind) {
    case 'open':
      node = await openNode({
        ...{ nodeId, members, data, clock, machines: { bank }, logger() {} },
        ...(!isDurable && { wal: memoryWal() }),
      });
      service = node.service(bank);
      return undefined;
    case 'lead':
      await calls.command();
      return await node.transferLeadership(node.route('ada', bank).partitionId, nodeId);
    case 'step':
      return passTime();
    case 'begin':
      await inspector.post('Profiler.enable');
      return await inspector.post('Profiler.startPreciseCoverage', { callCount: true });
    case 'call':
      for (let count = 0; count < request.times; count++) await calls[request.call]();
      return undefined;
    case 'end':
      return await functionsThatRan(request.timesMin);
  }
}

/** Each as `file:offset name`. Those of Node.js count too, but not those of this file. */
async function functionsThatRan(timesMin: number): Promise<string[]> {
  const { result } = await inspector.post('Profiler.takePreciseCoverage');
  await inspector.post('Profiler.stopPreciseCoverage');
  const prefix = `${pathToFileURL(task.library).href}/`;
  return result
    .filter(({ url }) => url !== import.meta.url)
    .flatMap(({ url, functions }) =>
      functions
        .filter(({ ranges: [whole] }) => (whole?.count ?? 0) >= timesMin)
        .map(({ functionName, ranges: [whole] }) => {
          const file = url.replace(prefix, '').replace(/^.*\/node_modules\//, '');
          return `${file}:${whole?.startOffset} ${functionName || '(anonymous)'}`;
        }),
    );
}

process.on('disconnect', () => process.exit(0));
process.on('message', ({ id, request }: { id: number; request: CountedRequest }) => {
  void answer(request).then((reply) => process.send?.({ id, reply }));
});
process.send?.({ id: 0 });

// One node of `function-counts.ts`. It makes lone calls, and says which functions they have run.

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
}

export type LoneCall = 'command' | 'keyed' | 'query';

export type CountedRequest =
  | { readonly kind: 'lead' | 'stopClock' | 'begin' }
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

/** Ticks and time-outs would add functions, and more of them on a slow computer. */
let stopped: { readonly monotonicMs: number; readonly wallMs: number } | undefined;
const clock: Kommander.Clock = {
  monotonicMs: () => stopped?.monotonicMs ?? performance.now(),
  wallMs: () => stopped?.wallMs ?? Date.now(),
  setTimer(delayMs, callback) {
    const timeout = setTimeout(() => stopped === undefined && callback(), Math.ceil(delayMs));
    return { cancel: () => clearTimeout(timeout) };
  },
  defer: (callback) => void setImmediate(callback),
};

const { nodeId, members, data, isDurable } = task;
const node = await openNode({
  nodeId,
  members,
  data,
  clock,
  machines: { bank },
  logger() {},
  ...(!isDurable && { wal: memoryWal() }),
});
const service = node.service(bank);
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
    case 'lead':
      await calls.command();
      return await node.transferLeadership(node.route('ada', bank).partitionId, nodeId);
    case 'stopClock':
      stopped = { monotonicMs: performance.now(), wallMs: Date.now() };
      return undefined;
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
process.on('message', (request: CountedRequest) => {
  void answer(request).then((reply) => process.send?.(reply ?? 'done'));
});
process.send?.('open');

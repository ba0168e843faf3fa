// What do callers get from a cluster above its capacity? Three nodes of Kommander and three of etcd
// are offered multiples of their own capacity. benchmarks/README.md has the method. It needs
// `etcd`.
//
//   npm run bench -- overload [--percent 50,100,200,500] [--seconds 20] [--sides Kommander,etcd]
//     [--picture FILE.svg]

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Etcd3 } from 'etcd3';
import type * as Client from '../src/client/with-recipes.ts';
import { choicesOf, durationMsOf, numberOf } from './support/arguments.ts';
import { freeEndpoints, NodeProcess } from './support/cluster-processes.ts';
import { markdownOf } from './support/figures.ts';
import { etcdLeader, startEtcd } from './support/http-clusters.ts';
import { describeMachine } from './support/machine-load.ts';
import type { OverloadRequests } from './support/overload-node.ts';
import { type Point, plot } from './support/plot.ts';
import { importFrom } from './support/side-process.ts';
import { withStoreRoot } from './support/store-root.ts';

interface Side {
  readonly write: () => Promise<unknown>;
  /** Whether the error says that the write has had no effect. */
  readonly isRefusal: (error: unknown) => boolean;
}

const timeoutMs = 7_000;
const titles = [
  'successes, % of capacity',
  'unknown outcomes, % of calls',
  'refused, % of calls',
] as const;

const { values } = parseArgs({
  options: {
    percent: { type: 'string', default: '50,100,200,500' },
    seconds: { type: 'string', default: '20' },
    sides: { type: 'string', default: 'Kommander,etcd' },
    picture: { type: 'string' },
  },
});
const percents = values.percent
  .split(',')
  .map((each) => numberOf('percent', each, { min: 10, max: 2_000 }));
const loadMs = durationMsOf('seconds', values.seconds);
const names = choicesOf('sides', values.sides, ['Kommander', 'etcd']);

await withStoreRoot('overload', async (root) => {
  console.log(describeMachine(root));
  const points: Point[] = [];
  const rows: string[][] = [];
  for (const name of names) {
    for (const percent of percents) {
      await using stack = new AsyncDisposableStack();
      const side = await (name === 'etcd' ? etcd : kommander)(
        stack,
        join(root, `${name}-${percent}`),
      );
      // The first round warms up.
      const capacity = await capacityOf(side).then(() => capacityOf(side));
      const figures = await offer(side, { capacity, percent });
      points.push({ line: name, x: percent, figures, doubts: '' });
      rows.push([
        name,
        capacity.toFixed(0),
        `${percent}`,
        ...Object.values(figures).map((each) => each.toFixed(1)),
      ]);
      console.error(`  ${rows.at(-1)?.join('  ')}`);
    }
  }
  const title = 'load, % of capacity';
  console.log(markdownOf(['side', 'capacity, per second', title, ...titles], rows));
  if (values.picture !== undefined)
    writeFileSync(values.picture, plot({ title, scale: 'log', hasShares: true }, points));
});

async function kommander(stack: AsyncDisposableStack, directory: string): Promise<Side> {
  const ids = ['a', 'b', 'c'];
  const endpoints = await freeEndpoints(ids.length);
  const members = Object.fromEntries(ids.map((id, at) => [id, `${endpoints[at]}`]));
  const entry = join(import.meta.dirname, 'support/overload-node.ts');
  const urls = await Promise.all(
    ids.map((nodeId) =>
      stack
        .adopt(new NodeProcess<OverloadRequests>(nodeId, false, entry), (each) => each.kill())
        .ask('open', { nodeId, members, data: join(directory, nodeId) }),
    ),
  );
  const library = join(import.meta.dirname, '../dist');
  const { createClient, isKommanderError } = await importFrom<typeof Client>(
    library,
    'client/with-recipes.js',
  );
  const client = stack.adopt(createClient({ urls, timeoutMs }), (each) => each.close());
  const service = client.service('costly') as object as { add(input: number): Promise<void> };
  return {
    write: () => service.add(1),
    isRefusal: (error) => isKommanderError(error) && !error.mayHaveCommitted,
  };
}

async function etcd(stack: AsyncDisposableStack, directory: string): Promise<Side> {
  const hosts = await etcdLeader(stack.use(await startEtcd(directory)));
  // The default policies would repeat a write of unknown outcome, and stop calling the server.
  const once = { execute: (call: () => unknown) => call() } as never;
  const grpcOptions = { 'grpc-node.max_session_memory': 1_000 };
  const client = new Etcd3({
    hosts,
    grpcOptions,
    faultHandling: { global: once, host: () => once },
  });
  stack.defer(() => client.close());
  await Promise.all(
    Array.from({ length: 1_000 }, (_, at) => client.put(`k${at}`).value('v').exec()),
  );
  const range = { key: Buffer.from('k'), range_end: Buffer.from('l') };
  const compare = [{ ...range, result: 'Greater', target: 'Version', version: 0 } as const];
  const success = [{ request_put: { key: Buffer.from('written'), value: Buffer.from('v') } }];
  return {
    write: () => client.kv.txn({ compare, success }, { deadline: Date.now() + timeoutMs }),
    isRefusal: (error) => String(error).includes('too many requests'),
  };
}

async function capacityOf({ write }: Side): Promise<number> {
  const beganMs = performance.now();
  let count = 0;
  const call = async (): Promise<void> => {
    for (; performance.now() < beganMs + 3_000; count++) await write();
  };
  await Promise.all(Array.from({ length: 64 }, call));
  return (1_000 * count) / (performance.now() - beganMs);
}

async function offer(
  { write, isRefusal }: Side,
  { capacity, percent }: { readonly capacity: number; readonly percent: number },
): Promise<Record<(typeof titles)[number], number>> {
  const beganMs = performance.now();
  const counts = { late: 0, refused: 0, unknown: 0 };
  const succeed = (): void => {
    const ms = performance.now() - beganMs;
    if (ms > loadMs / 2 && ms <= loadMs) counts.late += 1;
  };
  const fail = (error: unknown): void => {
    counts[isRefusal(error) ? 'refused' : 'unknown'] += 1;
  };
  const calls: Promise<void>[] = [];
  for (let ms = 0; ms < loadMs; ms = performance.now() - beganMs) {
    while (calls.length <= (ms / 1_000) * capacity * (percent / 100))
      calls.push(write().then(succeed, fail));
    await pause(5);
  }
  await Promise.all(calls);
  return {
    [titles[0]]: (100 * counts.late) / ((capacity * loadMs) / 2_000),
    [titles[1]]: (100 * counts.unknown) / calls.length,
    [titles[2]]: (100 * counts.refused) / calls.length,
  };
}

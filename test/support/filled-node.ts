// A process with one node and a typed machine, for a test that gives it a small heap. It prints
// what it has met, as JSON. Arguments: the step (`fill` or `start`), the data directory, and
// `worker` for a node in a thread of its own.

import process from 'node:process';
import { dynamicDiscovery } from '../../src/discovery/dynamic.ts';
import { defineMachine, isKommanderError, openNode } from '../../src/index.ts';
import { restTransport } from '../../src/transport/rest.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { until } from './until.ts';

const [step, path = '', mode] = process.argv.slice(2);

/** Adds orders, or with a negative count removes the newest. */
const orders = defineMachine({
  initial: () => new Map<number, object>(),
  apply(state, count: number) {
    for (let left = count; left > 0; left--)
      state.set(state.size, { user: `user ${state.size}`, seats: Array<number>(150).fill(left) });
    for (let left = count; left < 0; left++) state.delete(state.size - 1);
    return state.size;
  },
  queries: { all: (state) => state },
  frees: (count) => count < 0,
});

const codeOf = (error: unknown): unknown => (isKommanderError(error) ? error.code : error);

async function run(): Promise<object> {
  await using node = await openNode({
    nodeId: 'a',
    listen: '127.0.0.1:0',
    members: ['a'],
    wal: durableWal({ path }),
    transport: restTransport(),
    discovery: dynamicDiscovery(),
    stateMachine: orders,
    worker: mode === 'worker',
    tickMs: 10,
    proposalTimeoutMs: 60_000,
  });
  const shop = node.partition(1, orders);
  if (step === 'fill') {
    let outcome: unknown = 0;
    while (typeof outcome === 'number') outcome = await shop.replicate(100).catch(codeOf);
    const causes = node.report().findings.map(({ cause }) => cause);
    await node.checkpoint(1);
    const copies = [
      await shop.read((state) => state).catch(codeOf),
      await shop.query('all').catch(codeOf),
    ];
    return { outcome, isFound: causes.includes('memory-full'), copies };
  }
  const size = await shop.read((state) => state.size);
  await shop.replicate(-Math.floor(size / 2));
  await until(() => !node.status().memory.isRefusing);
  return { isWritten: (await shop.replicate(1)) > size / 2 };
}

const report = await run().catch((error: unknown) => {
  if (!isKommanderError(error, 'MEMORY_FULL')) throw error;
  return { neededMib: (error.details.neededBytes ?? 0) / 1_048_576 };
});
process.stdout.write(JSON.stringify(report));

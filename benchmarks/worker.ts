// What does the option `worker` add to each kind of call? One durable node with it and one without,
// in alternating rounds.
//
//   npm run bench -- worker

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { dynamicDiscovery } from '../src/discovery/dynamic.ts';
import { defineMachine, type KommanderNode, openNode } from '../src/index.ts';
import { socketTransport } from '../src/transport/socket.ts';
import { segmentWal } from '../src/wal/segment.ts';

const roundMs = 350;
const roundCount = 5;
const counter = defineMachine({
  initial: () => ({ total: 0 }),
  apply: (state, amount: number) => (state.total += amount),
  queries: { total: ({ total }) => total },
});
const data = new Uint8Array(16);
const directory = mkdtempSync(join(tmpdir(), 'kommander-bench-'));

function casesOf(node: KommanderNode): [name: string, inFlight: number, call: () => unknown][] {
  const typed = node.partition(2, counter);
  return [
    ['write', 512, () => node.replicate(1, 'x', data)],
    ['typed write', 512, () => typed.replicate(1)],
    ['read', 512, () => node.read(1)],
    ['typed query', 512, () => typed.query('total')],
    ['write', 1, () => node.replicate(1, 'x', data)],
    ['status', 1, () => node.status()],
    ['isLeader', 1, () => node.isLeader(1)],
  ];
}

/** Microseconds per call: on the clock, and of all threads' CPU time. */
async function round(inFlight: number, call: () => unknown): Promise<[number, number]> {
  const [startMs, startUsage] = [performance.now(), process.cpuUsage()];
  let count = 0;
  const caller = async (): Promise<void> => {
    for (; performance.now() < startMs + roundMs; count++) await call();
  };
  await Promise.all(Array.from({ length: inFlight }, caller));
  const { user, system } = process.cpuUsage(startUsage);
  return [(1_000 * (performance.now() - startMs)) / count, (user + system) / count];
}

const nodes: KommanderNode[] = [];
try {
  for (const worker of [false, true]) {
    const node = await openNode({
      nodeId: 'a',
      listen: '127.0.0.1:0',
      members: ['a'],
      partitions: 2,
      worker,
      wal: segmentWal({ path: join(directory, String(worker)) }),
      transport: socketTransport(),
      discovery: dynamicDiscovery(),
      stateMachine: (id) => (id === 1 ? { apply() {} } : counter()),
    });
    nodes.push(node);
    await Promise.all([node.read(1), node.read(2)]);
  }
  console.log(`µs per call, the best of ${roundCount} rounds: without the option → with it`);
  for (const [label, pair] of Map.groupBy(
    nodes.flatMap(casesOf),
    ([name, inFlight]) => `${name}, ${inFlight} in flight`,
  )) {
    const rounds = pair.map((): [number, number][] => []);
    for (let count = 0; count < roundCount; count++)
      for (const [at, [, inFlight, call]] of pair.entries())
        rounds[at]?.push(await round(inFlight, call));
    const best = (at: 0 | 1): string =>
      rounds.map((own) => Math.min(...own.map((each) => each[at])).toFixed(1)).join(' → ');
    console.log(`${label.padEnd(28)} time ${best(0).padEnd(16)} CPU ${best(1)}`);
  }
} finally {
  await Promise.all(nodes.map((node) => node.close()));
  rmSync(directory, { recursive: true });
}

// What does each convenience add to a write? The CPU time of one write, with three nodes in this
// process, in memory, and the callers on the leader. `raw` gives 100 bytes to a machine that only
// counts. The others put 100 bytes of JSON into a map of a typed machine: by partition, by key, by
// key with `retry`, and as a command of a service, which is routed and retried too. The cases take
// turns, and each reports its median. It fails if a goal is missed.
//
//   npm run bench -- commands [--cases raw,typed,routed,retried,service] [--in-flight 512] [--writes 50000] [--repeat 7]

import process from 'node:process';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { staticDiscovery } from '../src/discovery/static.ts';
import {
  command,
  defineMachine,
  type KommanderNode,
  type NodeOptions,
  openNode,
  type StateMachine,
} from '../src/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import { median } from './support/statistics.ts';

const caseNames = ['raw', 'typed', 'routed', 'retried', 'service'] as const;
type CaseName = (typeof caseNames)[number];

const { values } = parseArgs({
  options: {
    cases: { type: 'string', default: caseNames.join() },
    'in-flight': { type: 'string', default: '512' },
    writes: { type: 'string', default: '50000' },
    repeat: { type: 'string', default: '7' },
  },
});
const names = choicesOf('cases', values.cases, caseNames);
const inFlight = numberOf('in-flight', values['in-flight'], { min: 1, max: 65_536 });
const writeCount = numberOf('writes', values.writes, { min: 1, max: 10_000_000 });
const repeat = numberOf('repeat', values.repeat, { min: 1, max: 100 });

/** In multiples of a raw write, with 512 writes in flight. */
const goals: Partial<Record<CaseName, number>> =
  inFlight === 512 ? { retried: 3, service: 2.5 } : {};
const warmUpRounds = 2;

interface Put {
  readonly key: string;
  readonly value: string;
}

/** The map is small, because `checkpoints` measures what the checkpoints of a large state cost. */
const keys = Array.from({ length: 1_024 }, (_, at) => `customer-${1_000 + at}`);
const value = 'v'.repeat(66);
const bytes = new Uint8Array(100);

const map = defineMachine({
  initial: () => new Map<string, string>(),
  apply: (state, put: Put) => state.set(put.key, put.value).size,
});

const service = defineMachine({
  initial: () => new Map<string, string>(),
  commands: {
    put: command({ key: (put: Put) => put.key }, (state: Map<string, string>, put: Put) => {
      return state.set(put.key, put.value).size;
    }),
  },
});

function counter(): StateMachine {
  let count = 0;
  return {
    apply: (entries) => entries.map(() => ++count),
    snapshot: () => Buffer.from(`${count}`),
    async restore(data) {
      count = Number(Buffer.from(await data.bytes()));
    },
  };
}

await using stack = new AsyncDisposableStack();
const [rawNode, typedNode] = [await openLeader(counter), await openLeader(map)];
const handle = (await openLeader(service)).service(service);
const partition = typedNode.partition(1, map);
const writers: Record<CaseName, (key: string) => Promise<unknown>> = {
  raw: () => rawNode.replicate(1, 'put', bytes),
  typed: (key) => partition.replicate({ key, value }),
  routed: (key) => typedNode.route(key, map).replicate({ key, value }),
  retried: (key) => typedNode.route(key, map).replicate({ key, value }, { retry: true }),
  service: (key) => handle.put({ key, value }),
};

const cases = names.map((name) => ({ name, rounds: [] as number[] }));
for (let round = -warmUpRounds; round < repeat; round++) {
  for (const { name, rounds } of round % 2 === 0 ? cases : cases.toReversed()) {
    const micros = await measure(writers[name]);
    if (round >= 0) rounds.push(micros);
  }
}
for (const { name, rounds } of cases) report(name, rounds);

async function openLeader(
  stateMachine: NonNullable<NodeOptions['stateMachine']>,
): Promise<KommanderNode> {
  const network = memoryNetwork();
  const members = { a: '127.0.0.1:1', b: '127.0.0.1:2', c: '127.0.0.1:3' };
  const opening = Object.entries(members).map(([nodeId, listen]) =>
    openNode({
      nodeId,
      listen,
      wal: memoryWal(),
      transport: network.transport(),
      discovery: staticDiscovery(members),
      stateMachine,
    }),
  );
  const nodes = (await Promise.all(opening)).map((node) => stack.use(node));
  const leaderId = await must(nodes[0], 'there are nodes').waitForLeader(1, { timeoutMs: 30_000 });
  return must(
    nodes.find(({ nodeId }) => nodeId === leaderId),
    'the leader is a member',
  );
}

/**
 * @returns microseconds of CPU time per write, those of the garbage collector's threads included
 */
async function measure(write: (key: string) => Promise<unknown>): Promise<number> {
  const usage = process.cpuUsage();
  let count = 0;
  const keepWriting = async (): Promise<void> => {
    while (count < writeCount) await write(keys[count++ % keys.length] as string);
  };
  await Promise.all(Array.from({ length: inFlight }, keepWriting));
  const { user, system } = process.cpuUsage(usage);
  return (user + system) / count;
}

function report(name: CaseName, rounds: readonly number[]): void {
  const cells = [name.padEnd(8), `${median(rounds).toFixed(1).padStart(6)} µs`];
  const raw = cases.find((each) => each.name === 'raw')?.rounds;
  if (raw !== undefined) {
    // Round by round, because the machine's speed drifts.
    const ratio = median(rounds.map((micros, at) => micros / (raw[at] as number)));
    const goal = goals[name];
    cells.push(`${ratio.toFixed(2).padStart(6)} × raw`);
    if (goal !== undefined) cells.push(`goal ${goal}: ${ratio > goal ? 'MISSED' : 'met'}`);
    if (ratio > (goal ?? Infinity)) process.exitCode = 1;
  }
  console.log(cells.join('  '));
}

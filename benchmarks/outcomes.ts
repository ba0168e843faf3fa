// What does it cost to compare the outcomes of commands? The CPU time of a write, with three nodes
// in this process and the callers on the leader. Each command returns an object and emits an event.
// Rounds with and without the comparison take turns in one cluster, and the median of their ratios
// counts. Rounds are short, so that checkpoints do not decide. That leaves out the five calls a
// second to each peer too. Expected: under 3 %.
//
//   npm run bench -- outcomes [--cases memory,sqlite] [--writes 512] [--repeat 201]

import process from 'node:process';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { type CommandContext, defineMachine, openNode, type StateMachine } from '../src/index.ts';
import { type Database, sqlite } from '../src/sqlite/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import type { Instance } from '../src/typed/instance.ts';
import { instanceOf } from '../src/typed/machine.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import { median } from './support/statistics.ts';

const caseNames = ['memory', 'sqlite'] as const;
const { values } = parseArgs({
  options: {
    cases: { type: 'string', default: caseNames.join() },
    writes: { type: 'string', default: '512' },
    repeat: { type: 'string', default: '201' },
  },
});
const writeCount = numberOf('writes', values.writes, { min: 1, max: 10_000_000 });
const repeat = numberOf('repeat', values.repeat, { min: 1, max: 1_000 });
const inFlight = 512;
const warmUpRounds = 30;
const value = 'v'.repeat(66);

function serviceOf<State extends object>(
  initial: () => State,
  put: (state: State, key: string) => void,
) {
  return defineMachine({
    initial,
    commands: {
      put(state: State, { key }: { key: string; value: string }, { emit }: CommandContext) {
        put(state, key);
        emit('put', { key });
        return { key, isStored: true };
      },
    },
    journal: { keptMs: 1_000 },
  });
}

const services = {
  memory: serviceOf<object>(
    () => new Map(),
    (state, key) => (state as Map<string, string>).set(key, value),
  ),
  sqlite: serviceOf<object>(
    sqlite({ schema: 'CREATE TABLE pairs (key TEXT PRIMARY KEY, value TEXT)' }),
    (db, key) => (db as Database).run('REPLACE INTO pairs VALUES (?, ?)', key, value),
  ),
};

for (const name of choicesOf('cases', values.cases, caseNames)) {
  await using stack = new AsyncDisposableStack();
  const measure = await opened(stack, services[name]);
  const [on, off] = [() => measure(true), () => measure(false)];
  const rounds: { on: number; off: number }[] = [];
  for (let round = -warmUpRounds; round < repeat; round++) {
    const micros =
      round % 2 === 0 ? { on: await on(), off: await off() } : { off: await off(), on: await on() };
    if (round >= 0) rounds.push(micros);
  }
  const percent = 100 * (median(rounds.map((each) => each.on / each.off)) - 1);
  const without = median(rounds.map((each) => each.off)).toFixed(1);
  console.log(`${name.padEnd(8)} ${without} µs without, ${percent.toFixed(1)} % more with`);
}

/** @returns a function that runs a round, and resolves with its microseconds per write */
async function opened(
  stack: AsyncDisposableStack,
  service: typeof services.memory,
): Promise<(isCompared: boolean) => Promise<number>> {
  const hashers = new Map<Instance<unknown>, Instance<unknown>['hasher']>();
  const stateMachine = (): StateMachine => {
    const machine = service();
    const instance = must(instanceOf(machine), 'the machine is typed');
    hashers.set(instance, instance.hasher);
    return machine;
  };
  const network = memoryNetwork();
  const members = { a: '127.0.0.1:1', b: '127.0.0.1:2', c: '127.0.0.1:3' };
  const opening = Object.entries(members).map(([nodeId, listen]) => {
    const adapters = { wal: memoryWal(), transport: network.transport() };
    return openNode({ nodeId, listen, members, ...adapters, stateMachine, logger() {} });
  });
  const nodes = (await Promise.all(opening)).map((node) => stack.use(node));
  const leaderId = await must(nodes[0], 'there are nodes').waitForLeader(1, { timeoutMs: 30_000 });
  const leader = must(
    nodes.find(({ nodeId }) => nodeId === leaderId),
    'the leader is a member',
  );
  const route = leader.route('', service);
  const put = (input: { key: string; value: string }): Promise<unknown> =>
    route.replicate({ name: 'put', input }, { retry: true });
  return async (isCompared) => {
    for (const [instance, hasher] of hashers) instance.hasher = isCompared ? hasher : undefined;
    const usage = process.cpuUsage();
    let count = 0;
    const keepWriting = async (): Promise<void> => {
      while (count < writeCount) await put({ key: `customer-${count++ % 1_024}`, value });
    };
    await Promise.all(Array.from({ length: inFlight }, keepWriting));
    const { user, system } = process.cpuUsage(usage);
    return (user + system) / count;
  };
}

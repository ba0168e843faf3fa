// What does it cost to compare the outcomes of commands? The CPU time of a write, with three nodes
// in this process and the callers on the leader. Each command returns an object and emits an event.
// Rounds with and without the comparison take turns in one cluster. Each is one batch, so short
// that both kinds meet the same noise. The median of their ratios counts, with its interval of
// confidence. That leaves out checkpoints, and the five calls a second to each peer. Expected:
// under 3 %. With `--control` no round compares, so the interval should hold 0.
//
//   npm run bench -- outcomes [--cases memory,sqlite] [--writes 128] [--seconds 24] [--control]

import process from 'node:process';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { seededRandom } from '../src/base/random.ts';
import { type CommandContext, defineMachine, openNode, type StateMachine } from '../src/index.ts';
import type { Instance } from '../src/services/instance.ts';
import { instanceOf } from '../src/services/machine.ts';
import { type Database, sqlite } from '../src/sqlite/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import { median } from './support/statistics.ts';

const caseNames = ['memory', 'sqlite'] as const;
const { values } = parseArgs({
  options: {
    cases: { type: 'string', default: caseNames.join() },
    writes: { type: 'string', default: '128' },
    seconds: { type: 'string', default: '24' },
    control: { type: 'boolean', default: false },
  },
});
const writeCount = numberOf('writes', values.writes, { min: 1, max: 10_000_000 });
const seconds = numberOf('seconds', values.seconds, { min: 1, max: 3_600 });
const pairsMin = 10;
const warmUpShare = 0.2;
const random = seededRandom(1);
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
  const [on, off] = [() => measure(!values.control), () => measure(false)];
  const pairs: { on: number; off: number }[] = [];
  const startMs = performance.now();
  for (let share = 0; share < 1 || pairs.length < pairsMin;) {
    // A fixed order could fall into step with the collector or with the log's batches.
    const micros =
      random.below(2) === 0
        ? { on: await on(), off: await off() }
        : { off: await off(), on: await on() };
    if (share >= warmUpShare) pairs.push(micros);
    share = (performance.now() - startMs) / (1_000 * seconds);
  }
  const without = median(pairs.map((each) => each.off));
  const percents = pairs.map((each) => 100 * (each.on / each.off - 1)).sort((a, b) => a - b);
  // The number of rounds below the true median is binomial, whatever the noise is like.
  const lowAt = Math.max(0, Math.floor(percents.length / 2 - 0.98 * Math.sqrt(percents.length)));
  const [low, high] = [percents[lowAt], percents.at(-1 - lowAt)].map((each) => each?.toFixed(1));
  console.log(
    `${name.padEnd(8)} ${without.toFixed(1)} µs without, ${median(percents).toFixed(1)} % more with (95 %: ${low} to ${high}; ${pairs.length} pairs)`,
  );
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
  let keyCount = 0;
  return async (isCompared) => {
    for (const [instance, hasher] of hashers) instance.hasher = isCompared ? hasher : undefined;
    const usage = process.cpuUsage();
    await Promise.all(
      Array.from({ length: writeCount }, () =>
        put({ key: `customer-${keyCount++ % 1_024}`, value }),
      ),
    );
    const { user, system } = process.cpuUsage(usage);
    return (user + system) / writeCount;
  };
}

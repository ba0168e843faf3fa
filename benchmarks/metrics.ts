// What metrics and traces cost where a write is cheapest: 16 B, three nodes in one process, no disk
// and no network. The cases take turns in short rounds in the same cluster, and each round is
// compared with its neighbour without probes. It fails unless the cost of metrics is certainly
// below the goal.
//
//   npm run bench -- metrics [--rounds 3000] [--in-flight 512] [--call write|route|read] [--partitions 1]

import { registerHooks } from 'node:module';
import { parseArgs } from 'node:util';
import { context, metrics, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { MeterProvider } from '@opentelemetry/sdk-metrics';
import { TracerProvider } from '@opentelemetry/sdk-trace';
import { assert, must } from '../src/base/assert.ts';
import { seededRandom } from '../src/base/random.ts';
import { staticDiscovery } from '../src/discovery/static.ts';
import { metricsAnswer } from '../src/http/operators/metrics/exposition.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { PulledMetrics } from '../test/support/pulled-metrics.ts';
import { choiceOf, numberOf } from './support/arguments.ts';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '3000' },
    'in-flight': { type: 'string', default: '512' },
    call: { type: 'string', default: 'write' },
    partitions: { type: 'string', default: '1' },
  },
});
const rounds = numberOf('rounds', values.rounds, { min: 10, max: 100_000 });
const inFlight = numberOf('in-flight', values['in-flight'], { min: 1, max: 4_096 });
const partitions = numberOf('partitions', values.partitions, { min: 1, max: 10_000 });
const goalPercent = 2;
const warmUpRounds = 100;

// The product has no switch for its probes, so they get one as they are loaded.
const probes = { isOff: false, none: { trace: undefined, succeed() {}, fail() {} } };
Object.assign(globalThis, { probes });
registerHooks({
  load(url, loading, next) {
    const loaded = next(url, loading);
    if (!url.endsWith('/telemetry/probes.ts')) return loaded;
    const source = Buffer.from(loaded.source as Uint8Array)
      .toString()
      .replace(
        /function (?:writeProbe|readProbe|noteDuration).*/g,
        '$& if (probes.isOff) return probes.none;',
      )
      .replace(/function probed.*/, '$& if (probes.isOff) return outcome;');
    return { ...loaded, source };
  },
});
const { nodeOf, openLayers } = await import('../src/whole-node/node.ts');

context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
metrics.setGlobalMeterProvider(new MeterProvider({ readers: [new PulledMetrics()] }));
trace.setGlobalTracerProvider(new TracerProvider());

const members = { a: '127.0.0.1:1', b: '127.0.0.1:2', c: '127.0.0.1:3' };
const network = memoryNetwork();
const hosts = await Promise.all(
  Object.entries(members).map(([nodeId, listen]) => {
    const adapters = {
      wal: memoryWal(),
      transport: network.transport(),
      discovery: staticDiscovery(members),
    };
    const stateMachine = () => ({ apply() {}, snapshot: () => new Uint8Array(1), restore() {} });
    return openLayers({ nodeId, listen, members, partitions, stateMachine, ...adapters }, nodeOf);
  }),
);
const nodes = hosts.map(nodeOf);
const connected = hosts.map(({ telemetry }) => ({ ...telemetry }));
const first = must(nodes[0], 'there are nodes');
for (const id of first.partitionIds()) await first.waitForLeader(id, { timeoutMs: 120_000 });
const partitionId = first.partitionOf('key');
const leader = must(
  nodes.find((node) => node.isLeader(partitionId)),
  'a node leads',
);
const data = new Uint8Array(16);
const call = {
  write: () => leader.replicate(partitionId, 'bench', data),
  route: () => leader.route('key').replicate('bench', data),
  read: () => leader.read(partitionId),
}[choiceOf('call', values.call, ['write', 'route', 'read'])];

/** Each includes those before it. */
const Level = { none: 0, meters: 1, sdkMetrics: 2, sdkTraces: 3, allTraced: 4 } as const;
const cases = [
  { name: 'no probes (the noise)', level: Level.none, hasGoal: false },
  { name: 'meters, as for GET /metrics', level: Level.meters, hasGoal: true },
  { name: 'OpenTelemetry, metrics', level: Level.sdkMetrics, hasGoal: true },
  { name: 'and a tracer provider', level: Level.sdkTraces, hasGoal: false },
  { name: 'and a span for every write', level: Level.allTraced, hasGoal: false },
];

// Durations reach the SDK in rare bursts, which a median would miss. So each round is charged for
// its share.
const recordMicros =
  (await cpuMicros(async () => {
    for (let count = 0; count < 100_000; count++) connected[0]?.instruments?.record('sync', 1);
  })) / 100_000;

const random = seededRandom(1);
for (const { name, level, hasGoal } of cases) {
  const percents: number[] = [];
  const bares: number[] = [];
  for (let round = -warmUpRounds; round < rounds; round++) {
    // In random order, so that garbage collections and checkpoints do not fall into step with one
    // side.
    const before = random.below(2) === 0 ? await microsPerCall(Level.none) : undefined;
    const own = await microsPerCall(level);
    const bare = before ?? (await microsPerCall(Level.none));
    if (round < 0) continue;
    percents.push(100 * (own / bare - 1));
    bares.push(bare);
  }
  // The 95 % confidence interval of a median.
  const [low = 0, cost = 0, high = 0] = [-0.98, 0, 0.98].map((z) =>
    quantile(percents, 0.5 + z / Math.sqrt(rounds)),
  );
  const isMissed = hasGoal && high >= goalPercent;
  const miss = low < goalPercent ? 'UNDECIDED, take more rounds' : 'MISSED';
  const verdict = hasGoal ? `  goal ${goalPercent} %: ${isMissed ? miss : 'met'}` : '';
  const base = `${quantile(bares, 0.5).toFixed(2)} µs`;
  console.log(
    `${name.padEnd(28)}${cost.toFixed(1).padStart(6)} % (${low.toFixed(1)} to ${high.toFixed(1)}) of ${base}${verdict}`,
  );
  if (isMissed) process.exitCode = 1;
}
const scrapes: number[] = [];
while (scrapes.length < 21) scrapes.push(await cpuMicros(() => metricsAnswer(leader.metrics())));
console.log(`one scrape: ${(quantile(scrapes, 0.5) / 1_000).toFixed(1)} ms`);
await Promise.all(nodes.map((node) => node.close()));

async function microsPerCall(level: number): Promise<number> {
  probes.isOff = level === Level.none;
  for (const [at, { telemetry }] of hosts.entries()) {
    telemetry.instruments = level >= Level.sdkMetrics ? connected[at]?.instruments : undefined;
    telemetry.traceWrite = level >= Level.sdkTraces ? connected[at]?.traceWrite : undefined;
  }
  const counted = (): number =>
    hosts.reduce((sum, { meters }) => sum + meters.writes.count + meters.reads.count, 0);
  const [before, timedBefore] = [counted(), timedCount()];
  const micros = await cpuMicros(() =>
    level === Level.allTraced ? trace.getTracer('bench').startActiveSpan('load', load) : load(),
  );
  assert((counted() === before) === probes.isOff, 'the switch of the probes works');
  const share = level >= Level.sdkMetrics ? (timedCount() - timedBefore) * recordMicros : 0;
  return (micros + share) / inFlight;
}

function timedCount(): number {
  const histograms = hosts.flatMap(({ meters }) => Object.values(meters.durations));
  return histograms.reduce((sum, { count }) => sum + count, 0);
}

/** One batch: so short that most have no garbage collection. The median leaves the others out. */
function load(): Promise<unknown> {
  return Promise.all(Array.from({ length: inFlight }, () => call()));
}

async function cpuMicros(work: () => Promise<unknown>): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

function quantile(samples: readonly number[], share: number): number {
  return must(samples.toSorted((a, b) => a - b)[Math.floor(share * samples.length)], 'a sample');
}

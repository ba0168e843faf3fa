// The key-value server with `kommander/client`, against etcd with `etcd3`: puts and linearizable
// gets of 1,024 keys, from this process. `plain` is our client without batches, one HTTP request
// for each call. `floor` is our client with a server that only replicates the bytes of puts. The
// `service` client calls a command and a query of a service that keeps the same values in a `Map`.
// The cases take turns, and each reports its median.
//
//   npm run bench -- http [--clients etcd,kommander,service,plain,floor] [--calls put,get] [--in-flight 1,64,512] [--bytes 16]
//     [--partitions N] [--compare COMMIT|PACKAGE.tgz] [--milliseconds 1000] [--warm-up 3000] [--repeat 3] [--profile DIRECTORY]

import { spawnSync } from 'node:child_process';
import { basename, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { Etcd3 } from 'etcd3';
import { assert } from '../src/base/assert.ts';
import type { ClientOptions, createClient } from '../src/client/with-recipes.ts';
import { usualPartitionCount } from '../src/server/options/cluster.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import {
  etcdLeader,
  type HttpCluster,
  type ServerSettings,
  startEtcd,
  startFloor,
  startServers,
} from './support/http-clusters.ts';
import { noLatencies, noteLatency, quantileMs } from './support/latencies.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';
import type { store } from './support/value-service.ts';

const { values } = parseArgs({
  options: {
    clients: { type: 'string', default: 'etcd,kommander,service,plain,floor' },
    calls: { type: 'string', default: 'put,get' },
    'in-flight': { type: 'string', default: '1,64,512' },
    bytes: { type: 'string', default: '16' },
    partitions: { type: 'string' },
    compare: { type: 'string' },
    milliseconds: { type: 'string', default: '1000' },
    'warm-up': { type: 'string', default: '3000' },
    repeat: { type: 'string', default: '3' },
    profile: { type: 'string' },
  },
});
const names = choicesOf('clients', values.clients, [
  'etcd',
  'kommander',
  'service',
  'plain',
  'floor',
]);
const calls = choicesOf('calls', values.calls, ['put', 'get']);
const inFlights = values['in-flight']
  .split(',')
  .map((each) => numberOf('in-flight', each, { min: 1, max: 4_096 }));
const value = 'v'.repeat(numberOf('bytes', values.bytes, { min: 0, max: 1_048_576 }));
const roundMs = numberOf('milliseconds', values.milliseconds, { min: 100, max: 30_000 });
const warmUpMs = numberOf('warm-up', values['warm-up'], { min: 100, max: 60_000 });
const repeat = numberOf('repeat', values.repeat, { min: 1, max: 100 });
if (names.includes('etcd') && spawnSync('etcd', ['--version']).error)
  throw new Error('etcd is not installed: install it, or give --clients kommander,plain');

const keys = Array.from({ length: 1_024 }, (_, at) => `bench/${at}`);

interface Contender {
  readonly name: string;
  readonly cluster: HttpCluster;
  readonly put: (key: string) => PromiseLike<unknown>;
  readonly get: (key: string) => PromiseLike<unknown>;
}

interface Case {
  readonly contender: Contender;
  readonly call: (typeof calls)[number];
  readonly inFlight: number;
  readonly rounds: Round[];
}

/** Calls per second, and CPU time per call. */
type Round = Readonly<Record<'rate' | 'p99Ms' | 'clientMicros' | 'serverMicros', number>>;

await withStoreRoot('http', async (directory) => {
  await using stack = new AsyncDisposableStack();
  const contenders = await openContenders(stack, directory);
  for (const { put } of contenders)
    for (let at = 0; at < keys.length; at += 64)
      await Promise.all(keys.slice(at, at + 64).map(put));
  const cases = calls.flatMap((call) =>
    inFlights.flatMap((inFlight) =>
      contenders
        .filter(({ name }) => name !== 'floor' || call === 'put')
        .map((contender): Case => ({ contender, call, inFlight, rounds: [] })),
    ),
  );
  for (const each of cases) await measure(each, warmUpMs);
  for (let round = 0; round < repeat; round++)
    for (const each of cases) each.rounds.push(await measure(each, roundMs));
  printRow([
    'call',
    'in flight',
    'client',
    'calls/s',
    'spread',
    'p99 ms',
    'client µs',
    'server µs',
  ]);
  for (const each of cases) report(each, cases);
});

async function openContenders(
  stack: AsyncDisposableStack,
  directory: string,
): Promise<Contender[]> {
  const { partitions, profile, compare } = values;
  const flags = ['--wal=segment', ...(partitions ? [`--partitions=${partitions}`] : [])];
  const nodeFlags = profile ? ['--cpu-prof', `--cpu-prof-dir=${profile}`] : [];
  const library = join(import.meta.dirname, '../dist');
  const settings = { library, flags, nodeFlags };
  const servers = stack.use(await startServers(directory, settings));
  const open = async (name: (typeof names)[number]): Promise<Contender> => {
    if (name === 'etcd') return await openEtcd(stack, directory);
    if (name === 'service') return await openService(stack, directory, settings);
    if (name !== 'floor')
      return await withClient({ name, cluster: servers, library }, { batch: name !== 'plain' });
    const cluster = stack.use(await startFloor(directory));
    return await withClient({ name, cluster, library }, { urls: cluster.urls.slice(0, 1) });
  };
  const contenders = await Promise.all(names.map(open));
  if (compare === undefined) return contenders;
  const home = join(directory, 'other');
  const other = { library: libraryOfRelease(compare, home), flags, nodeFlags: [] };
  const cluster = stack.use(await startServers(home, other));
  const name = basename(compare);
  return [...contenders, await withClient({ name, cluster, library: other.library }, {})];
}

async function withClient(
  { name, cluster, library }: Pick<Contender, 'name' | 'cluster'> & { readonly library: string },
  options: Partial<ClientOptions>,
): Promise<Contender> {
  const url = pathToFileURL(join(library, 'client/index.js'));
  const module = (await import(url.href)) as { readonly createClient: typeof createClient };
  const client = module.createClient({ urls: cluster.urls, ...options });
  return { name, cluster, put: (key) => client.put(key, value), get: (key) => client.get(key) };
}

async function openService(
  stack: AsyncDisposableStack,
  directory: string,
  settings: ServerSettings,
): Promise<Contender> {
  // As many as the keys have.
  const partitions = `--partitions=${values.partitions ?? usualPartitionCount}`;
  const flags = [
    '--wal=segment',
    partitions,
    join(import.meta.dirname, 'support/value-service.ts'),
  ];
  const cluster = stack.use(await startServers(join(directory, 'service'), { ...settings, flags }));
  const url = pathToFileURL(join(settings.library, 'client/with-recipes.js'));
  const module = (await import(url.href)) as { readonly createClient: typeof createClient };
  const service = module.createClient({ urls: cluster.urls }).service<typeof store>('store');
  return { name: 'service', cluster, put: (key) => service.put({ key, value }), get: service.get };
}

async function openEtcd(stack: AsyncDisposableStack, directory: string): Promise<Contender> {
  const cluster = stack.use(await startEtcd(directory));
  const client = new Etcd3({ hosts: await etcdLeader(cluster) });
  stack.defer(() => client.close());
  return {
    name: 'etcd',
    cluster,
    put: (key) => client.put(key).value(value).exec(),
    get: (key) => client.get(key).buffer(),
  };
}

/** A closed loop. Rejects if a call fails. */
async function measure({ contender, call, inFlight }: Case, durationMs: number): Promise<Round> {
  const latencies = noLatencies();
  const [serverMs, usage, startMs] = [
    contender.cluster.cpuMs(),
    process.cpuUsage(),
    performance.now(),
  ];
  let count = 0;
  const keepCalling = async (): Promise<void> => {
    for (let nowMs = performance.now(); nowMs - startMs < durationMs; ) {
      const sinceMs = nowMs;
      const answer = await contender[call](keys[count++ % keys.length] as string);
      assert(Boolean(answer), 'every key has a value');
      nowMs = performance.now();
      noteLatency(latencies, nowMs - sinceMs);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, keepCalling));
  const { user, system } = process.cpuUsage(usage);
  return {
    rate: (1_000 * count) / (performance.now() - startMs),
    clientMicros: (user + system) / count,
    serverMicros: (1_000 * (contender.cluster.cpuMs() - serverMs)) / count,
    p99Ms: quantileMs(latencies, 0.99),
  };
}

function report(measured: Case, cases: readonly Case[]): void {
  const { contender, call, inFlight, rounds } = measured;
  const { name } = contender;
  const rate = medianOf(measured, 'rate');
  const rates = rounds.map((round) => round.rate);
  const alike = cases.filter((each) => each.inFlight === inFlight && each !== measured);
  const etcd = alike.find((each) => each.call === call && each.contender.name === 'etcd');
  const puts = alike.find((each) => each.call === 'put' && each.contender === contender);
  const release = basename(values.compare ?? '');
  const compared = alike.find((each) => each.call === call && each.contender.name === release);
  const own = alike.find((each) => each.call === call && each.contender.name === 'kommander');
  const ratioTo = (other: Case | undefined, what: string): string[] => {
    if (other === undefined) return [];
    // Round by round, because the machine's speed drifts.
    const ratio = median(rates.map((each, at) => each / (other.rounds[at] as Round).rate));
    return [`${ratio.toFixed(2).padStart(6)} × ${what}`];
  };
  printRow([
    ...[call, `${inFlight}`, name, Math.round(rate).toLocaleString('en')],
    `${Math.round((100 * (Math.max(...rates) - Math.min(...rates))) / rate)}%`,
    medianOf(measured, 'p99Ms').toFixed(1),
    medianOf(measured, 'clientMicros').toFixed(0),
    medianOf(measured, 'serverMicros').toFixed(0),
    ...ratioTo(etcd, 'etcd'),
    ...ratioTo(puts, 'puts'),
    ...(name === 'service' && own ? [...ratioTo(own, 'kommander'), cpuRatio(measured, own)] : []),
    ...ratioTo(name === 'kommander' ? compared : undefined, release),
    ...(name === 'kommander' && compared ? [cpuRatio(measured, compared)] : []),
  ]);
}

/** How many calls get by with the CPU time that all processes of `other` take for one. */
function cpuRatio({ rounds }: Case, other: Case): string {
  const microsOf = (round: Round): number => round.clientMicros + round.serverMicros;
  const ratios = rounds.map((round, at) => microsOf(other.rounds[at] as Round) / microsOf(round));
  return `, ${median(ratios).toFixed(2)} × by CPU time`;
}

function printRow([first = '', ...cells]: readonly string[]): void {
  console.log(first.padEnd(4) + cells.map((cell) => cell.padStart(11)).join(''));
}

function medianOf({ rounds }: Case, figure: keyof Round): number {
  return median(rounds.map((round) => round[figure]));
}

// How near is a call to the physical limit across zones and regions? Three servers of Kommander and
// three of etcd run behind delayed links and disks, under an open-loop load. benchmarks/README.md
// has the method. It needs Linux, `etcd`, `strace`, and the permission to trace.
//
//   npm run bench -- distance [--across zones,regions] [--rate 500] [--seconds 2] [--repeat 3]
//     [--warm-up 3] [--sync-ms 2] [--flags='--transport=rest'] [--compare COMMIT|PACKAGE.tgz]

import { execFileSync, spawnSync } from 'node:child_process';
import { basename, join } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { choicesOf, durationMsOf, numberOf } from './support/arguments.ts';
import { delayingLink, measureRoundTrip } from './support/delaying-link.ts';
import { markdownOf } from './support/figures.ts';
import {
  etcdLeader,
  type HttpCluster,
  type Surroundings,
  serverLeader,
  startEtcd,
  startServers,
} from './support/http-clusters.ts';
import { type Latencies, mergeLatencies, quantileMs } from './support/latencies.ts';
import { describeMachine } from './support/machine-load.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { type SideProcess, starterOf } from './support/process-sides.ts';
import { rounded } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

interface Side {
  readonly name: string;
  /** The compiled sources, for Kommander's client. */
  readonly library: string;
  start(directory: string, surroundings: Surroundings): Promise<HttpCluster>;
  leader(cluster: HttpCluster): Promise<string>;
}

/** The processes that call one cluster. */
interface Callers {
  readonly leader: SideProcess;
  readonly follower: SideProcess;
  checkLeader(): Promise<void>;
}

const roundTripsMs = { zones: 1, regions: 60 };
/** Each with the round trips and syncs that Raft needs for it. */
const cases = [
  { name: 'write on the leader', load: 'put', at: 'leader', roundTrips: 1, syncs: 1 },
  { name: 'write on a follower', load: 'put', at: 'follower', roundTrips: 2, syncs: 1 },
  { name: 'read on the leader', load: 'get', at: 'leader', roundTrips: 1, syncs: 0 },
  { name: 'read on a follower', load: 'get', at: 'follower', roundTrips: 1, syncs: 0 },
] as const;

const { values } = parseArgs({
  options: {
    across: { type: 'string', default: 'zones,regions' },
    rate: { type: 'string', default: '500' },
    seconds: { type: 'string', default: '2' },
    repeat: { type: 'string', default: '3' },
    'warm-up': { type: 'string', default: '3' },
    'sync-ms': { type: 'string', default: '2' },
    flags: { type: 'string' },
    compare: { type: 'string' },
  },
});
const distances = choicesOf('across', values.across, ['zones', 'regions']);
const perSecond = numberOf('rate', values.rate, { min: 10, max: 100_000 });
const roundMs = durationMsOf('seconds', values.seconds);
const roundCount = numberOf('repeat', values.repeat, { min: 1, max: 100 });
const warmUpMs = durationMsOf('warm-up', values['warm-up']);
const syncDelayMs = numberOf('sync-ms', values['sync-ms'], { min: 1, max: 100 });
for (const program of ['etcd', 'strace'])
  if (spawnSync(program, ['--version']).error) throw new Error(`${program} is not installed`);

/**
 * The server stays our child (`-D`). A thread stops at every system call until it has made a traced
 * one, so two are traced with which the threads of glibc and of Go begin.
 */
const straceFlags = [
  ...['-D', '-f', '--seccomp-bpf', '-qq', '-o', '/dev/null'],
  ...['-e', 'trace=fsync,fdatasync,set_robust_list,sigaltstack'],
  ...['-e', `inject=fsync,fdatasync:delay_exit=${syncDelayMs * 1_000}`],
];

await withStoreRoot('distance', async (root) => {
  const etcd: Side = { name: 'etcd', library: '', start: startEtcd, leader: etcdLeader };
  const sides = [kommander('Kommander', join(import.meta.dirname, '../dist')), etcd];
  if (values.compare !== undefined) {
    const library = libraryOfRelease(values.compare, join(root, 'other'));
    sides.push(kommander(basename(values.compare), library));
  }
  console.log(`${describeMachine(root)}; ${perSecond} calls a second`);
  const rows: string[][] = [];
  for (const distance of distances) rows.push(...(await rowsOf(distance, sides, root)));
  const heads = sides.flatMap(({ name }) => [`${name}: p50`, 'p99']);
  console.log(markdownOf(['across', 'call', 'limit', ...heads], rows));
});

function kommander(name: string, library: string): Side {
  const flags = ['--partitions=1', ...(values.flags?.split(' ') ?? [])];
  return {
    name,
    library,
    start: (directory, surroundings) =>
      startServers(directory, { library, flags, nodeFlags: [] }, surroundings),
    leader: serverLeader,
  };
}

async function rowsOf(
  distance: keyof typeof roundTripsMs,
  sides: readonly Side[],
  root: string,
): Promise<string[][]> {
  const roundTripMs = await measureRoundTrip(roundTripsMs[distance]);
  const syncMs = measureDelayedSync(root);
  console.log(`${distance}: R = ${rounded(roundTripMs)} ms, S = ${rounded(syncMs)} ms`);
  await using stack = new AsyncDisposableStack();
  const surroundings: Surroundings = {
    proxy: async (listen) => stack.use(await delayingLink(listen, roundTripsMs[distance])).endpoint,
    wrapper: ['strace', ...straceFlags],
  };
  const callers: Callers[] = [];
  for (const [at, side] of sides.entries()) {
    const cluster = stack.use(await side.start(join(root, `${distance}-${at}`), surroundings));
    callers.push(await startCallers(stack, side, cluster));
  }
  const rows: string[][] = [];
  for (const { name, load, at, roundTrips, syncs } of cases) {
    const limitMs = roundTrips * roundTripMs + syncs * syncMs;
    const processes = callers.map((each) => each[at]);
    const cells = (await measure(processes, load))
      .flatMap((latencies) => [0.5, 0.99].map((share) => quantileMs(latencies, share)))
      .map((ms) => `${(ms / limitMs).toFixed(2)} (${rounded(ms)} ms)`);
    for (const each of callers) await each.checkLeader();
    console.error(`  ${name}  ${cells.join('  ')}`);
    rows.push([distance, name, `${rounded(limitMs)} ms`, ...cells]);
  }
  return rows;
}

/** The real disk and the tracing add to the delay. */
function measureDelayedSync(directory: string): number {
  const program = `
    import { measureRawSync } from ${JSON.stringify(import.meta.resolve('./support/raw-sync.ts'))};
    process.stdout.write(String(measureRawSync(process.argv[1], 500)));`;
  const command = [process.execPath, '--input-type=module', '--eval', program, directory];
  return Number(execFileSync('strace', [...straceFlags, ...command]));
}

async function startCallers(
  stack: AsyncDisposableStack,
  side: Side,
  cluster: HttpCluster,
): Promise<Callers> {
  const { name, library } = side;
  const start = async (url: string): Promise<SideProcess> => {
    const caller = starterOf(stack, 'http')(name);
    await caller.ask('open', { side: name, library, urls: [url], valueBytes: 100 });
    await caller.ask('prepare');
    return caller;
  };
  const leaderUrl = await side.leader(cluster);
  const followerUrl = cluster.urls.find((url) => url !== leaderUrl);
  return {
    leader: await start(leaderUrl),
    follower: await start(must(followerUrl, 'a leader has followers')),
    async checkLeader() {
      if ((await side.leader(cluster)) !== leaderUrl)
        throw new Error(
          `the leader of ${name} has changed: use a quieter machine or a lower --rate`,
        );
    },
  };
}

/** The callers take turns, in an order that is reversed after every round. */
async function measure(callers: readonly SideProcess[], load: string): Promise<Latencies[]> {
  for (const caller of callers) await caller.ask('openLoop', { load, perSecond, ms: warmUpMs });
  const turns = callers.map((caller) => ({ caller, rounds: [] as Latencies[] }));
  for (let round = 0; round < roundCount; round++)
    for (const { caller, rounds } of round % 2 === 0 ? turns : turns.toReversed())
      rounds.push(await caller.ask('openLoop', { load, perSecond, ms: roundMs }));
  return turns.map(({ rounds }) => mergeLatencies(rounds));
}

// A product on PostgreSQL beside clusters of three nodes. All sides run at once. Case by case they
// warm up, and then get the load in turns, in an order that is reversed after every round.

import { chmodSync, mkdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { choicesOf, numberOf, reportUsage } from './arguments.ts';
import { freeEndpoints, NodeProcess } from './cluster-processes.ts';
import { printProfiles } from './cpu-profile.ts';
import { describeMachine } from './machine-load.ts';
import { libraryOfRelease } from './other-release.ts';
import { installedPeers } from './peer-packages.ts';
import { startPostgres } from './postgres-cluster.ts';
import type { Measured, SideRequests } from './side-process.ts';
import { median, rounded, sum } from './statistics.ts';
import { withStoreRoot } from './store-root.ts';

export interface Contest {
  /** Its processes run `NAME-process.ts`. */
  readonly name: string;
  /** Descriptions by name. The first side is the peer; the side `client` calls from elsewhere. */
  readonly sides: Record<string, string>;
  readonly loads: Record<string, string>;
  readonly peerPackages: readonly string[];
}

type Process = NodeProcess<SideRequests>;

interface Side {
  readonly name: string;
  /** The callers are in the first. */
  readonly processes: readonly [Process, ...Process[]];
  readonly serversCpuMs?: () => number;
}

type Round = Measured & { readonly cpuMs: number };

const warmUpSliceMs = 1_000;

/** Reads the command line, measures and prints. */
export async function runContest(contest: Contest): Promise<void> {
  await withStoreRoot(contest.name, async (root) => {
    const { names, loads, inFlights, compare, ...schedule } = settingsOf(contest);
    await using stack = new AsyncDisposableStack();
    console.log(describeMachine(root));
    for (const name of [...names, ...loads])
      console.log(`${name}: ${contest.sides[name] ?? contest.loads[name]}`);
    const releases = [{ suffix: '', library: join(import.meta.dirname, '../../dist') }];
    if (compare !== undefined)
      releases.push({
        suffix: `@${compare}`,
        library: libraryOfRelease(compare, join(root, 'old')),
      });
    const entry = join(import.meta.dirname, `${contest.name}-process.ts`);
    const start = (id: string): Process =>
      stack.adopt(new NodeProcess<SideRequests>(id, false, entry), (each) => each.kill());
    const [peerName] = Object.keys(contest.sides);
    const sides: Side[] = [];
    for (const side of names) {
      if (side !== peerName) {
        // The client of 0.3.0 cannot call services.
        for (const { suffix, library } of side === 'client' ? releases.slice(0, 1) : releases) {
          const data = resolve(root, `${sides.length}`);
          const processes = await openCluster(start, { side, library, data });
          sides.push({ name: side + suffix, processes });
        }
        continue;
      }
      const { url, version, cpuMs } = await startPostgres(stack, reachable(root, side));
      console.log(version);
      const [driver, library] = [start(side), installedPeers(contest.peerPackages)];
      await driver.ask('open', { side, library, urls: [url] });
      sides.push({ name: side, processes: [driver], serversCpuMs: cpuMs });
    }
    for (const { processes } of sides) await processes[0].ask('prepare');
    const head = ['load', 'in flight', 'side', 'per second', 'spread', 'p99 ms', 'CPU µs'];
    printRow([...head, `to ${peerName}`, compare === undefined ? '' : `to ${compare}`]);
    for (const inFlight of inFlights)
      for (const load of loads) {
        const rounds = await alternate(sides, { load, inFlight }, schedule);
        for (const [name, own] of rounds) {
          const others = [name === peerName ? '' : `${peerName}`, `${name}@${compare}`];
          const ratios = others.map((other) => ratioOf(own, rounds.get(other)));
          printRow([load, inFlight, name, ...figuresOf(own), ...ratios]);
        }
      }
    if (schedule.profile !== undefined) printProfiles(schedule.profile);
  }).catch(reportUsage);
}

function settingsOf({ sides, loads }: Contest) {
  const { values } = parseArgs({
    options: {
      sides: { type: 'string', default: Object.keys(sides).join() },
      loads: { type: 'string', default: Object.keys(loads).join() },
      'in-flight': { type: 'string', default: '1,64,512' },
      milliseconds: { type: 'string', default: '500' },
      'warm-up': { type: 'string', default: '2000' },
      repeat: { type: 'string', default: '6' },
      compare: { type: 'string' },
      profile: { type: 'string' },
    },
  });
  return {
    names: choicesOf('sides', values.sides, Object.keys(sides)),
    loads: choicesOf('loads', values.loads, Object.keys(loads)),
    inFlights: values['in-flight']
      .split(',')
      .map((each) => numberOf('in-flight', each, { min: 1, max: 4_096 })),
    roundMs: numberOf('milliseconds', values.milliseconds, { min: 50, max: 30_000 }),
    warmUpMs: numberOf('warm-up', values['warm-up'], { min: 0, max: 600_000 }),
    repeat: numberOf('repeat', values.repeat, { min: 1, max: 1_000 }),
    compare: values.compare,
    profile: values.profile,
  };
}

/** The servers of PostgreSQL may run as another user. */
function reachable(root: string, name: string): string {
  chmodSync(root, 0o711);
  return resolve(root, name);
}

async function openCluster(
  start: (id: string) => Process,
  { side, library, data }: Record<'side' | 'library' | 'data', string>,
): Promise<Side['processes']> {
  const nodes = ['a', 'b', 'c'].map(start);
  const endpoints = await freeEndpoints(nodes.length);
  const members = Object.fromEntries(nodes.map(({ nodeId }, at) => [nodeId, `${endpoints[at]}`]));
  const opened = await Promise.all(
    nodes.map((each) => {
      const { nodeId } = each;
      const node = { nodeId, listen: `${members[nodeId]}`, members, data: join(data, nodeId) };
      return each.ask('open', { side, library, node });
    }),
  );
  const leader = must(nodes[opened.findIndex(({ isLeader }) => isLeader)], 'a node leads');
  const followers = nodes.filter((node) => node !== leader);
  if (side !== 'client') return [leader, ...followers];
  const client = start('client');
  await client.ask('open', { side, library, urls: opened.map(({ url }) => url) });
  return [client, leader, ...followers];
}

async function alternate(
  sides: readonly Side[],
  asked: { readonly load: string; readonly inFlight: number },
  schedule: Pick<ReturnType<typeof settingsOf>, 'warmUpMs' | 'roundMs' | 'repeat' | 'profile'>,
): Promise<Map<string, Round[]>> {
  const { warmUpMs, roundMs, repeat, profile } = schedule;
  const measure = async ({ processes, serversCpuMs }: Side, ms: number): Promise<Round> => {
    const cpuMs = async (): Promise<number> =>
      sum(await Promise.all(processes.map((each) => each.ask('cpuMs')))) + (serversCpuMs?.() ?? 0);
    const beforeMs = await cpuMs();
    const measured = await processes[0].ask('round', { ...asked, ms });
    return { ...measured, cpuMs: (await cpuMs()) - beforeMs };
  };
  for (let restMs = warmUpMs; restMs > 0; restMs -= warmUpSliceMs)
    for (const side of sides) await measure(side, Math.min(restMs, warmUpSliceMs));
  const rounds = new Map(sides.map(({ name }): [string, Round[]] => [name, []]));
  for (let round = 0; round < repeat; round++)
    for (const side of round % 2 === 0 ? sides : sides.toReversed())
      rounds.get(side.name)?.push(await measure(side, roundMs));
  if (profile === undefined) return rounds;
  mkdirSync(profile, { recursive: true });
  for (const side of sides.filter(({ name, serversCpuMs }) => !serversCpuMs && !/@/.test(name))) {
    // The last process is a second follower.
    const some = side.processes.slice(0, -1);
    const name = `${asked.load}-${asked.inFlight}-${side.name}`;
    for (const each of some) await each.ask('startProfile');
    await measure(side, roundMs * repeat);
    for (const [at, each] of some.entries())
      await each.ask('stopProfile', resolve(profile, `${name}-${at}.cpuprofile`));
  }
  return rounds;
}

function rateOf({ count, ms }: Round): number {
  return (1_000 * count) / ms;
}

function figuresOf(rounds: readonly Round[]): (string | number)[] {
  const rates = rounds.map(rateOf);
  return [
    Math.round(median(rates)),
    `${Math.round((100 * (Math.max(...rates) - Math.min(...rates))) / median(rates))} %`,
    rounded(median(rounds.map(({ p99Ms }) => p99Ms))),
    rounded(
      (1_000 * sum(rounds.map(({ cpuMs }) => cpuMs))) / sum(rounds.map(({ count }) => count)),
    ),
  ];
}

/** The median of the rounds' ratios. */
function ratioOf(own: readonly Round[], others: readonly Round[] | undefined): string {
  const ratios = others?.map((other, at) => rateOf(own[at] as Round) / rateOf(other));
  return ratios ? `${median(ratios).toFixed(2)} ×` : '';
}

function printRow(cells: readonly (string | number)[]): void {
  console.log(cells.map((cell, at) => String(cell).padStart(at === 2 ? 18 : 12)).join(''));
}

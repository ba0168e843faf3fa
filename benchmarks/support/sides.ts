// A product on PostgreSQL beside clusters of three nodes: which processes each side has, and which
// cases they run. `turns.ts` measures them. An idle cluster takes a few percent of a core, so our
// sides run one after the other, each in turns with the peer and with its earlier release.

import { chmodSync, existsSync, mkdirSync, rmSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { choicesOf, reportUsage } from './arguments.ts';
import { printProfiles } from './cpu-profile.ts';
import { describeMachine } from './machine-load.ts';
import { libraryOfRelease } from './other-release.ts';
import { installedPeers } from './peer-packages.ts';
import { startPostgres } from './postgres-cluster.ts';
import { byRole, openNodes, type SideProcess, sideOf, starterOf } from './process-sides.ts';
import { withStoreRoot } from './store-root.ts';
import { type Case, inFlightsOf, type Side, scheduleOf, scheduleOptions } from './turns.ts';
import { markdownTables, measureRuns, type Place } from './turns-report.ts';

export interface Contest {
  /** Its processes run `NAME-process.ts`. */
  readonly name: string;
  /**
   * The first side is the peer. The callers of `client` are in a process of their own, those of
   * `follower` in a follower, and all others in the leader. `floor` has no other release.
   */
  readonly sides: Record<string, { readonly title: string; readonly description: string }>;
  readonly loads: Record<string, Load>;
  readonly peerPackages: readonly string[];
  /** Whether `--table` has this row. Default: all. */
  isInTable?(row: Place & { readonly inFlight: number }): boolean;
}

interface Load {
  readonly description: string;
  /** Sides that cannot run it. */
  readonly notOn?: readonly string[];
  /**
   * A load with which its rounds alternate. Such cases come last, because what they leave in the
   * state would slow the others.
   */
  readonly beside?: string;
}

/** A side of the contest with one release. */
interface Entrant {
  readonly kind: string;
  readonly name: string;
  readonly library: string;
}

export interface ProfiledSide extends Side {
  /** The processes of which `--profile` takes a profile. */
  readonly profiled: readonly SideProcess[];
}

interface RunningSide extends ProfiledSide {
  readonly kind: string;
}

interface Run {
  readonly contest: Contest;
  readonly settings: Settings;
  readonly entrants: readonly Entrant[];
  readonly directory: string;
}

type Settings = ReturnType<typeof settingsOf>;

/** Reads the command line, measures and prints. */
export async function runContest(contest: Contest): Promise<void> {
  await withStoreRoot(contest.name, async (root) => {
    const settings = settingsOf(contest);
    const { kinds, loads, schedule, compare, profile } = settings;
    console.log(describeMachine(root));
    for (const name of [...kinds, ...loads])
      console.log(`${name}: ${(contest.sides[name] ?? contest.loads[name])?.description}`);
    // The servers of PostgreSQL may run as another user.
    chmodSync(root, 0o711);
    const entrants = entrantsOf(contest, settings, root);
    const rows = await measureRuns({
      schedule,
      casesOfRun: (stack) =>
        casesOfRun(stack, { contest, settings, entrants, directory: resolve(root, 'stores') }),
      othersOf: ({ side, load }) => [
        { side: peerOf(contest), load },
        { side: `${side}@${basename(compare ?? '')}`, load },
        { side, load: contest.loads[load]?.beside ?? load },
      ],
    });
    const titles = Object.entries(contest.sides).map(([kind, { title }]) => [kind, title] as const);
    if (settings.isTable) console.log(markdownTables(rows, Object.fromEntries(titles)));
    if (profile !== undefined) printProfiles(profile);
  }).catch(reportUsage);
}

function settingsOf({ sides, loads }: Contest) {
  const { values } = parseArgs({
    options: {
      ...scheduleOptions,
      sides: { type: 'string', default: Object.keys(sides).join() },
      loads: { type: 'string', default: Object.keys(loads).join() },
      compare: { type: 'string' },
      profile: { type: 'string' },
    },
  });
  return {
    kinds: choicesOf('sides', values.sides, Object.keys(sides)),
    loads: choicesOf('loads', values.loads, Object.keys(loads)),
    inFlights: inFlightsOf(values),
    schedule: scheduleOf(values, { roundMs: 500, roundCount: 6 }),
    isTable: values.table === true,
    compare: values.compare,
    profile: values.profile,
  };
}

function peerOf({ sides }: Contest): string {
  return must(Object.keys(sides)[0], 'a contest has a peer');
}

/** Builds and downloads what all runs share. */
function entrantsOf(contest: Contest, { kinds, compare }: Settings, root: string): Entrant[] {
  const library = join(import.meta.dirname, '../../dist');
  const earlier = compare && libraryOfRelease(compare, join(root, 'old'));
  return kinds.flatMap((kind) => {
    if (kind === peerOf(contest))
      return [{ kind, name: kind, library: installedPeers(contest.peerPackages) }];
    const own = { kind, name: kind, library };
    if (!earlier || kind === 'floor') return [own];
    // The client of 0.3.0 cannot call services.
    if (kind === 'client' && !existsSync(join(earlier, 'client/services'))) return [own];
    return [own, { kind, name: `${kind}@${basename(compare)}`, library: earlier }];
  });
}

async function* casesOfRun(stack: AsyncDisposableStack, run: Run): AsyncGenerator<Case> {
  const { contest, settings, entrants, directory } = run;
  mkdirSync(directory, { mode: 0o711 });
  stack.defer(() => rmSync(directory, { recursive: true, force: true }));
  const entrant = entrants.find(({ kind }) => kind === peerOf(contest));
  const peer = entrant && (await openPeer(stack, run, entrant));
  const others = entrants.filter((each) => each !== entrant);
  const heats = others.length > 0 ? Map.groupBy(others, ({ kind }) => kind).values() : [[]];
  const seen = new Set<string>();
  for (const heat of heats) {
    await using ours = new AsyncDisposableStack();
    const all = peer ? [peer] : [];
    for (const each of heat) all.push(await openOurs(ours, run, each));
    for (const asked of casesOf(run, all)) {
      if (heat.length > 0 && asked.sides.every((side) => side === peer)) continue;
      const name = `${asked.loads.join()} ${asked.inFlight}`;
      yield { ...asked, warmSide: seen.has(name) ? peer : undefined };
      seen.add(name);
      for (const side of asked.sides) await takeProfiles(side, asked, settings);
    }
  }
}

async function openPeer(
  stack: AsyncDisposableStack,
  { contest, directory }: Run,
  { kind, library }: Entrant,
): Promise<RunningSide> {
  const postgres = await startPostgres(stack, join(directory, kind));
  console.log(postgres.version);
  const driver = starterOf(stack, contest.name)(kind);
  await driver.ask('open', { side: kind, library, urls: [postgres.url] });
  await driver.ask('prepare');
  return { ...sideOf(kind, [driver], postgres), kind, profiled: [] };
}

async function openOurs(
  stack: AsyncDisposableStack,
  { contest, directory }: Run,
  { kind, name, library }: Entrant,
): Promise<RunningSide> {
  const start = starterOf(stack, contest.name);
  const data = join(directory, name);
  const { nodes, urls } = await openNodes(start, { side: kind, library, data });
  const processes = await byRole(nodes);
  const leader = must(processes[0], 'a node leads');
  if (kind === 'follower') processes.unshift(...processes.splice(1, 1));
  if (kind === 'client') {
    processes.unshift(start('client'));
    await processes[0]?.ask('open', { side: kind, library, urls });
  }
  await processes[0]?.ask('prepare');
  return {
    ...sideOf(name, processes),
    kind,
    hasNewLeader: async () => (await leader.ask('leader')) !== leader.nodeId,
    // The last process is a second follower.
    profiled: name === kind && kind !== 'floor' ? processes.slice(0, -1) : [],
  };
}

function casesOf({ contest, settings }: Run, all: readonly RunningSide[]) {
  const cases = settings.inFlights.flatMap((inFlight) =>
    settings.loads.map((load) => {
      const { notOn = [], beside } = must(contest.loads[load], 'the load was checked');
      const isWanted = ({ kind: side }: RunningSide): boolean =>
        !notOn.includes(side) &&
        (!settings.isTable || (contest.isInTable?.({ side, load, inFlight }) ?? true));
      return { inFlight, loads: beside ? [beside, load] : [load], sides: all.filter(isWanted) };
    }),
  );
  return cases.toSorted((a, b) => a.loads.length - b.loads.length);
}

/** Runs one more round with the profiler, if `--profile` asks for it. */
export async function takeProfiles(
  side: ProfiledSide,
  { loads, inFlight }: Case,
  { profile, schedule }: Pick<Settings, 'profile' | 'schedule'>,
): Promise<void> {
  if (profile === undefined || side.profiled.length === 0) return;
  const ms = schedule.roundMs * schedule.roundCount;
  const load = must(loads.at(-1), 'a case has a load');
  mkdirSync(profile, { recursive: true });
  for (const each of side.profiled) await each.ask('startProfile');
  await side.round({ load, inFlight, ms, count: 1 });
  const name = `${load}-${inFlight}-${side.name}`;
  for (const [at, each] of side.profiled.entries())
    await each.ask('stopProfile', resolve(profile, `${name}-${at}.cpuprofile`));
}

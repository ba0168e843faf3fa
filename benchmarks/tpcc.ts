// A benchmark after TPC-C, which is not an audited or comparable TPC result: a service in SQLite
// beside PostgreSQL and plain SQLite. It needs PostgreSQL's programs on PATH, and downloads its
// driver. benchmarks/README.md explains the options and the method.
//
//   npm run bench -- tpcc [--table] [--sides kommander,postgres,procedures,sqlite]
//     [--warehouses 4] [--in-flight 64,8,1] [--runs 1] [--warm-up-calls 30000] [--warm-up 500]
//     [--milliseconds 1000] [--repeat 4] [--compare COMMIT|PACKAGE.tgz] [--profile DIR]

import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, rmSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { choicesOf, numberOf, reportUsage } from './support/arguments.ts';
import { printProfiles } from './support/cpu-profile.ts';
import { describeMachine } from './support/machine-load.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { installedPeers } from './support/peer-packages.ts';
import { startPostgres } from './support/postgres-cluster.ts';
import { byRole, openNodes, type SideProcess, sideOf, starterOf } from './support/process-sides.ts';
import { type ProfiledSide, takeProfiles } from './support/sides.ts';
import { withStoreRoot } from './support/store-root.ts';
import { type Case, inFlightsOf, scheduleOf, scheduleOptions } from './support/turns.ts';
import { measureRuns } from './support/turns-report.ts';
import { bytesTable, cpuTable, throughputTable } from './tpcc/report.ts';
import { warehouseCountMax } from './tpcc/tables.ts';

const descriptions = {
  kommander: 'three durable nodes with their defaults. The terminals are in the leader.',
  postgres: 'a primary and two standbys, of which one must sync. Prepared statements.',
  procedures: 'the same servers, with one call of a stored procedure for each transaction.',
  sqlite: 'node:sqlite in one process, with one copy and no sync at a commit.',
};

interface Run {
  readonly stack: AsyncDisposableStack;
  readonly settings: ReturnType<typeof settingsOf>;
  readonly directory: string;
}

await withStoreRoot('tpcc', async (root) => {
  const settings = settingsOf();
  const { kinds, schedule, compare, profile } = settings;
  console.log(describeMachine(root));
  for (const kind of kinds) console.log(`${kind}: ${descriptions[kind]}`);
  // The servers of PostgreSQL may run as another user.
  chmodSync(root, 0o711);
  const libraries = new Map<string, string>();
  if (kinds.includes('kommander')) libraries.set('kommander', join(import.meta.dirname, '../dist'));
  if (compare !== undefined)
    libraries.set(`kommander@${basename(compare)}`, libraryOfRelease(compare, join(root, 'old')));
  const directory = resolve(root, 'stores');
  const names = [...new Set([...kinds, ...libraries.keys()])];
  const rows = await measureRuns({
    schedule,
    casesOfRun: (stack) => casesOfRun({ stack, settings, directory }, libraries),
    othersOf: ({ side, load }) =>
      side === 'kommander' ? names.map((other) => ({ side: other, load })) : [],
  });
  if (settings.isTable)
    for (const tableOf of [throughputTable, cpuTable, bytesTable]) console.log(tableOf(rows));
  if (profile !== undefined) printProfiles(profile);
}).catch(reportUsage);

function settingsOf() {
  const names = Object.keys(descriptions) as (keyof typeof descriptions)[];
  const { values } = parseArgs({
    options: {
      ...scheduleOptions,
      // Many terminals come first, because they warm up the code most quickly.
      'in-flight': { type: 'string', default: '64,8,1' },
      sides: { type: 'string', default: names.join() },
      warehouses: { type: 'string', default: '4' },
      compare: { type: 'string' },
      profile: { type: 'string' },
    },
  });
  return {
    kinds: choicesOf('sides', values.sides, names),
    warehouseCount: numberOf('warehouses', values.warehouses, { min: 1, max: warehouseCountMax }),
    inFlights: inFlightsOf(values),
    schedule: scheduleOf(values, { roundMs: 1_000, roundCount: 4 }),
    isTable: values.table === true,
    compare: values.compare,
    profile: values.profile,
  };
}

/** @param libraries of our sides, by their names */
async function* casesOfRun(run: Run, libraries: ReadonlyMap<string, string>): AsyncGenerator<Case> {
  const { stack, settings, directory } = run;
  mkdirSync(directory, { mode: 0o711 });
  stack.defer(() => rmSync(directory, { recursive: true, force: true }));
  const opened: Opened[] = [];
  for (const [name, library] of libraries) opened.push(await openOurs(run, name, library));
  if (settings.kinds.some((kind) => kind === 'postgres' || kind === 'procedures'))
    opened.push(await openPostgres(run));
  if (settings.kinds.includes('sqlite')) opened.push(await openPlain(run));
  await Promise.all(opened.map(({ terminals }) => terminals.ask('prepare')));
  execFileSync('sync', ['--file-system', directory]);
  const sides = opened.flatMap((each) => each.sides);
  for (const inFlight of settings.inFlights) {
    const asked = { inFlight, loads: ['mix'], sides };
    yield asked;
    for (const side of sides) await takeProfiles(side, asked, settings);
  }
  const check = { load: 'check', inFlight: 1, count: 1, ms: 0 };
  await Promise.all(opened.map(({ terminals }) => terminals.ask('round', check)));
  console.log(
    'The consistency conditions hold, with exactly the acknowledged orders and payments.',
  );
}

/** One set of tables, and the sides that use it. */
interface Opened {
  readonly terminals: SideProcess;
  readonly sides: readonly ProfiledSide[];
}

async function openOurs(run: Run, name: string, library: string): Promise<Opened> {
  const { warehouseCount } = run.settings;
  const opening = { side: name, library, warehouseCount, data: join(run.directory, name) };
  const processes = await byRole((await openNodes(starterOf(run.stack, 'tpcc'), opening)).nodes);
  const leader = must(processes[0], 'a node leads');
  const side = {
    ...sideOf(name, processes),
    hasNewLeader: async () => (await leader.ask('leader')) !== leader.nodeId,
    profiled: name === 'kommander' ? processes.slice(0, 2) : [],
  };
  return { terminals: leader, sides: [side] };
}

async function openPostgres({ stack, settings, directory }: Run): Promise<Opened> {
  const { kinds, warehouseCount } = settings;
  const library = installedPeers(['pg@8.23.1']);
  const postgres = await startPostgres(stack, join(directory, 'postgres'));
  console.log(postgres.version);
  const terminals = starterOf(stack, 'tpcc')('postgres');
  await terminals.ask('open', { side: 'postgres', library, warehouseCount, urls: [postgres.url] });
  const sides = Object.entries({ postgres: 'mix', procedures: 'procedures' }).map(
    ([name, load]): ProfiledSide => ({
      ...sideOf(name, [terminals], postgres),
      round: (request) => terminals.ask('round', { ...request, load }),
      // This count runs on between a side's rounds, so it would include the other side's.
      diskBytes: () => Number.NaN,
      profiled: [],
    }),
  );
  return { terminals, sides: sides.filter(({ name }) => kinds.some((kind) => kind === name)) };
}

async function openPlain({ stack, settings, directory }: Run): Promise<Opened> {
  const { warehouseCount } = settings;
  const terminals = starterOf(stack, 'tpcc')('sqlite');
  const urls = [join(directory, 'plain.sqlite')];
  await terminals.ask('open', { side: 'sqlite', library: '', warehouseCount, urls });
  return { terminals, sides: [{ ...sideOf('sqlite', [terminals]), profiled: [] }] };
}

// The key-value server with `kommander/client`, against etcd with `etcd3`: puts and linearizable
// gets of 1,024 keys. `plain` is our client without batches, one request for each call. `floor` is
// our client with a server that only replicates the bytes of puts. The `service` client calls a
// command and a query of a service that keeps the same values in a `Map`. benchmarks/README.md
// explains the options and the method.
//
//   npm run bench -- http [--table] [--clients etcd,kommander,service,plain,floor] [--calls put,get]
//     [--in-flight 1,8,64,512] [--bytes 16] [--partitions N] [--compare COMMIT|PACKAGE.tgz]
//     [--runs 1] [--warm-up-calls 30000] [--warm-up 500] [--milliseconds 1000] [--repeat 3]
//     [--profile DIRECTORY]

import { spawnSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { parseArgs } from 'node:util';
import { defaultPartitionCount } from '../src/server/options/cluster.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import {
  etcdLeader,
  type HttpCluster,
  startEtcd,
  startFloor,
  startServers,
} from './support/http-clusters.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { sideOf, starterOf } from './support/process-sides.ts';
import type { Opening } from './support/side-process.ts';
import { withStoreRoot } from './support/store-root.ts';
import { inFlightsOf, type Side, scheduleOf, scheduleOptions } from './support/turns.ts';
import { markdownTables, measureRuns } from './support/turns-report.ts';

const clients = ['etcd', 'kommander', 'service', 'plain', 'floor'] as const;

const { values } = parseArgs({
  options: {
    ...scheduleOptions,
    clients: { type: 'string', default: clients.join() },
    calls: { type: 'string', default: 'put,get' },
    bytes: { type: 'string', default: '16' },
    partitions: { type: 'string' },
    compare: { type: 'string' },
    profile: { type: 'string' },
  },
});
const names = choicesOf('clients', values.clients, clients);
const calls = choicesOf('calls', values.calls, ['put', 'get']);
const inFlights = inFlightsOf(values);
const valueBytes = numberOf('bytes', values.bytes, { min: 0, max: 1_048_576 });
const schedule = scheduleOf(values, { roundMs: 1_000, roundCount: 3 });
const release = basename(values.compare ?? '');
if (names.includes('etcd') && spawnSync('etcd', ['--version']).error)
  throw new Error('etcd is not installed: install it, or give --clients kommander,plain');

await withStoreRoot('http', async (root) => {
  const earlier = values.compare && libraryOfRelease(values.compare, join(root, 'other'));
  const rows = await measureRuns({
    schedule,
    async *casesOfRun(stack, run) {
      const all = await openSides(stack, join(root, `${run}`), earlier);
      yield* calls.flatMap((call) => {
        const sides = all.filter(({ name }) => name !== 'floor' || call === 'put');
        return inFlights.map((inFlight) => ({ inFlight, loads: [call], sides }));
      });
    },
    othersOf: ({ side, load }) => [
      { side: 'etcd', load },
      ...(side === 'service' ? [{ side: 'kommander', load }] : []),
      ...(side === 'kommander' ? [{ side: release, load }] : []),
    ],
  });
  if (values.table)
    console.log(markdownTables(rows, Object.fromEntries(names.map((name) => [name, name]))));
});

/** @param earlier the library of the release that is compared */
async function openSides(
  stack: AsyncDisposableStack,
  directory: string,
  earlier: string | undefined,
): Promise<Side[]> {
  const { partitions, profile } = values;
  const flags = ['--wal=segment', ...(partitions ? [`--partitions=${partitions}`] : [])];
  const nodeFlags = profile ? ['--cpu-prof', `--cpu-prof-dir=${profile}`] : [];
  const library = join(import.meta.dirname, '../dist');
  const serviceFlags = [
    '--wal=segment',
    // As many as the keys have.
    `--partitions=${partitions ?? defaultPartitionCount}`,
    join(import.meta.dirname, 'support/value-service.ts'),
  ];
  const starts = {
    etcd: () => startEtcd(directory),
    floor: () => startFloor(directory),
    kommander: () => startServers(directory, { library, flags, nodeFlags }),
    plain: () => startServers(join(directory, 'plain'), { library, flags, nodeFlags }),
    service: () =>
      startServers(join(directory, 'service'), { library, flags: serviceFlags, nodeFlags }),
  };
  mkdirSync(directory);
  const sides: Side[] = [];
  const start = starterOf(stack, 'http');
  const addSide = async (name: string, cluster: HttpCluster, opening: Opening): Promise<void> => {
    const callers = start(name);
    await callers.ask('open', { ...opening, valueBytes });
    await callers.ask('prepare');
    sides.push(sideOf(name, [callers], cluster));
  };
  for (const side of names) {
    const cluster = stack.use(await starts[side]());
    let { urls } = cluster;
    if (side === 'etcd') urls = [await etcdLeader(cluster)];
    if (side === 'floor') urls = urls.slice(0, 1);
    await addSide(side, cluster, { side, library, urls });
  }
  if (!earlier) return sides;
  const settings = { library: earlier, flags, nodeFlags: [] };
  const cluster = stack.use(await startServers(join(directory, 'other'), settings));
  await addSide(release, cluster, { side: 'kommander', library: earlier, urls: cluster.urls });
  return sides;
}

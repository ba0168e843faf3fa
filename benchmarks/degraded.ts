// Writes under faults that never heal, beside etcd. Both run three servers with their default
// settings. It prints the writes that were acknowledged, and the longest time without one.
// benchmarks/README.md has the method. The slow disks need `strace`, and the permission to trace.
//
//   npm run bench -- degraded [--faults none,killed,disks,pauses,lane,link] [--seconds 30]
//     [--runs 1] [--sync-ms 1500] [--pause-ms 3000] [--flags='--transport=rest']
//     [--compare COMMIT|PACKAGE.tgz]

import { spawn, spawnSync } from 'node:child_process';
import { basename, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { type FaultyLinks, faultyLinks } from '../test/support/faulty-link.ts';
import { choicesOf, numberOf } from './support/arguments.ts';
import { markdownOf } from './support/figures.ts';
import {
  etcdLeader,
  type HttpCluster,
  type Surroundings,
  serverLeader,
  startEtcd,
  startServers,
} from './support/http-clusters.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

interface Side {
  readonly name: string;
  start(directory: string, surroundings: Surroundings): Promise<HttpCluster>;
  put(url: string, value: string, signal: AbortSignal): Promise<Response>;
  /** The URL of the server that leads the key. */
  leader(cluster: HttpCluster): Promise<string>;
}

interface Scene {
  readonly side: Side;
  readonly cluster: HttpCluster;
  readonly links: FaultyLinks;
  /** Fires at the end of the measurement. */
  readonly signal: AbortSignal;
}

interface Figures {
  readonly writeCount: number;
  readonly gapMs: number;
}

/** Each writer waits this long between two writes, so that no side takes the cores of another. */
const thinkMs = 20;

const faults = { none: async () => {}, killed, disks, pauses, lane, link };
const { values } = parseArgs({
  options: {
    faults: { type: 'string', default: Object.keys(faults).join() },
    seconds: { type: 'string', default: '30' },
    runs: { type: 'string', default: '1' },
    'sync-ms': { type: 'string', default: '1500' },
    'pause-ms': { type: 'string', default: '3000' },
    flags: { type: 'string' },
    compare: { type: 'string' },
  },
});
const names = choicesOf('faults', values.faults, Object.keys(faults) as (keyof typeof faults)[]);
const measuredMs = 1_000 * numberOf('seconds', values.seconds, { min: 1, max: 3_600 });
const runCount = numberOf('runs', values.runs, { min: 1, max: 100 });
const syncMs = numberOf('sync-ms', values['sync-ms'], { min: 1, max: 60_000 });
const pauseMs = numberOf('pause-ms', values['pause-ms'], { min: 1, max: 60_000 });
for (const [program, flag] of [
  ['etcd', '--version'],
  ...(names.includes('disks') ? [['strace', '-V']] : []),
])
  if (spawnSync(`${program}`, [`${flag}`]).error) throw new Error(`${program} is not installed`);

const etcd: Side = {
  name: 'etcd',
  start: startEtcd,
  put(url, value, signal) {
    const body = JSON.stringify({ key: btoa('key'), value: btoa(value) });
    return fetch(`${url}/v3/kv/put`, { method: 'POST', body, signal });
  },
  leader: etcdLeader,
};

await withStoreRoot('degraded', async (root) => {
  const sides = [kommander('Kommander', join(import.meta.dirname, '../dist')), etcd];
  if (values.compare !== undefined) {
    const library = libraryOfRelease(values.compare, join(root, 'other'));
    sides.push(kommander(basename(values.compare), library));
  }
  const rows: string[][] = [];
  for (const name of names) {
    const runs: Figures[][] = [];
    for (let run = 0; run < runCount; run++) {
      const directoryOf = (side: Side): string => join(root, `${name}-${run}-${side.name}`);
      runs.push(await Promise.all(sides.map((side) => measure(side, directoryOf(side), name))));
    }
    const cells = sides.flatMap((_, at) => {
      const own = runs.flatMap((run) => run[at] ?? []);
      const gapMs = median(own.map((each) => each.gapMs));
      return [`${median(own.map((each) => each.writeCount))}`, `${(gapMs / 1_000).toFixed(1)} s`];
    });
    console.error(name, cells.join('  '));
    rows.push([name, ...cells]);
  }
  const heads = sides.flatMap(({ name }) => [`${name}: writes`, 'longest gap']);
  console.log(markdownOf(['fault', ...heads], rows));
});

function kommander(name: string, library: string): Side {
  const settings = { library, flags: values.flags?.split(' ') ?? [], nodeFlags: [] };
  const put: Side['put'] = (url, body, signal) =>
    fetch(`${url}/v1/kv/key`, { method: 'PUT', body, signal });
  return {
    name,
    start: (directory, surroundings) => startServers(directory, settings, surroundings),
    put,
    leader: serverLeader,
  };
}

/** One writer calls each server, and all write the same key. */
async function measure(side: Side, directory: string, name: keyof typeof faults): Promise<Figures> {
  using links = faultyLinks();
  await using cluster = await side.start(directory, { proxy: links.proxy });
  // Connections are made, and the stalls of the start are forgotten.
  await pause(5_000);
  const signal = AbortSignal.timeout(measuredMs);
  const timesMs = [performance.now()];
  const keepWriting = async (url: string): Promise<void> => {
    while (!signal.aborted) {
      if (await tryPut({ side, signal }, url, 100)) timesMs.push(performance.now());
      await pause(thinkMs);
    }
  };
  const writers = Promise.all(cluster.urls.map(keepWriting));
  await Promise.all([writers, faults[name]({ side, cluster, links, signal })]);
  const gapsMs = timesMs.map((atMs, at) => (timesMs[at + 1] ?? performance.now()) - atMs);
  // A graceful shutdown would wait for the faulty peers.
  for (const pid of cluster.pids) signalIfRunning(pid, 'SIGKILL');
  return { writeCount: timesMs.length - 1, gapMs: Math.max(...gapsMs) };
}

async function tryPut(
  { side, signal }: Pick<Scene, 'side' | 'signal'>,
  url: string,
  byteCount: number,
): Promise<boolean> {
  const [outcome] = await Promise.allSettled([
    side.put(url, 'x'.repeat(byteCount), signal).then(async (response) => {
      await response.arrayBuffer();
      return response.ok;
    }),
  ]);
  return outcome.status === 'fulfilled' && outcome.value;
}

function signalIfRunning(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
  }
}

/** The leader is killed. */
async function killed({ side, cluster }: Scene): Promise<void> {
  const at = cluster.urls.indexOf(await side.leader(cluster));
  signalIfRunning(Number(cluster.pids[at]), 'SIGKILL');
}

/** Every sync of every server takes longer. */
async function disks({ cluster, signal }: Scene): Promise<void> {
  const syncs = 'fsync,fdatasync';
  const delay = `inject=${syncs}:delay_exit=${syncMs * 1_000}`;
  const flags = ['-f', '-qq', '-o', '/dev/null', '-e', `trace=${syncs}`, '-e', delay];
  const tracers = cluster.pids.map((pid) =>
    spawn('strace', [...flags, '-p', `${pid}`], { stdio: 'ignore' }),
  );
  await pause(measuredMs, undefined, { signal }).catch(() => {});
  if (tracers.some(({ exitCode }) => exitCode !== null)) throw new Error('strace cannot attach');
  for (const tracer of tracers) tracer.kill('SIGKILL');
}

/** At any time, one of the servers is stopped. */
async function pauses({ cluster: { pids }, signal }: Scene): Promise<void> {
  for (let turn = 0; !signal.aborted; turn++) {
    const pid = Number(pids[turn % pids.length]);
    process.kill(pid, 'SIGSTOP');
    await pause(pauseMs, undefined, { signal }).catch(() => {});
    process.kill(pid, 'SIGCONT');
  }
}

/** Large packets are lost, and one large write blocks the leader's connections for entries. */
async function lane(scene: Scene): Promise<void> {
  const leader = await scene.side.leader(scene.cluster);
  scene.links.chunkBytesMax = 8_000;
  await tryPut(scene, leader, 20_000);
}

/** Connections carry 100 KB/s. One write of 500 KB, which takes 5 s there, follows another. */
async function link(scene: Scene): Promise<void> {
  const leader = await scene.side.leader(scene.cluster);
  scene.links.bytesPerSecond = 100_000;
  while (!scene.signal.aborted) {
    await tryPut(scene, leader, 500_000);
    await pause(5_000, undefined, { signal: scene.signal }).catch(() => {});
  }
}

// What do many partitions cost? Three processes with the default timeouts, TCP on loopback.
//
//   npm run bench -- partitions idle    the first start, CPU time and memory at rest, a start from the stores
//   npm run bench -- partitions saved   a start from the stores, with a snapshot of 1 KiB for each partition
//   npm run bench -- partitions loss    until all have a leader again, after a node is killed, frozen or closed
//   npm run bench -- partitions busy    100 busy partitions, alone and among the quiet ones, in turn
//
//   [--partitions 10000] [--wal segment] [--seconds 5] [--rest-seconds 130] [--in-flight 4096] [--repeat 1] [--profile DIR]

import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { finishedSuffix } from '../src/wal/snapshots/snapshot-files.ts';
import { choiceOf, numberOf } from './support/arguments.ts';
import { measureCase } from './support/cluster-case.ts';
import {
  agreedLeaders,
  type Cluster,
  type ClusterOptions,
  compiledEntry,
  type NodeProcess,
  startCluster,
} from './support/cluster-processes.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    partitions: { type: 'string', default: '10000' },
    wal: { type: 'string', default: 'segment' },
    seconds: { type: 'string', default: '5' },
    'rest-seconds': { type: 'string', default: '130' },
    'in-flight': { type: 'string', default: '4096' },
    repeat: { type: 'string', default: '1' },
    profile: { type: 'string' },
  },
});
const partitions = numberOf('partitions', values.partitions, { min: 1, max: 65_535 });
const wal = choiceOf('wal', values.wal, ['rocksdb', 'segment', 'sqlite']);
const measureMs = 1_000 * numberOf('seconds', values.seconds, { min: 1, max: 600 });
const restMs = 1_000 * numberOf('rest-seconds', values['rest-seconds'], { min: 0, max: 600 });
const inFlight = numberOf('in-flight', values['in-flight'], { min: 1, max: 65_536 });
const repeat = numberOf('repeat', values.repeat, { min: 1, max: 100 });
const busyCount = Math.min(100, partitions);
/** Enough for all partitions to fall asleep. */
const settleMs = 3_000;

const parts = { idle, saved, loss, busy };
const names = Object.keys(parts) as (keyof typeof parts)[];
for (const name of positionals.length > 0 ? positionals : names) {
  const part = parts[choiceOf('part', name, names)];
  for (let round = 0; round < repeat; round++) await withStoreRoot('partitions', part);
}

async function idle(directory: string): Promise<void> {
  const options = optionsFor(directory);
  const startMs = performance.now();
  await using cluster = await startCluster(options);
  await reportLeaders('first start', cluster.nodes, startMs);
  await reportRest(cluster);
  await reportRestart('start from the stores', cluster);
  await reportRest(cluster);
}

async function saved(directory: string): Promise<void> {
  await using cluster = await startCluster({ ...optionsFor(directory), hasSnapshots: true });
  const node = must(cluster.nodes[0], 'a cluster has nodes');
  const partitionIds = Array.from({ length: partitions }, (_, at) => at + 1);
  while (partitionIds.length > 0)
    await node.ask('checkpointEach', partitionIds.splice(0, busyCount));
  await awaitSnapshots(directory, cluster.nodes.length * partitions);
  await reportRestart('start from snapshots', cluster);
}

/** Snapshots are written after their checkpoints have returned. */
async function awaitSnapshots(directory: string, wantedCount: number): Promise<void> {
  for (let count = 0; count < wantedCount;) {
    const before = count;
    const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
    count = names.filter((name) => name.endsWith(finishedSuffix)).length;
    if (count === before) throw new Error(`only ${count} of ${wantedCount} snapshots were written`);
    await pause(settleMs);
  }
}

async function reportRestart(what: string, cluster: Cluster): Promise<void> {
  await Promise.all(cluster.nodes.map((node) => node.kill()));
  const restartMs = performance.now();
  await Promise.all(cluster.nodes.map((node) => cluster.open(cluster.restart(node, false))));
  await reportLeaders(what, cluster.nodes, restartMs);
}

async function loss(directory: string): Promise<void> {
  const losses: Record<string, (node: NodeProcess) => unknown> = {
    killed: (node) => node.kill(),
    frozen: (node) => node.freeze(),
    closed: (node) => node.ask('close'),
  };
  for (const [name, lose] of Object.entries(losses)) {
    await using cluster = await startCluster(optionsFor(join(directory, name)));
    await pause(settleMs);
    const ledBy = (node: NodeProcess): number =>
      cluster.leaders.filter((leader) => leader === node).length;
    const [first, ...others] = cluster.nodes.toSorted((a, b) => ledBy(b) - ledBy(a));
    const lost = must(first, 'a cluster has nodes');
    const lostMs = performance.now();
    await lose(lost);
    await reportLeaders(`the leader of ${ledBy(lost)} is ${name}`, others, lostMs);
  }
}

async function busy(directory: string): Promise<void> {
  await reportWrites(directory, { partitions: busyCount, quietPartitions: 0 });
  await reportWrites(directory, { partitions: busyCount, quietPartitions: partitions - busyCount });
}

function optionsFor(directory: string): ClusterOptions {
  const entry = compiledEntry(join(directory, 'program'));
  return { partitions, placement: 'spread', placedCount: 0, wal, directory, entry };
}

async function reportLeaders(
  what: string,
  nodes: readonly NodeProcess[],
  sinceMs: number,
): Promise<void> {
  await agreedLeaders(nodes);
  const seconds = ((performance.now() - sinceMs) / 1_000).toFixed(1);
  const marks = await Promise.all(nodes.map((node) => node.ask('mark')));
  const cpu = marks.map(({ cpuMicros }) => (cpuMicros / 1e6).toFixed(1)).join(' + ');
  console.log(`${what}: all have a leader after ${seconds} s (CPU time since the start: ${cpu} s)`);
}

async function reportRest({ nodes }: Cluster): Promise<void> {
  const megabytes = (bytes: number): string => `${Math.round(bytes / 1e6)} MB`;
  const lines = nodes.map(async (node) => {
    const early = await node.ask('mark');
    // V8 returns what the start has left behind about 100 s after its last full collection.
    await pause(restMs);
    const before = await node.ask('mark');
    await pause(measureMs);
    const { cpuMicros, atMs, residentBytes, heapBytes } = await node.ask('mark');
    const cores = (cpuMicros - before.cpuMicros) / (atMs - before.atMs) / 1_000;
    return `  ${node.nodeId} at rest: ${cores.toFixed(3)} cores, ${megabytes(residentBytes)} resident (${megabytes(early.residentBytes)} at first), ${megabytes(heapBytes)} of heap`;
  });
  console.log((await Promise.all(lines)).join('\n'));
}

async function reportWrites(
  directory: string,
  counts: { readonly partitions: number; readonly quietPartitions: number },
): Promise<void> {
  const { perSecond, p99Ms, cpuMicrosPerEntry, leaderChanges, failures } = await measureCase(
    { operation: 'write', caller: 'leader', bytes: 16, inFlight, ...counts },
    {
      wal,
      placement: 'spread',
      directory,
      warmUpMs: settleMs,
      measureMs,
      profileDirectory: values.profile,
    },
  );
  console.log(
    `${counts.partitions} busy, ${counts.quietPartitions} quiet: ${perSecond} writes/s, p99 ${p99Ms} ms, ${cpuMicrosPerEntry} µs of CPU time each, ${leaderChanges} leader changes, failures ${JSON.stringify(failures)}`,
  );
}

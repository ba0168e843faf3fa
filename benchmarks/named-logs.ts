// What do named logs cost? Three processes with the default options run each question:
//
//   rate   writes to a named log, in turns with those to a partition without a name
//   many   1,000 logs: their creation, memory and idle CPU time, a restart, and a new member
//   large  one log of 5 GB: memory, the store's copies, a restart, a search, and a new member
//
//   npm run bench -- named-logs [--questions rate,many,large] [--logs 1000] [--megabytes 5000]
//
// Expected: at least 0.95 of the rate, and no memory or restart that grows with the bytes kept.
// It needs Linux, and six times the size of the large log on the disk.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { choicesOf, numberOf, reportUsage } from './support/arguments.ts';
import { compiledEntry, freeEndpoints, NodeProcess } from './support/cluster-processes.ts';
import { describeMachine } from './support/machine-load.ts';
import type { Load, LogRequests } from './support/named-logs-requests.ts';
import { median, rounded, sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

type LogProcess = NodeProcess<LogRequests>;

interface Cluster {
  readonly a: LogProcess;
  readonly b: LogProcess;
  readonly c: LogProcess;
  /** Starts c again, or d, which joins. */
  start(nodeId: 'c' | 'd'): Promise<LogProcess>;
}

const { values: flags } = parseArgs({
  options: {
    questions: { type: 'string', default: 'rate,many,large' },
    logs: { type: 'string', default: '1000' },
    megabytes: { type: 'string', default: '5000' },
    repeat: { type: 'string', default: '20' },
  },
});
const questions = { rate: compareRates, many: measureMany, large: measureLarge };
const roundMs = 500;
const warmUpRounds = 6;

function print(what: string, value: number, unit = ''): void {
  console.log(`  ${what.padEnd(48)}${rounded(value).toLocaleString('en').padStart(10)} ${unit}`);
}

async function secondsOf(work: () => Promise<unknown>): Promise<number> {
  const beganMs = performance.now();
  await work();
  return (performance.now() - beganMs) / 1_000;
}

async function cpuMsOf({ a, b, c }: Cluster): Promise<number> {
  return sum(await Promise.all([a, b, c].map(async (node) => (await node.ask('usage')).cpuMs)));
}

async function compareRates(cluster: Cluster): Promise<void> {
  const { a } = cluster;
  const roundCount = numberOf('repeat', flags.repeat, { min: 1, max: 1_000 });
  // So both logs are compacted at about the same size.
  const [namedId = 0] = await a.ask('create', { names: ['log'], keep: { bytes: 2 ** 26 } });
  for (const id of [1, namedId]) await a.ask('lead', id);
  async function round(load: Load): Promise<{ perSecond: number; cpuMs: number }> {
    const [cpuMs, beganMs] = [await cpuMsOf(cluster), performance.now()];
    const { count } = await a.ask('write', load);
    const perSecond = (1_000 * count) / (performance.now() - beganMs);
    return { perSecond, cpuMs: ((await cpuMsOf(cluster)) - cpuMs) / count };
  }
  console.log(
    '  in flight, bytes, retry: named writes per second, and as a multiple of unnamed ones',
  );
  for (const [inFlight, bytes] of [
    [1, 100],
    [512, 16],
    [512, 1_024],
  ] as const)
    for (const retry of [false, true]) {
      const load = { inFlight, bytes, retry, ms: roundMs };
      const rounds = [];
      for (let at = -warmUpRounds; at < roundCount; at++) {
        const ids = at % 2 === 0 ? [1, namedId] : [namedId, 1];
        const pair = [];
        for (const id of ids) pair.push(await round({ ...load, partitionIds: [id] }));
        const [plain, named] = at % 2 === 0 ? pair : pair.toReversed();
        if (at >= 0 && plain && named) rounds.push({ plain, named });
      }
      const rate = median(rounds.map(({ plain, named }) => named.perSecond / plain.perSecond));
      const cpu = median(rounds.map(({ plain, named }) => named.cpuMs / plain.cpuMs));
      const perSecond = median(rounds.map(({ named }) => named.perSecond));
      const ratios = `${rate.toFixed(2)} × (CPU ${cpu.toFixed(2)})`;
      print(`${inFlight}, ${bytes} B, ${retry}`, perSecond, ratios);
    }
}

async function measureMany(cluster: Cluster): Promise<void> {
  const { a } = cluster;
  const logCount = numberOf('logs', flags.logs, { min: 1, max: 16_384 });
  const names = Array.from({ length: logCount }, (_, at) => `topic-${at}`);
  const empty = await a.ask('memory');
  const partitionIds: number[] = [];
  const keep = { bytes: 1e9, ms: 86_400_000 };
  const create = async (): Promise<number> =>
    partitionIds.push(...(await a.ask('create', { names, keep })));
  print(`create ${logCount} logs`, await secondsOf(create), 's');
  const load = { partitionIds, inFlight: 64, bytes: 1_000, batch: 10, retry: true };
  print(
    'write 100 kB to each',
    await secondsOf(() => a.ask('write', { ...load, count: 10 * logCount })),
    's',
  );
  await pause(15_000);
  const cpuMs = await cpuMsOf(cluster);
  await pause(5_000);
  print('idle, each node', ((await cpuMsOf(cluster)) - cpuMs) / 3 / 50, '% of a core');
  const { usedBytes } = await a.ask('memory');
  print('memory of each log', (usedBytes - empty.usedBytes) / logCount / 1e3, 'kB');
  await restartAndJoin(cluster, partitionIds);
}

async function measureLarge(cluster: Cluster): Promise<void> {
  const { a } = cluster;
  const bytes = 1e6 * numberOf('megabytes', flags.megabytes, { min: 10, max: 1e6 });
  const partitionIds = await a.ask('create', { names: ['log'], keep: { bytes } });
  const [partitionId = 0] = partitionIds;
  await a.ask('lead', partitionId);
  const load = { partitionIds, inFlight: 8, bytes: 1_000, batch: 100, retry: true };
  async function fill(share: number): Promise<void> {
    await a.ask('write', { ...load, count: (share * bytes) / 1e5 });
    const kept = `${Math.round((await a.ask('keptBytes', partitionId)) / 1e6)} MB`;
    const { usedBytes, residentBytes } = await a.ask('memory');
    print(
      `memory with ${kept}`,
      usedBytes / 1e6,
      `MB, resident ${Math.round(residentBytes / 1e6)}`,
    );
  }
  await fill(0.1);
  await fill(0.9);
  const timeMs = Date.now();
  const { writtenBytes } = await a.ask('usage');
  print('write half as much again', bytes / 2e6 / (await secondsOf(() => fill(0.5))), 'MB/s');
  const sinceBytes = (await a.ask('usage')).writtenBytes - writtenBytes;
  print('meanwhile written to the store, for each byte', sinceBytes / (bytes / 2), 'B');
  print('find a time', 1e3 * (await secondsOf(() => a.ask('find', { partitionId, timeMs }))), 'ms');
  await restartAndJoin(cluster, partitionIds);
}

async function restartAndJoin(cluster: Cluster, partitionIds: readonly number[]): Promise<void> {
  const { a, c } = cluster;
  async function untilCurrent(nodeId: 'c' | 'd', what: string): Promise<LogProcess> {
    const beganMs = performance.now();
    const node = await cluster.start(nodeId);
    await node.ask('catchUp', partitionIds);
    print(what, (performance.now() - beganMs) / 1_000, 's');
    return node;
  }
  await c.kill();
  const restarted = await untilCurrent('c', 'restart after a kill');
  print('read meanwhile, with the program', (await restarted.ask('usage')).readBytes / 1e6, 'MB');
  const load = { partitionIds, inFlight: 4, bytes: 1_000, batch: 10, retry: true, pauseMs: 10 };
  const writing = a.ask('write', load);
  const joined = await untilCurrent('d', 'a new member catches up while writes go on');
  await a.ask('stopWrites');
  print('the longest of those writes', (await writing).longestMs, 'ms');
  const kept = await joined.ask('keptBytes', partitionIds[0] ?? 0);
  print('its first log then has', kept / 1e6, 'MB');
}

async function withCluster(
  entry: string,
  directory: string,
  measure: (cluster: Cluster) => Promise<void>,
): Promise<void> {
  const [first = '', second = '', third = '', listen = ''] = await freeEndpoints(4);
  const members = { a: first, b: second, c: third };
  const started: LogProcess[] = [];
  async function start(nodeId: string): Promise<LogProcess> {
    const node = new NodeProcess<LogRequests>(nodeId, false, entry);
    node.answerMsMax = 1_800_000;
    started.push(node);
    const place = nodeId in members ? { members } : { listen, join: [first] };
    await node.ask('open', { nodeId, ...place, data: join(directory, nodeId) });
    return node;
  }
  try {
    const [a, b, c] = await Promise.all([start('a'), start('b'), start('c')]);
    await measure({ a, b, c, start });
  } finally {
    await Promise.all(started.map((node) => node.kill()));
    rmSync(directory, { recursive: true, force: true });
  }
}

await withStoreRoot('named-logs', async (root) => {
  const asked = choicesOf('questions', flags.questions, ['rate', 'many', 'large']);
  const source = join(import.meta.dirname, 'support/named-logs-node.ts');
  const entry = compiledEntry(join(root, 'program'), source);
  console.log(describeMachine(root));
  for (const question of asked) {
    console.log(question);
    await withCluster(entry, join(root, 'data'), questions[question]);
  }
}).catch(reportUsage);

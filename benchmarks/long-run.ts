// Does anything keep growing? Three processes run calls, workflows, live queries and a continuous
// backup at a light load, on data of a fixed size. Each minute has a row for each node, and the end
// has the slopes over the second half. It needs Linux.
//
//   npm run bench -- long-run [--minutes 120] [--speed 1] [--discovery members|redis]
//     [--transport socket|grpc|rest] [--wal segment|rocksdb|sqlite] [--security none|mtls|…]
//
// `--speed 10` makes ten times the calls, and keeps idempotency keys and backups a tenth as long.
// benchmarks/README.md explains the columns, and what may grow at first.

import { existsSync, readdirSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { redisCommand, redisPassword, startServer } from '../test/support/registry-servers.ts';
import { choiceOf, numberOf, reportUsage } from './support/arguments.ts';
import { compiledEntry, freeEndpoints, NodeProcess } from './support/cluster-processes.ts';
import type { LongRunRequests, Usage } from './support/long-run-node.ts';
import { describeMachine } from './support/machine-load.ts';
import { securityKinds, securityOf, transportKinds } from './support/network-choice.ts';
import { sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

type Sample = Usage & { readonly diskBytes: number; readonly backupBytes: number };

const columns: Readonly<Record<string, (sample: Sample) => number>> = {
  'anon MB': (sample) => sample.anonymousBytes / 1e6,
  'file MB': (sample) => sample.fileBackedBytes / 1e6,
  'used MB': (sample) => sample.heapUsedBytes / 1e6,
  'heap MB': (sample) => sample.heapTotalBytes / 1e6,
  'young MB': (sample) => sample.youngBytes / 1e6,
  'ext. MB': (sample) => sample.externalBytes / 1e6,
  'buf. MB': (sample) => sample.arrayBufferBytes / 1e6,
  files: (sample) => sample.descriptorCount,
  handles: (sample) => sample.handleCount,
  timers: (sample) => sample.timerCount,
  'disk MB': (sample) => sample.diskBytes / 1e6,
  'backup MB': (sample) => sample.backupBytes / 1e6,
  'CPU s': (sample) => sample.cpuMs / 1_000,
  calls: (sample) => sample.callCount,
  failed: (sample) => sum(Object.values(sample.failures)),
};
const nodeIds = ['a', 'b', 'c'];
/** Forced collections change how V8 sizes the heap, so one node is left alone. */
const undisturbedId = 'c';

async function run(root: string): Promise<void> {
  const { values } = parseArgs({
    options: {
      minutes: { type: 'string', default: '120' },
      speed: { type: 'string', default: '1' },
      discovery: { type: 'string', default: 'members' },
      transport: { type: 'string', default: 'socket' },
      wal: { type: 'string', default: 'segment' },
      security: { type: 'string', default: 'none' },
    },
  });
  const minutes = numberOf('minutes', values.minutes, { min: 1, max: 10_080 });
  const speed = numberOf('speed', values.speed, { min: 1, max: 100 });
  const discovery = choiceOf('discovery', values.discovery, ['members', 'redis']);
  const transport = choiceOf('transport', values.transport, transportKinds);
  const wal = choiceOf('wal', values.wal, ['segment', 'rocksdb', 'sqlite']);
  const securityKind = choiceOf('security', values.security, securityKinds);
  const security = await securityOf(securityKind, { directory: root, nodes: nodeIds });
  await using redis = discovery === 'redis' ? await startServer(redisCommand) : undefined;
  const redisUrl = redis && `redis://:${encodeURIComponent(redisPassword)}@127.0.0.1:${redis.port}`;
  const source = join(import.meta.dirname, 'support/long-run-node.ts');
  const entry = compiledEntry(join(root, 'program'), source);
  const backup = resolve(root, 'backup');
  const endpoints = await freeEndpoints(nodeIds.length);
  const members = Object.fromEntries(nodeIds.map((id, at) => [id, endpoints[at] ?? '']));
  const nodes = nodeIds.map((nodeId) => ({
    nodeId,
    child: new NodeProcess<LongRunRequests>(nodeId, false, entry),
    samples: [] as Sample[],
  }));
  try {
    await Promise.all(
      nodes.map(({ nodeId, child }) => {
        const listen = members[nodeId] ?? '';
        const data = join(root, nodeId);
        const adapters = { transport, security: security(nodeId), wal, redisUrl };
        return child.ask('open', { nodeId, listen, members, data, backup, speed, adapters });
      }),
    );
    console.log(describeMachine(root));
    console.log(`Adapters: ${[discovery, transport, wal, securityKind].join(', ')}`);
    printRow(['minute', 'node', ...Object.keys(columns)]);
    const startMs = performance.now();
    for (let minute = 0; minute <= minutes; minute++) {
      await sleep(Math.max(0, startMs + 60_000 * minute - performance.now()));
      const backupBytes = existsSync(backup) ? bytesIn(backup) : 0;
      for (const { nodeId, child, samples } of nodes) {
        const usage = await child.ask('usage', { collects: nodeId !== undisturbedId });
        const sample = { ...usage, diskBytes: bytesIn(join(root, nodeId)), backupBytes };
        samples.push(sample);
        printRow([minute, nodeId, ...Object.values(columns).map((figureOf) => figureOf(sample))]);
      }
    }
  } finally {
    await Promise.all(nodes.map(({ child }) => child.kill()));
  }
  console.log('\nGrowth in an hour, over the second half:');
  for (const { nodeId, samples } of nodes) {
    const half = samples.slice(Math.floor(minutes / 2));
    const slopes = Object.values(columns).map((figureOf) => 60 * slopeOf(half.map(figureOf)));
    printRow(['', nodeId, ...slopes]);
  }
  for (const { nodeId, samples } of nodes)
    console.log(`Failed calls of ${nodeId}:`, samples.at(-1)?.failures);
}

function printRow(cells: readonly (string | number)[]): void {
  const texts = cells.map((cell) => cell.toLocaleString('en', { maximumFractionDigits: 2 }));
  console.log(texts.map((text) => text.padStart(10)).join(''));
}

/** By least squares, from one value to the next. */
function slopeOf(values: readonly number[]): number {
  const offsets = values.map((_, at) => at - (values.length - 1) / 2);
  const products = values.map((value, at) => value * (offsets[at] ?? 0));
  return sum(products) / sum(offsets.map((offset) => offset ** 2));
}

/** Files may vanish meanwhile. */
function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const files = names.map((name) => statSync(join(directory, name), { throwIfNoEntry: false }));
  return sum(files.map((file) => (file?.isFile() ? file.size : 0)));
}

await withStoreRoot('long-run', run).catch(reportUsage);

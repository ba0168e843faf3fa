// The process that `long-log.ts` measures: one node, alone in its cluster. It prints its figures as
// JSON.

import { setTimeout as pause } from 'node:timers/promises';
import { assert, must } from '../../src/base/assert.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { openNode } from '../../src/index.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { durableEngines } from '../../src/wal/durable.ts';
import { CallRecord } from './call-record.ts';
import { ClosedLoop } from './closed-loop.ts';
import { quantileMs } from './latencies.ts';
import type { NodeFigures, NodeTask } from './long-log.ts';

const inFlight = 512;
const data = new Uint8Array(16);
const { step, path, wal, partitions, loadMs, isReplayed } = JSON.parse(
  must(process.argv[2], 'there is a task'),
) as NodeTask;

const beganMs = performance.now();
const node = await openNode({
  nodeId: 'a',
  listen: 'a:1',
  partitions,
  wal: durableEngines[wal].wal(path),
  transport: memoryNetwork().transport(),
  discovery: staticDiscovery({ a: 'a:1' }),
  stateMachine: () => ({ apply() {}, snapshot: () => data, restore() {} }),
  checkpointBytes: 0,
  checkpointEntries: 0,
  trailingEntries: 1_000_000_000,
});
const startMs = performance.now() - beganMs;
for (let id = 1; id <= partitions; id++) {
  await node.waitForLeader(id);
  if (step === 'create' && !isReplayed) await node.checkpoint(id);
  await node.replicate(id, 'w', data);
}
if (step === 'measure') console.log(JSON.stringify(await measure()));
await node.close();

async function measure(): Promise<NodeFigures> {
  globalThis.gc?.();
  const { rss: residentBytes, heapUsed: heapBytes } = process.memoryUsage();
  const record = new CallRecord();
  let count = 0;
  const load = new ClosedLoop(record, inFlight, () =>
    node.replicate(1 + (count++ % partitions), 'w', data),
  );
  // The first half warms up.
  await pause(loadMs);
  record.takeLatencies();
  const [sinceMs, sinceCount] = [performance.now(), record.completedCount];
  await pause(loadMs);
  const writesPerSecond =
    (1_000 * (record.completedCount - sinceCount)) / (performance.now() - sinceMs);
  await load.stop();
  assert(record.failures.size === 0, 'no write fails');
  const p99Ms = quantileMs(record.takeLatencies(), 0.99);
  return { startMs, residentBytes, heapBytes, writesPerSecond, p99Ms };
}

// One node of the benchmark's cluster: a process that does what its parent asks
// (`node-requests.ts`) and ends with it.

import { randomFillSync } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { Session } from 'node:inspector/promises';
import { must, unreachable } from '../../src/base/assert.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import {
  type CommittedEntry,
  type KommanderNode,
  type NodeId,
  type ObservedEvent,
  openNode,
  type PartitionId,
  type StateMachine,
} from '../../src/index.ts';
import type { Transport } from '../../src/ports/transport.ts';
import type { Wal } from '../../src/ports/wal.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { rocksdbWal } from '../../src/wal/rocksdb.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { sqliteWal } from '../../src/wal/sqlite.ts';
import { answerParent } from './answering.ts';
import { callRate } from './call-rate.ts';
import { CallRecord } from './call-record.ts';
import { ClosedLoop } from './closed-loop.ts';
import { transportOf } from './network-choice.ts';
import type { LoadRequest, Mark, NodeRequests, OpenRequest, WalEngine } from './node-requests.ts';
import { OpenLoop } from './open-loop.ts';
import { appliedPutCount, catchUpTaught, fillTaught, taughtCall, taughtMachine } from './taught.ts';
import { watchedTransport } from './watched-transport.ts';

/** Microseconds between two looks at what the processor does. */
const profileMicros = 500;
const checkpointTimeoutMs = 30_000;

let node: KommanderNode | undefined;
let loop: ClosedLoop | OpenLoop | undefined;
let profiler: Session | undefined;
const record = new CallRecord();
/** Undefined with a worker. */
let sentCounts: { frameCount: number; messageCount: number } | undefined;
const applied = { entryCount: 0, dataBytes: 0 };
let leaderChanges = 0;
const warnings = new Map<string, number>();

answerParent<NodeRequests>({
  open,
  leaders,
  async transfer({ partitionId, to }) {
    await opened().transferLeadership(partitionId, to);
  },
  callRate: (request) => callRate(opened(), request),
  startLoad(load: LoadRequest) {
    loop = load.duePerSecond
      ? new OpenLoop(record, { perSecond: load.duePerSecond }, callOf(load))
      : new ClosedLoop(record, load.inFlight, callOf(load));
  },
  async stopLoad() {
    await must(loop, 'a load was started').stop();
  },
  mark,
  latencies: () => record.takeLatencies(),
  catchUpTaught: () => catchUpTaught(opened()),
  fillTaught: () => fillTaught(opened()),
  async checkpointEach(partitionIds) {
    const checkpoints = partitionIds.map(async (partitionId) => {
      await opened().replicate(partitionId, 'bench', new Uint8Array(64), {
        timeoutMs: checkpointTimeoutMs,
      });
      await opened().checkpoint(partitionId, { timeoutMs: checkpointTimeoutMs });
    });
    await Promise.all(checkpoints);
  },
  startProfile,
  stopProfile: ({ file }) => stopProfile(file),
  async close() {
    await opened().close();
  },
});

function callOf({
  operation,
  partitionIds,
  bytes,
  mayForward,
}: LoadRequest): () => Promise<unknown> {
  if (operation === 'taught') return taughtCall(opened(), partitionIds);
  const [caller, options] = [opened(), { forward: mayForward }];
  const data = randomFillSync(new Uint8Array(bytes));
  let at = 0;
  return () => {
    at = at + 1 < partitionIds.length ? at + 1 : 0;
    const partitionId = partitionIds[at] as PartitionId;
    return operation === 'write'
      ? caller.replicate(partitionId, 'bench', data, options)
      : caller.read(partitionId, options);
  };
}

function walOf(engine: WalEngine, path: string): Wal {
  switch (engine) {
    case 'default':
      return durableWal({ path });
    case 'rocksdb':
      return rocksdbWal({ path });
    case 'segment':
      return segmentWal({ path });
    case 'sqlite':
      return sqliteWal({ path });
    case 'memory':
      return memoryWal();
    default:
      return unreachable(engine);
  }
}

async function open(request: OpenRequest): Promise<undefined> {
  const { nodeId, members, partitions, wal, path, network } = request;
  const machine = request.hasSnapshots ? snapshotMachine : () => countingMachine;
  const transport = transportOf(network);
  node = await openNode({
    nodeId,
    members,
    partitions,
    listen: request.listen,
    wal: walOf(wal, path),
    // A worker makes its own transport, which cannot be watched.
    ...(request.hasWorker ? { worker: true, transport } : { transport: counted(transport) }),
    discovery: staticDiscovery(members),
    stateMachine: request.isTaught ? taughtMachine : machine,
    logger: noteEvent,
    listeners: {
      leaderChanged({ partitionId, leader }) {
        if (partitionId > 0 && leader !== undefined) leaderChanges += 1;
      },
    },
  });
}

function counted(transport: Transport): Transport {
  const counts = { frameCount: 0, messageCount: 0 };
  sentCounts = counts;
  return watchedTransport(transport, (way, { frame }) => {
    if (way !== 'sent') return;
    counts.frameCount += 1;
    counts.messageCount += frame.items.length;
  });
}

/** Looks at every entry, as any state machine does, and keeps none. */
function countEntries(entries: readonly CommittedEntry[]): void {
  applied.entryCount += entries.length;
  for (const { data } of entries) applied.dataBytes += data.byteLength;
}

const countingMachine: StateMachine = { apply: countEntries };

/**
 * Its snapshot of 1 KiB holds its count, so that a node that was sent one has still counted every
 * entry.
 */
function snapshotMachine(): StateMachine {
  let count = 0;
  return {
    apply(entries) {
      count += entries.length;
      countEntries(entries);
    },
    snapshot: () => Buffer.from(String(count).padEnd(1_024)),
    async restore(data) {
      const restoredCount = Number(Buffer.from(await data.bytes()).toString());
      applied.entryCount += restoredCount - count;
      count = restoredCount;
    },
  };
}

function noteEvent({ level, name }: ObservedEvent): void {
  if (level === 'warn' || level === 'error') warnings.set(name, (warnings.get(name) ?? 0) + 1);
}

function leaders(): readonly NodeId[] {
  return opened()
    .partitionIds()
    .filter((partitionId: PartitionId) => partitionId > 0)
    .map((partitionId: PartitionId) => opened().leaderOf(partitionId) ?? '');
}

function mark(): Mark {
  const { user, system } = process.cpuUsage();
  const figures: Mark = {
    atMs: performance.now(),
    cpuMicros: user + system,
    residentBytes: process.memoryUsage.rss(),
    heapBytes: process.memoryUsage().heapUsed,
    wal: opened().status({ limit: 0 }).wal,
    completedCount: record.completedCount,
    appliedCount: applied.entryCount + appliedPutCount(),
    ...sentCounts,
    failures: Object.fromEntries(record.failures),
    warnings: Object.fromEntries(warnings),
    leaderChanges,
  };
  return figures;
}

async function startProfile(): Promise<undefined> {
  profiler = new Session();
  profiler.connect();
  await profiler.post('Profiler.enable');
  await profiler.post('Profiler.setSamplingInterval', { interval: profileMicros });
  await profiler.post('Profiler.start');
}

async function stopProfile(file: string): Promise<undefined> {
  const session = must(profiler, 'a profile was started');
  const { profile } = await session.post('Profiler.stop');
  session.disconnect();
  await writeFile(file, JSON.stringify(profile));
}

function opened(): KommanderNode {
  return must(node, 'the node is open');
}

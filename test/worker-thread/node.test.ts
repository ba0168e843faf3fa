// The life of one node in a worker thread, with a machine of bytes. The tests follow each other.
// Slow: it starts threads, and waits for real time-outs.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import type { Worker } from 'node:worker_threads';
import { metrics, trace } from '@opentelemetry/api';
import { MeterProvider } from '@opentelemetry/sdk-metrics';
import { AlwaysOnSampler, type ReadableSpan, TracerProvider } from '@opentelemetry/sdk-trace';
import { must } from '../../src/base/assert.ts';
import { dynamicDiscovery } from '../../src/discovery/dynamic.ts';
import {
  type KommanderError,
  type NodeEvents,
  type NodeOptions,
  type Observer,
  openNode,
  systemClock,
} from '../../src/index.ts';
import { openRecipes, type RunningJob, recipeMachine } from '../../src/recipes/index.ts';
import { restTransport } from '../../src/transport/rest.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { counted, countersOf, follow, keys, tally } from '../support/counters.ts';
import { addToAll, countsOf, namesIn, ones } from '../support/named-cluster.ts';
import { PulledMetrics } from '../support/pulled-metrics.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { gatedWal, gateStates } from './gated-wal.ts';
import { blockUntil, Words } from './machines.ts';

const directory = mkdtempSync(path.join(tmpdir(), 'kommander-worker-'));
const machines = new Map<number, Words>();
const logged: string[] = [];
const logger: Observer = ({ name }) => logged.push(name);
const wal = durableWal({ path: directory, logger });
const open = (changes: Partial<NodeOptions> = {}) =>
  openNode({
    nodeId: 'a',
    listen: '127.0.0.1:0',
    members: ['a'],
    worker: true,
    wal,
    transport: restTransport(),
    discovery: dynamicDiscovery(),
    stateMachine: (id) => must(machines.set(id, new Words()).get(id), 'it was just set'),
    logger,
    tickMs: 20,
    proposalTimeoutMs: 30_000,
    ...changes,
  });
let thread: Worker;
process.on('worker', (started) => {
  thread = started;
});
let node = await open();
after(async () => {
  await node.close();
  rmSync(directory, { recursive: true });
});
const word = Buffer.from('word');
const statusOf = (id: number) =>
  must(node.status({ fromPartition: id }).partitions[0], 'it exists');
const allWords = () =>
  node
    .partitionIds()
    .flatMap((id) => [...(machines.get(id)?.words ?? [])])
    .sort();

test('what cannot reach a thread is refused', async () => {
  const refused: [Partial<NodeOptions>, RegExp][] = [
    [{ clock: { ...systemClock } }, /omit it/],
    [{ wal: memoryWal() }, /use durableWal/],
    [{ wal: { ...segmentWal({ path: directory }) } }, /wrapped/],
    [{ wal: segmentWal({ path: directory, files: { open() {} } as never }) }, /option files/],
    [{ worker: 1 as never }, /expected true or false/],
  ];
  for (const [changes, message] of refused) {
    const details = { option: Object.keys(changes)[0] };
    await assert.rejects(open(changes), { code: 'INVALID_OPTION', details, message });
  }
});

test('timestamps are drawn from the clock of the thread, and merged into it', async () => {
  const drawn = node.timestamp();
  const ahead = drawn + 20 * 4_096;
  const merged = await node.mergeTimestamp(ahead);
  assert.ok(ahead < merged && merged < node.timestamp());
  await assert.rejects(node.mergeTimestamp(drawn * 2), { code: 'CLOCK_DRIFT' });
});

test('data is copied during the call, and the caller gets the very result', async () => {
  const data = Buffer.from('first');
  const writing = node.replicate(1, 'add', data, { idempotencyKey: 'k' });
  data.fill(0);
  assert.equal((await writing).result, machines.get(1)?.lastResult);
  const again = await node.replicate(1, 'add', Buffer.from('first'), { idempotencyKey: 'k' });
  assert.deepEqual([again.repeated, again.result], [true, { size: 1 }]);
  assert.deepEqual((await node.replicate(1, [{ type: 'size', data: word }])).result, [2]);
  await assert.rejects(node.query(1, word), { code: 'NOT_OFFERED' });
});

test('an unknown option of a read is logged', async () => {
  await node.read(1, { consistancy: 'local' } as never);
  await until(() => logged.includes('option-unknown'));
});

test('loggers and the statistics of adapters are those of the thread', () => {
  assert.ok(logged.includes('log-store-chosen') && logged.includes('leader-changed'));
  assert.ok(wal.stats().syncCount > 0);
});

test('a hold is moved and released', () => {
  const hold = node.retain(1, 1, 'test');
  hold.moveTo(2);
  assert.deepEqual(statusOf(1).log.holds, [{ owner: 'test', fromIndex: hold.fromIndex }]);
  hold.release();
  assert.deepEqual(statusOf(1).log.holds, []);
  assert.throws(() => hold.moveTo(3), { code: 'INVALID_ARGUMENT' });
});

test('a partition without a machine waits for its listeners, and each entry is announced once', async () => {
  const heard: number[] = [];
  const listener = ({ entry }: NodeEvents['entryReplicated']) => heard.push(entry.partitionId);
  await node.read(0);
  node.on('entryReplicated', listener);
  const first = statusOf(0).lastIndex;
  const writes = [1, 2, 3, 4, 5].map((count) => {
    const writing = node.replicate(0, 'large', new Uint8Array(1_048_576));
    blockUntil(() => statusOf(0).commitIndex === first + count);
    return writing;
  });
  writes.push(node.replicate(0, 'small', word));
  blockUntil(() => statusOf(0).commitIndex === first + 6);
  assert.equal(statusOf(0).lastApplied, first + 4);
  await Promise.all(writes);
  await node.replicate(1, 'add', word);
  node.off('entryReplicated', listener);
  assert.deepEqual(heard, [0, 0, 0, 0, 0, 0, 1]);
});

test('a partition that is created while the application is blocked elects its leader, and gets its machine later', async () => {
  const creating = node.createPartition();
  blockUntil(() => node.status().partitions[2]?.leader === 'a');
  assert.equal(machines.has(2), false);
  await creating;
  assert.equal((await node.replicate(2, 'size', Buffer.from('late'))).result, 1);
  await assert.rejects(node.query(2, word), { code: 'NOT_OFFERED' });
});

test('splits and merges keep all words, and calls that were routed by the map before are refused', async () => {
  const words = Array.from({ length: 600 }, (_, at) => String(at).padEnd(1_000));
  await Promise.all(words.map((each) => node.route(each).replicate('size', Buffer.from(each))));
  const before = allWords();
  const id = Math.max(...node.partitionIds()) + 1;
  const splitting = node.splitPartition(1);
  blockUntil(() =>
    node.partitionMap().partitions.some(({ partitionId, range }) => partitionId === id && range),
  );
  assert.ok(words.every((each) => node.partitionOf(each) === 1));
  const stale = [node.replicate(1, 'add', Buffer.from('stale')), node.read(1)];
  await Promise.all(stale.map((call) => assert.rejects(call, { code: 'PARTITION_MOVED' })));
  await splitting;
  await Promise.all([node.read(1), node.read(id)]);
  assert.deepEqual(
    machines.get(id)?.words,
    new Set(before.filter((each) => each !== 'late' && node.partitionOf(each) === id)),
  );
  await node.mergePartitions(1, id);
  await node.read(1);
  assert.deepEqual(allWords(), before);
  assert.equal(machines.get(1)?.copyCount, 1);
});

test("the application's providers of OpenTelemetry get spans and metrics", async (t) => {
  const spans: ReadableSpan[] = [];
  const processor = {
    onStart() {},
    onEnd: (span: ReadableSpan) => spans.push(span),
    async forceFlush() {},
    async shutdown() {},
  };
  const reader = new PulledMetrics();
  trace.setGlobalTracerProvider(
    new TracerProvider({ spanProcessors: [processor], sampler: new AlwaysOnSampler() }),
  );
  metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
  t.after(() => trace.disable());
  t.after(() => metrics.disable());
  await until(async () => {
    await node.replicate(1, 'add', word);
    const collected = (await reader.collect()).resourceMetrics.scopeMetrics[0]?.metrics ?? [];
    return (
      spans.length > 0 &&
      collected.length > 10 &&
      collected.some(({ descriptor }) => descriptor.name === 'kommander.write.duration')
    );
  }, 20);
  assert.equal(spans[0]?.attributes['kommander.partition.id'], 1);
  assert.equal(spans[0]?.events[0]?.name, 'appended');
});

test('when the thread dies, every caller gets an answer, and the node can be opened again', async () => {
  await node.checkpoint(1);
  // The snapshot is stored in the background, and the next start has to find it.
  await until(() => statusOf(1).log.keptBy.reason === 'trailingEntries');
  await node.replicate(1, 'add', Buffer.from('after'));
  await node.replicate(2, 'add', word);
  const before = allWords();
  const failed: number[] = [];
  node.on('replicationError', ({ partitionId }) => failed.push(partitionId));
  const waiting = node.entries(1, { from: 1e9 }).next();
  await Promise.all([thread.terminate(), assert.rejects(waiting, { code: 'THREAD_FAILED' })]);
  await assert.rejects(node.replicate(1, 'add', word), {
    code: 'THREAD_FAILED',
    mayHaveCommitted: false,
  });
  assert.deepEqual([node.status().state, node.isLeader(1), failed], ['failed', false, [0, 1, 2]]);
  await node.close();
  const restored: number[] = [];
  node = await open({
    listeners: { snapshotRestored: ({ partitionId }) => restored.push(partitionId) },
  });
  assert.ok(restored.includes(1));
  await Promise.all([node.read(1), node.read(2)]);
  assert.deepEqual(allWords(), before);
});

test('an exception of apply stops the replica, and is its cause', async () => {
  await assert.rejects(node.replicate(2, 'fail', word), (error: Error & { code: string }) => {
    assert.equal(error.code, 'APPLY_FAILED');
    assert.match((error.cause as Error).stack ?? '', /^TypeError: no such word\n.*machines\.ts/);
    return (error.cause as { code?: string }).code === 'E_WORD';
  });
  assert.deepEqual([node.isLeader(1), node.isLeader(2)], [true, false]);
});

test('an error of opening reaches the caller, and leaves no thread', async () => {
  await assert.rejects(open(), { code: 'WAL_LOCKED' });
  assert.equal(thread.threadId, -1);
});

test('a listener of the options sees the map that its event announces', async () => {
  const seen = Promise.withResolvers<readonly number[]>();
  let ids: (() => readonly number[]) | undefined;
  await using other = await open({
    wal: gatedWal({ gate: new Int32Array(new SharedArrayBuffer(4)) }),
    listeners: { partitionsChanged: () => ids && seen.resolve(ids()) },
  });
  await other.read(1);
  ids = () => other.partitionIds();
  assert.deepEqual(ids(), [0, 1]);
  await other.createPartition();
  assert.deepEqual(await seen.promise, [0, 1, 2]);
});

test('calls that the thread does not take are refused, and getters do not wait for a dead thread', async () => {
  const gate = new Int32Array(new SharedArrayBuffer(4));
  await using other = await open({ wal: gatedWal({ gate }) });
  await other.read(1);
  Atomics.store(gate, 0, gateStates.shut);
  const data = new Uint8Array(1_048_576);
  // This one is small, because the thread may block in a write of its own before it has read it.
  const writes = [other.replicate(1, 'add', new Uint8Array(1))];
  blockUntil(() => Atomics.load(gate, 0) === gateStates.waiting);
  for (let count = 0; count < 64; count++) writes.push(other.replicate(1, 'add', data));
  await assert.rejects(other.replicate(1, 'add', data), { code: 'QUEUE_FULL' });
  Atomics.store(gate, 0, gateStates.open);
  assert.throws(() => other.status(), { code: 'THREAD_FAILED' });
  await Promise.all(
    writes.map((write) => assert.rejects(write, { code: 'THREAD_FAILED', mayHaveCommitted: true })),
  );
});

test('named machines get their partitions, are split, and keep their states over a restart', async () => {
  const named = () =>
    openNode({
      nodeId: 'a',
      listen: '127.0.0.1:0',
      members: ['a'],
      worker: true,
      wal: durableWal({ path: path.join(directory, 'named') }),
      transport: restTransport(),
      discovery: dynamicDiscovery(),
      machines: { ones, recipes: recipeMachine, words },
      partitions: 2,
      tickMs: 20,
      proposalTimeoutMs: 30_000,
    });
  const words = () => new Words();
  {
    await using first = await named();
    await using recipes = openRecipes(first);
    const writing = first.route('word', words).replicate('add', word);
    await Promise.all([addToAll(first, ones), recipes.sequence('ids').next(), writing]);
    const queue = recipes.queue<string>('jobs');
    await Promise.all([queue.push('now'), queue.push('later', { delayMs: 20 })]);
    const runs: string[] = [];
    const handler = ({ value, attempt }: RunningJob<string>): void => {
      runs.push(`${value} ${attempt}`);
      assert.ok(value === 'later' || attempt > 1);
    };
    const worker = queue.work(handler, { concurrency: 2, backoffMs: 10, onError() {} });
    await until(() => runs.length === 3);
    await worker.stop();
    assert.deepEqual(runs.sort(), ['later 1', 'now 1', 'now 2']);
    assert.deepEqual(await queue.counts(), { ready: 0, taken: 0, delayed: 0, failed: 0 });
    await first.splitPartition(ones);
    assert.equal(namesIn(first), 'ones ones recipes words words ones');
  }
  await using second = await named();
  assert.deepEqual(await countsOf(second, ones), [1]);
  assert.equal(await second.route('key 1', ones).read((state) => state.get('key 1')), 1);
});

test('a subscription follows a split, and a consumer is listed', async () => {
  const counters = countersOf();
  await using other = await open({
    wal: durableWal({ path: path.join(directory, 'events') }),
    stateMachine: counters,
  });
  const { items } = follow(other.subscribe(counters, { consumer: 'mails' }));
  const live = follow(other.service(counters).one.live('key 0'));
  const own = follow(other.subscribe(counters, { key: 'key 0' }));
  const addAll = () => Promise.all(keys.map((key) => other.service(counters).add(key)));
  await addAll();
  await other.splitPartition(1);
  await addAll();
  await until(() => items.length === 2 * keys.length);
  assert.deepEqual(tally(items), counted(1, 2));
  await until(() => live.items.at(-1) === 2 && own.items.length === 2);
  assert.equal((await other.consumers(counters))[0]?.name, 'mails');
});

test('a machine that is asked whether a string frees memory gets its bytes', async (t) => {
  await using full = await open({
    wal: segmentWal({ path: temporaryDirectory(t) }),
    logger: () => {},
    quotaBytes: 1,
    stateMachine: () => ({
      apply: () => {},
      memoryUse: () => ({ stateBytes: 2 }),
      freesMemory: (_, data) => new TextDecoder().decode(data) === 'delete',
    }),
  });
  const codeOf = (data: string): Promise<unknown> =>
    full.replicate(1, 'change', data).then(
      () => undefined,
      (error: unknown) => (error as KommanderError).code,
    );
  await until(async () => (await codeOf('add')) === 'MEMORY_FULL');
  assert.equal(await codeOf('delete'), undefined);
});

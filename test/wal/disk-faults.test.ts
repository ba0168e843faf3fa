// Server processes on disks that are full, that fail and that are slow, with every durable engine.
// Slow: it mounts file systems, and traces clusters of processes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { isKommanderError } from '../../src/base/errors.ts';
import { partitionWrite } from '../../src/node/replica/storage/queue.ts';
import type { PartitionWrite, Wal } from '../../src/ports/wal.ts';
import { EntryKind } from '../../src/raft/types.ts';
import {
  contentsOf,
  emptyModel,
  entryText,
  laidOut,
  lastIndexOf,
  numbered,
  writeToModel,
} from '../../src/testing/contracts/wal/model.ts';
import { nodeFiles } from '../../src/wal/directory/node-files.ts';
import { fileDirectory } from '../../src/wal/rocksdb/directory.ts';
import { rocksdbWal } from '../../src/wal/rocksdb.ts';
import { segmentFormat, segmentWal } from '../../src/wal/segment.ts';
import { sqliteWal } from '../../src/wal/sqlite.ts';
import { walWriterBatch } from '../fixtures/wal-writer.ts';
import { assertKeys, type StatusJson, statusOf, writeKeys } from '../server/support.ts';
import { exhaustQuota, smallDisk, traceSyncs } from '../support/disk-faults.ts';
import { type NodeProcess, openProcesses } from '../support/node-process.ts';
import { allReady, type ServerPlace } from '../support/ready.ts';
import { realNodes } from '../support/real-nodes.ts';
import { onlyInSoak } from '../support/test-size.ts';
import { until } from '../support/until.ts';

interface Engine {
  readonly wal: string;
  /**
   * What it leaves free by default: where a server notices that its disk is full. Absent: only at
   * the very end.
   */
  readonly reserveMebibytes?: number;
}

/** Engines that `kommander serve` has. */
const engines: readonly Engine[] = [
  { wal: 'rocksdb', reserveMebibytes: 128 },
  { wal: 'segment', reserveMebibytes: 8 },
  { wal: 'sqlite' },
];

/** Stores that only find out during a write that the disk is full. */
const greedyStores: readonly {
  readonly wal: string;
  readonly open: (path: string) => Wal;
  readonly isSlow?: true;
}[] = [
  { wal: 'rocksdb', open: greedyRocksDb },
  { wal: 'rocksdb in its thread', open: greedyRocksDb, isSlow: true },
  { wal: 'segment', open: greedySegments },
  { wal: 'sqlite', open: (path) => sqliteWal({ path }) },
];

/** It sees more free space than there is, as if another process had used it up before the write. */
function greedyRocksDb(path: string): Wal {
  const directory = fileDirectory(path);
  const freeBytes = (): number => directory.freeBytes() + 65_536;
  return rocksdbWal({ path, reserveBytes: 0, directory: { ...directory, freeBytes } });
}

function greedySegments(path: string): Wal {
  const files = { ...nodeFiles(path, segmentFormat), freeBytes: () => Number.MAX_SAFE_INTEGER };
  return segmentWal({ path, segmentBytes: 1_048_576, files });
}

const mebibyte = 1_048_576;
/**
 * Free space beyond the reserve of the engine until `fill` takes it. RocksDB allocates 74 of it
 * ahead.
 */
const roomMebibytes = 160;

async function status(node: ServerPlace): Promise<StatusJson> {
  return must(await statusOf(node.url), `${node.nodeId} answers`);
}

async function leaderOf(nodes: readonly ServerPlace[], partition: number): Promise<ServerPlace> {
  let leader: ServerPlace | undefined;
  await until(`partition ${partition} has a leader`, async () => {
    for (const node of nodes) {
      const replica = (await statusOf(node.url))?.partitions.find(
        (each) => each.partition === partition,
      );
      if (replica?.role === 'leader') leader = node;
    }
    return leader !== undefined;
  });
  return must(leader, 'a leader was found');
}

/** Moves all partitions to the node. */
async function lead(node: ServerPlace, nodes: readonly ServerPlace[]): Promise<void> {
  const { partitions } = await status(node);
  for (const { partition } of partitions) {
    await until(`${node.nodeId} leads ${partition}`, async () => {
      if ((await leaderOf(nodes, partition)) === node) return true;
      const body = JSON.stringify({ to: node.nodeId });
      await fetch(`${node.url}/v1/partitions/${partition}/transfer`, { method: 'POST', body });
      return false;
    });
  }
}

/** Writes until it succeeds: leadership may just be moving. */
async function writeSoon(node: ServerPlace, key: string): Promise<void> {
  await until(`${key} is written through ${node.nodeId}`, async () => {
    const response = await fetch(`${node.url}/v1/kv/${key}`, { method: 'PUT', body: key });
    await response.text();
    return response.ok;
  });
}

async function ledBy(node: ServerPlace): Promise<number> {
  const known = await statusOf(node.url);
  return known?.partitions.filter(({ role }) => role === 'leader').length ?? 0;
}

async function allApplied(nodes: readonly NodeProcess[]): Promise<void> {
  await until('all have applied the same', async () => {
    const positions = await Promise.all(
      nodes.map(async (node) =>
        (await status(node)).partitions.map(({ lastApplied }) => lastApplied),
      ),
    );
    return new Set(positions.map(String)).size === 1;
  });
}

for (const { wal, open, isSlow } of greedyStores) {
  test(`${wal}: a store that finds the disk full during a write loses nothing, and continues once there is space`, async (t) => {
    const disk = smallDisk(t, 32);
    if (disk === undefined) return;
    // Every sync then seems to take 20 ms.
    let nowMs = 0;
    if (isSlow) t.mock.method(performance, 'now', () => (nowMs += 20));
    const model = emptyModel();
    /** More than the disk has room for. */
    const batchesMax = 5_000;
    let batchCount = 0;
    const store = open(`${disk.path}/store`);
    await store.open();
    /** The failure, or undefined when the next batch was written. */
    const tryWrite = async (): Promise<unknown> => {
      const batch = walWriterBatch(1, batchCount);
      try {
        await store.write(batch);
      } catch (error) {
        return error;
      }
      writeToModel(model, batch);
      batchCount += 1;
      return undefined;
    };
    for (let round = 0; round < 3; round++) {
      disk.fill(100_000 * (round + 1));
      let refused: unknown;
      while (refused === undefined && batchCount < batchesMax) refused = await tryWrite();
      assert.ok(isKommanderError(refused, 'DISK_FULL'));
      assert.match(
        refused.message + String(refused.cause),
        /no space left on device|database or disk is full/i,
      );
      // A store may have let go of something meanwhile.
      const again = await tryWrite();
      assert.ok(again === undefined || isKommanderError(again, 'DISK_FULL'), String(again));
      for (const [partitionId, partition] of model.partitions) {
        const endIndex = lastIndexOf(partition) + 1;
        const range = { partitionId, fromIndex: partition.compactedIndex + 1, endIndex };
        const read = await store.read({ ...range, bytesMax: Number.POSITIVE_INFINITY });
        assert.deepEqual(read.map(entryText), partition.entries.map(entryText));
      }
      disk.makeRoom();
      for (let more = 0; more < 10; more++) assert.equal(await tryWrite(), undefined);
    }
    await store.close();
    const { partitions, meta } = await store.open();
    assert.deepEqual({ partitions, meta }, contentsOf(model));
    await store.close();
  });
}

test('segment: a store whose holes a full ext4 refuses loses nothing, and still stores votes', async (t) => {
  const disk = smallDisk(t, 32, 'ext4');
  if (disk === undefined) return;
  const store = greedySegments(`${disk.path}/store`);
  await store.open();
  const bytes = new Uint8Array(100_000).fill(1, 0, 1_000);
  let [lastIndex, term] = [0, 0];
  const write = (part: Partial<PartitionWrite>): Promise<void> =>
    store.write({ writes: [partitionWrite(1, part)], meta: new Map(), sync: true });
  const append = async (count: number): Promise<void> => {
    for (const end = lastIndex + count; lastIndex < end; lastIndex++) {
      const entries = laidOut([{ kind: EntryKind.normal, bytes }]);
      await write({ entries: numbered(entries, { index: lastIndex + 1, term: 1 }) });
    }
  };
  for (let round = 1; round <= 3; round++) {
    await append(25);
    disk.fill(70_000 * round);
    await assert.rejects(append(100), { code: 'DISK_FULL' });
    await store.close();
    assert.equal((await store.open()).partitions[0]?.lastIndex, lastIndex);
    for (let count = 0; count < 100; count++)
      await write({ hardState: { term: ++term, votedFor: 1, commitIndex: 0 } });
    disk.makeRoom();
  }
  await store.close();
  const [stored] = (await store.open()).partitions;
  assert.deepEqual([stored?.lastIndex, stored?.hardState.term], [lastIndex, term]);
  await store.close();
});

for (const { wal, reserveMebibytes } of engines) {
  if (reserveMebibytes === undefined) continue;
  const fullBytes = (reserveMebibytes - 1) * mebibyte;
  const diskMebibytes = reserveMebibytes + roomMebibytes;
  // What a server does with a full store does not depend on the engine.
  const options = wal === 'segment' ? {} : onlyInSoak;

  test(
    `${wal}: a single server on a full disk refuses writes with DISK_FULL, serves reads and recovers; started on one it serves reads, and continues by itself once there is space`,
    options,
    async (t) => {
      const disk = smallDisk(t, diskMebibytes);
      if (disk === undefined) return;
      const [node] = await openProcesses(t, ['a'], {
        flags: ['--wal', wal],
        directoryOf: () => `${disk.path}/a`,
      });
      assert.ok(node !== undefined);
      await writeKeys(node, 'before', 20);
      disk.fill(fullBytes);
      // The write that finds out waits for room within its time, and is written when there is some.
      const first = fetch(`${node.url}/v1/kv/first`, { method: 'PUT', body: 'first' });
      await until('the server knows that its disk is full', async () => {
        return (await status(node)).diskFull;
      });
      for (let i = 0; i < 10; i++) {
        const refused = await fetch(`${node.url}/v1/kv/refused`, { method: 'PUT', body: 'x' });
        assert.equal(refused.status, 507);
        const body = (await refused.json()) as { code: string; mayHaveCommitted: boolean };
        assert.deepEqual(
          { code: body.code, mayHaveCommitted: body.mayHaveCommitted },
          { code: 'DISK_FULL', mayHaveCommitted: false },
        );
      }
      await assertKeys(node, 'before', 20);
      disk.makeRoom();
      await writeSoon(node, 'after');
      assert.equal((await status(node)).diskFull, false);
      assert.ok([200, 504].includes((await first).status), 'written, or its time was over');
      assert.equal(node.child.exitCode, null, 'without a restart');
      assert.equal(await node.end('SIGKILL'), 'SIGKILL');
      node.restart();
      await allReady([node]);
      await assertKeys(node, 'before', 20);
      for (const key of ['first', 'after']) {
        assert.equal(await (await fetch(`${node.url}/v1/kv/${key}`)).text(), key);
      }
      assert.equal((await fetch(`${node.url}/v1/kv/refused`)).status, 404);

      await node.end('SIGTERM');
      disk.fill(0);
      node.restart();
      await allReady([node]);
      await assertKeys(node, 'before', 20);
      const refused = await fetch(`${node.url}/v1/kv/refused`, { method: 'PUT', body: 'x' });
      assert.ok([504, 507].includes(refused.status), await refused.text());
      assert.equal((await status(node)).diskFull, true);
      disk.makeRoom();
      await writeSoon(node, 'later');
      assert.equal(node.child.exitCode, null, 'without a restart');
    },
  );

  test(
    `${wal}: a leader on a full disk transfers leadership, and catches up once there is space`,
    options,
    async (t) => {
      const disk = smallDisk(t, diskMebibytes);
      if (disk === undefined) return;
      await using servers = await realNodes(['a', 'b', 'c']);
      const nodes = await servers.form((id) => {
        const data = id === 'a' ? join(disk.path, id) : servers.at(id);
        return servers.serveFlags(id, { wal, data, partitions: '3' });
      });
      const [a, b] = nodes as unknown as readonly [ServerPlace, ServerPlace];
      await writeKeys(a, 'before', 20);
      await lead(a, nodes);
      disk.fill(fullBytes);
      await writeSoon(b, 'first');
      await until('a leads nothing', async () => (await ledBy(a)) === 0);
      await writeKeys(b, 'during', 50);
      await assertKeys(b, 'before', 20);
      assert.equal((await status(a)).diskFull, true);
      assert.equal((await status(a)).state, 'running');
      disk.makeRoom();
      await until('a has caught up', async () => {
        const [own, other] = [await status(a), await status(b)];
        return own.partitions.every(
          (each, i) => each.lastApplied === other.partitions[i]?.lastApplied,
        );
      });
      assert.equal((await status(a)).diskFull, false);
      await assertKeys(a, 'during', 50);
    },
  );
}

test('sqlite: a quota that is used up is a full disk, not a failed one', async (t) => {
  const [node] = await openProcesses(t, ['a'], { flags: ['--wal', 'sqlite'] });
  assert.ok(node !== undefined);
  await writeKeys(node, 'before', 5);
  const tracer = await exhaustQuota(t, node.child.pid);
  if (tracer === undefined) return;
  const first = fetch(`${node.url}/v1/kv/first`, { method: 'PUT', body: 'first' });
  await until('the server knows that it has no room', async () => {
    return (await status(node)).diskFull;
  });
  const refused = await fetch(`${node.url}/v1/kv/refused`, { method: 'PUT', body: 'x' });
  assert.equal(refused.status, 507);
  await tracer.end();
  await writeSoon(node, 'after');
  // A write of the node itself may have found out before: then it is refused as well.
  const { status: firstStatus } = await first;
  assert.ok([200, 504, 507].includes(firstStatus), `${firstStatus}`);
  assert.equal((await status(node)).diskFull, false);
  assert.equal(node.child.exitCode, null, 'without a restart');
  await node.end('SIGKILL');
  node.restart();
  await allReady([node]);
  await assertKeys(node, 'before', 5);
  assert.equal(await (await fetch(`${node.url}/v1/kv/after`)).text(), 'after');
});

const engineOf = new Map(['a', 'b', 'c'].map((nodeId, at) => [nodeId, engines[at]]));

type ThreeNodes = readonly [NodeProcess, NodeProcess, NodeProcess];

async function syncsAreCounted(t: TestContext, nodes: ThreeNodes): Promise<void> {
  const [a] = nodes;
  await lead(a, nodes);
  await writeKeys(a, 'before', 5);
  await allApplied(nodes);
  const writeCount = 10;
  const terms = async (): Promise<string> =>
    JSON.stringify(
      await Promise.all(
        nodes.map(async (node) => (await status(node)).partitions.map(({ term }) => term)),
      ),
    );
  for (const changes of [0, writeCount]) {
    const before = await terms();
    const counted = await Promise.all(nodes.map(async (node) => (await status(node)).wal));
    const tracers = await Promise.all(nodes.map((node) => traceSyncs(t, node.child.pid, 'count')));
    if (tracers.includes(undefined)) return;
    for (let change = 0; change < changes; change++) {
      // One after the other: what comes while a follower syncs would share its next sync.
      await writeKeys(a, `counted-${change}`, 1);
      await allApplied(nodes);
    }
    if (changes === 0) await new Promise((resolve) => setTimeout(resolve, 1_500));
    const seen = await Promise.all(tracers.map(async (tracer) => (await tracer?.end())?.syncCount));
    const stats = await Promise.all(
      nodes.map(
        async (node, i) => (await status(node)).wal.syncCount - (counted[i]?.syncCount ?? 0),
      ),
    );
    assert.deepEqual(seen, stats, 'the engine syncs when it says so, and only then');
    // An election, on a machine that stood still meanwhile, has syncs of its own.
    if ((await terms()) !== before) continue;
    // A follower whose disk is slower than the others' stores what has gathered with one sync.
    assert.equal(seen[0], changes);
    assert.ok(seen.every((count) => (count ?? 0) <= changes));
  }
}

async function slowSyncs(t: TestContext, nodes: ThreeNodes): Promise<void> {
  const [a, b, c] = nodes;
  await writeKeys(a, 'slow', 5);
  await lead(a, nodes);
  const tracer = await traceSyncs(t, a.child.pid, { delayMs: 4_000 });
  if (tracer === undefined) return;
  await writeSoon(b, 'first');
  await until('the others lead', async () => (await ledBy(b)) + (await ledBy(c)) === 4);
  await writeKeys(b, 'while-slow', 20);
  await tracer.end();
  await until('a follows', async () => (await statusOf(a.url))?.state === 'running');
  // An engine that syncs on the thread of the node stops its clock as well: then others do not wait
  // to be asked.
  const why = /"(?:leadership-given-away|timer-late)"/;
  await until('a says why', () => why.test(a.stderr));
  await assertKeys(a, 'while-slow', 20);
}

async function failingSync(t: TestContext, nodes: ThreeNodes): Promise<void> {
  const [a, b] = nodes;
  await writeKeys(a, 'settled', 20);
  await lead(a, nodes);
  const tracer = await traceSyncs(t, a.child.pid, { error: 'EIO' });
  if (tracer === undefined) return;
  await writeSoon(b, 'taken-over');
  await until('a has failed', async () => (await status(a)).state === 'failed');
  const refused = await fetch(`${a.url}/v1/kv/refused`, { method: 'PUT', body: 'x' });
  assert.equal(((await refused.json()) as { code: string }).code, 'WAL_FAILED');
  await writeKeys(b, 'without-a', 20);
  await assertKeys(b, 'settled', 20);
  // The disk works again, but only a restart can tell what was really written.
  const { syncCount } = await tracer.end();
  assert.equal(syncCount, 1, 'a failed sync is not tried again');
  assert.equal((await status(a)).state, 'failed');
  const why = /"error":.*(?:Input\/output error|EIO|disk I\/O error).*"node-failed"/;
  await until('a says why', () => why.test(a.stderr));
  assert.equal(await a.end('SIGKILL'), 'SIGKILL');
  a.restart();
  await allReady([a]);
  await assertKeys(a, 'settled', 20);
  await assertKeys(a, 'without-a', 20);
}

test('a cluster whose leader has a disk that is quick, then slow, then broken, with each engine', async (t) => {
  // Every node keeps its log with another engine, and leads in its turn.
  const nodes = await openProcesses(t, ['a', 'b', 'c'], {
    flagsOf: (nodeId) => ['--wal', must(engineOf.get(nodeId), 'each node has its engine').wal],
  });
  for (const [at, node] of nodes.entries()) {
    const wal = engineOf.get(node.nodeId)?.wal;
    const ordered = [...nodes.slice(at), ...nodes.slice(0, at)] as unknown as ThreeNodes;
    for (const [rule, holds] of [
      ['the system sees one sync per write and node, none when nothing changes', syncsAreCounted],
      ['a leader whose syncs take seconds transfers leadership', slowSyncs],
      ['a failed sync stops the node with a reason, and other nodes take over', failingSync],
    ] as const) {
      const options = holds === slowSyncs && wal !== 'segment' ? onlyInSoak : {};
      await t.test(`${wal}: ${rule}`, options, (part) => holds(part, ordered));
    }
  }
});

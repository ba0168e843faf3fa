// What a named log keeps: everything within its limits on every replica, and little more.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { CommittedEntry } from '../../../src/index.ts';
import { baseLimits, replayLimits } from '../../../src/node/replica/snapshots/named-logs.ts';
import type { OldStore } from '../../../src/offline/recovery/survivors.ts';
import { processClock } from '../../../src/testing/simulation/platform/process-clock.ts';
import { backedUp, restored, restoreInto } from '../../support/backups.ts';
import { lower, restoredAt, settingsFor } from '../../support/continuous-backups.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';
import {
  graceMs,
  namedLog,
  numberOf,
  numbersFrom,
  type PlainLog,
  publish,
  replaceNode,
  reviewsMs,
  span,
  statusOn,
} from '../../support/plain-logs.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

const eager = { checkpointEntries: 20, trailingEntries: 0 };
const bytesOn = (log: PlainLog, nodeId: string) => statusOn(log, nodeId).log.bytes;

/** The replica has the last `count` messages and at most a batch more, and knows their size. */
async function assertKeeps(log: PlainLog, nodeId: string, count: number): Promise<void> {
  const numbers = await numbersFrom(log, nodeId, statusOn(log, nodeId).log.firstIndex);
  assert.deepEqual(numbers, span(log.count - numbers.length, log.count));
  const extraCount = numbers.length - count;
  assert.ok(
    extraCount >= 0 && extraCount <= Math.max(10, count / 8),
    `${nodeId} has ${numbers.length}`,
  );
  assert.equal(bytesOn(log, nodeId), 100 * numbers.length);
}

test('without limits, a log keeps everything through checkpoints and restarts', async () => {
  await using log = await namedLog(undefined, { nodes: 1, settings: eager });
  await publish(log, 100);
  await log.cluster.drive(log.cluster.node('a').checkpoint(log.id));
  await log.cluster.restart('a');
  await log.cluster.run(graceMs);
  await assertKeeps(log, 'a', 100);
  assert.deepEqual(statusOn(log, 'a').log.keptBy, { reason: 'retention' });
});

for (const retry of [false, true]) {
  test(`every replica keeps the newest bytes, with retry: ${retry}`, async () => {
    await using log = await namedLog({ bytes: 8_000 }, { settings: eager });
    await publish(log, 80, { retry });
    await log.cluster.run(reviewsMs);
    assert.equal(statusOn(log, 'b').log.firstIndex, 1);
    await publish(log, 205, { retry });
    await log.cluster.run(reviewsMs);
    for (const nodeId of 'abc') await assertKeeps(log, nodeId, 80);
    const error = await log.cluster.driveFailure(log.cluster.node('b').entries(log.id).next());
    assert.equal(error.code, 'ENTRIES_COMPACTED');
    assert.match(error.message, /'first'/);
  });
}

test('entries without data are dropped too', async () => {
  await using log = await namedLog({ bytes: 10 }, { nodes: 1 });
  const empties = Array.from({ length: 50 }, () => ({ type: 'tick', data: '' }));
  await log.cluster.drive(log.cluster.node('a').replicate(log.id, empties));
  await log.cluster.run(reviewsMs);
  assert.equal(statusOn(log, 'a').log.entries, 10);
});

test('an idle log ages while its partition sleeps, and no entry goes early (slow)', async () => {
  await using log = await namedLog({ ms: 5_000 });
  const { cluster, id } = log;
  await publish(log, 20, { retry: false });
  await cluster.run(2_000);
  const lastIndex = await publish(log, 10, { retry: false });
  await cluster.run(1_000);
  let messageCount = 0;
  cluster.network.dropWhen(({ frame }) => {
    messageCount += frame.items.filter(
      (item) => item.kind === 'raft' && item.partitionId === id,
    ).length;
    return false;
  });
  const sizes = () => ['a', 'b', 'c'].map((nodeId) => bytesOn(log, nodeId));
  await cluster.run(1_950);
  assert.deepEqual(sizes(), [3_000, 3_000, 3_000]);
  await cluster.run(2_000);
  assert.deepEqual(sizes(), [1_000, 1_000, 1_000]);
  await cluster.run(100 + reviewsMs);
  assert.deepEqual(sizes(), [0, 0, 0]);
  assert.deepEqual([messageCount, statusOn(log, 'a').lastIndex], [0, lastIndex]);
  const feed = cluster.node('b').entries(id, { from: 'first' }).next();
  await publish(log, 1);
  assert.equal(numberOf(must((await cluster.drive(feed)).value ?? undefined, 'it waits')), 30);
});

test('a reader that has read everything keeps its position when all entries have aged', async () => {
  await using log = await namedLog({ ms: 5 * electionMs });
  const { cluster } = log;
  const from = (await publish(log, 10)) + 1;
  // The entry of the new term follows the last message.
  await cluster.makeLeader('b', log.id);
  await cluster.run(5 * electionMs + reviewsMs);
  assert.equal(statusOn(log, 'a').log.firstIndex, from);
  await publish(log, 1);
  assert.deepEqual(await numbersFrom(log, 'a', from), [10]);
});

test('lower limits apply to a log that had none, also after a restart', async () => {
  await using log = await namedLog(undefined, { nodes: 1 });
  await publish(log, 400, { bytes: 10_000, retry: false });
  await log.cluster.run(reviewsMs);
  await log.cluster.restart('a');
  await log.cluster.drive(log.cluster.node('a').setRetention(log.id, { bytes: 1_000_000 }));
  await log.cluster.run(graceMs);
  const bytes = bytesOn(log, 'a') ?? 0;
  assert.ok(bytes >= 1_000_000 && bytes <= 1_125_000, `${bytes} bytes`);
});

test('a replica that may have missed a higher limit drops nothing (slow)', async () => {
  await using log = await namedLog({ ms: 3_000 });
  const { cluster } = log;
  await publish(log, 20);
  await cluster.converge(log.id);
  cluster.isolate(['c']);
  await cluster.leader(0).catch(() => {});
  await cluster.drive(cluster.node('a').setRetention(log.id, {}));
  await cluster.run(5_000);
  cluster.network.heal();
  await cluster.run(graceMs);
  await assertKeeps(log, 'c', 20);
});

test('a limit that is raised keeps what the lower one was about to drop', async () => {
  await using log = await namedLog({ bytes: 1_000 }, { nodes: 1 });
  const { cluster, id } = log;
  const partition = must(cluster.seat('a').layers?.replicas.partitions.get(id), 'it is there');
  cluster.seat('a').disk.snapshotState = 'full';
  await publish(log, 100);
  await cluster.until(() => (partition.namedLog?.confirmedIndex ?? 0) > 0, 'it waits for its base');
  await cluster.drive(cluster.node('a').setRetention(id, {}));
  cluster.seat('a').disk.snapshotState = 'good';
  await cluster.drive(cluster.node('a').checkpoint(id));
  await assertKeeps(log, 'a', 100);
});

test('a node that starts with a clock far ahead drops nothing by it (slow)', async () => {
  await using log = await namedLog({ ms: 3_600_000 });
  const { cluster } = log;
  await publish(log, 20);
  await cluster.converge(log.id);
  await cluster.close('c');
  cluster.isolate(['c']);
  const wallOffsetMs = 48 * 3_600_000;
  const clock = processClock({ time: cluster.time, onActivity: () => {}, wallOffsetMs, rate: 1 });
  await cluster.open('c', { clock });
  // Even a full disk, which needs no confirmed map, is no reason.
  cluster.seat('c').disk.fill({ untilCompaction: true });
  const { replicas } = must(cluster.seat('c').layers, 'it runs');
  await cluster.run(graceMs);
  assert.equal(replicas.partitions.get(log.id)?.namedLog?.dueIndex, 0);
  clock.kill();
});

test('a hold keeps more, and a start leaves time to take it again', async () => {
  await using log = await namedLog({ bytes: 1_000 }, { nodes: 1 });
  const { cluster, id } = log;
  const fromIndex = (await publish(log, 30)) + 1;
  cluster.node('a').retain(id, fromIndex, 'reader');
  await publish(log, 70);
  await cluster.run(reviewsMs);
  assert.deepEqual(await numbersFrom(log, 'a'), span(30, 100));
  assert.deepEqual(statusOn(log, 'a').log.keptBy, { reason: 'hold', owner: 'reader', fromIndex });
  await cluster.restart('a');
  await cluster.run(8 * electionMs);
  const hold = cluster.node('a').retain(id, fromIndex, 'reader');
  await cluster.run(graceMs);
  await assertKeeps(log, 'a', 70);
  hold.release();
  await cluster.run(reviewsMs);
  await assertKeeps(log, 'a', 10);
});

test("a follower's hold reaches a new member, which has time to take its own (slow)", async () => {
  await using log = await namedLog({ bytes: 1_000 }, { nodes: 4, firstMembers: 3 });
  const { cluster, id } = log;
  const fromIndex = (await publish(log, 30)) + 1;
  await cluster.converge(id);
  cluster.node('c').retain(id, fromIndex, 'reader');
  await publish(log, 70);
  await cluster.run(reviewsMs);
  cluster.seat('d').disk.latencyMs = 30;
  await replaceNode(cluster, 'c', 'd');
  await cluster.run(reviewsMs);
  cluster.node('d').retain(id, fromIndex, 'reader');
  await assertKeeps(log, 'd', 70);
});

test('the limits and the entries outlast the replacement of all machines (slow)', async () => {
  await using log = await namedLog(
    { bytes: 8_000 },
    { nodes: 6, firstMembers: 3, settings: eager },
  );
  await publish(log, 200);
  for (const [old = '', fresh = ''] of ['ad', 'be', 'cf']) {
    await log.cluster.run(reviewsMs);
    await replaceNode(log.cluster, old, fresh);
    await publish(log, 20, { nodeId: fresh });
  }
  await log.cluster.run(graceMs);
  for (const nodeId of 'def') await assertKeeps(log, nodeId, 80);
});

test('a member that is down does not make the log grow, and returns with what is kept (slow)', async () => {
  await using log = await namedLog({ bytes: 2_000 });
  await publish(log, 10);
  await log.cluster.crash('c');
  await log.cluster.run(1_000);
  await publish(log, 100);
  await log.cluster.run(graceMs);
  await assertKeeps(log, 'a', 20);
  await log.cluster.open('c');
  await log.cluster.converge(log.id);
  await assertKeeps(log, 'c', 20);
});

test('a start reads none of the kept entries, and still knows their size', async () => {
  await using log = await namedLog(undefined, { nodes: 1 });
  const { cluster, id } = log;
  await publish(log, 1_000);
  await cluster.run(reviewsMs);
  const { lastIndex } = statusOn(log, 'a');
  await cluster.restart('a');
  const { storage } = must(cluster.seat('a').layers?.replicas.partitions.get(id), 'it is there');
  assert.deepEqual([storage.baseIndex, bytesOn(log, 'a')], [lastIndex, 100_000]);
});

test('a log that is never idle stores a base for its share of what a start may read', async (t) => {
  lower(t, replayLimits, { busyBytes: 8_000, leastBytes: 1_000 });
  await using log = await namedLog(undefined, { nodes: 1 });
  const seen = new Set<number>();
  for (let count = 0; count < 40; count++) {
    await publish(log, 5, { retry: false });
    await log.cluster.run(electionMs / 2);
    assert.ok(statusOn(log, 'a').log.bytesSinceCheckpoint < 10_000);
    seen.add(statusOn(log, 'a').log.checkpointIndex);
  }
  assert.equal(seen.size, 3);
});

test('many logs store their bases in turn', async (t) => {
  lower(t, baseLimits, { storingMax: 2, perTickMax: 3 });
  await using first = await namedLog({ bytes: 100 }, { nodes: 1 });
  const { cluster } = first;
  const logs: PlainLog[] = [];
  for (let at = 0; at < 12; at++) {
    const creating = cluster
      .node('a')
      .createPartition({ name: `log-${at}`, keep: { bytes: 1_000 } });
    logs.push({ cluster, id: (await cluster.drive(creating)).partitionId, count: 0 });
  }
  for (const log of logs) await publish(log, 20, { retry: log.id % 2 === 0 });
  const { namedLogs } = must(cluster.seat('a').layers, 'it runs').replicas;
  await cluster.until(() => namedLogs.wantingBase.size > 3, 'most of them wait');
  await cluster.run(reviewsMs);
  for (const log of logs) await assertKeeps(log, 'a', 10);
});

test('a listener for entryRestored gets all kept entries at a start', async () => {
  const seen: number[] = [];
  const entryRestored = ({ entry }: { entry: CommittedEntry }) => void seen.push(numberOf(entry));
  const settings = { listeners: { entryRestored } };
  await using log = await namedLog({ bytes: 3_000 }, { nodes: 1, settings });
  await publish(log, 100);
  await log.cluster.run(reviewsMs);
  await publish(log, 5);
  await log.cluster.close('a');
  await log.cluster.open('a');
  assert.deepEqual(seen, span(70, 105));
});

test('with savedIndex, a log keeps what the program has not saved', async () => {
  let saved = 0;
  const seen: number[] = [];
  const note = ({ entry }: { entry: CommittedEntry }) => void seen.push(numberOf(entry));
  const listeners = { entryRestored: note, entryReplicated: note };
  const settings = { listeners, savedIndex: (id: number) => (id === 2 ? saved : 0) };
  await using log = await namedLog({ bytes: 1_000 }, { nodes: 1, settings });
  saved = await publish(log, 40);
  await publish(log, 60);
  await log.cluster.run(reviewsMs);
  await assertKeeps(log, 'a', 60);
  const keptBy = { reason: 'hold', owner: 'savedIndex', fromIndex: saved + 1 };
  assert.deepEqual(statusOn(log, 'a').log.keptBy, keptBy);
  seen.length = 0;
  await log.cluster.close('a');
  await log.cluster.open('a');
  assert.deepEqual(seen, span(40, 100));
});

test('a full disk names the largest logs, and their age still frees it (slow)', async () => {
  await using log = await namedLog({ ms: 2_000 }, { nodes: 1 });
  const { cluster, id } = log;
  const node = cluster.node('a');
  const small = await cluster.drive(node.createPartition({ name: 'small' }));
  await publish({ cluster, id: small.partitionId, count: 0 }, 1);
  await publish(log, 30, { retry: false });
  cluster.seat('a').disk.fill({ untilCompaction: true });
  node.replicate(small.partitionId, 'message', 'x').catch(() => {});
  await cluster.until(() => node.status().diskFull, 'the disk is full');
  const names = /largest logs are "orders" \(partition 2, [\d.]+ \w+\), "small" \(partition 3, /;
  assert.match((await cluster.driveFailure(node.replicate(id, 'message', 'x'))).message, names);
  const { findings } = await cluster.drive(node.explain());
  assert.match(findings.find(({ cause }) => cause === 'disk-full')?.evidence.join() ?? '', names);
  await cluster.until(() => !node.status().diskFull, 'the old entries have made room');
  assert.equal(bytesOn(log, 'a'), 0);
});

test('age frees full disks even if partition 0 has lost its leader (slow)', async () => {
  await using log = await namedLog({ ms: 20 * electionMs });
  const { cluster } = log;
  await publish(log, 30, { retry: false });
  await cluster.run(electionMs);
  cluster.seat('a').disk.fill({ untilCompaction: true });
  cluster
    .node('a')
    .replicate(log.id, 'message', 'x')
    .catch(() => {});
  await cluster.until(() => cluster.node('a').status().diskFull, 'the disk is full');
  for (const nodeId of ['b', 'c']) await cluster.crash(nodeId);
  await cluster.run(20 * electionMs + 2 * reviewsMs);
  assert.equal(cluster.node('a').status().diskFull, false);
});

test('a read-only copy of a backup drops nothing (slow)', async (t) => {
  await using old = await namedLog({ ms: 30 * electionMs }, { nodes: 1 });
  await publish(old, 30);
  const { directory } = await backedUp(t, old.cluster, 'a');
  await using cluster = nodeCluster({ nodes: 1, machine: undefined });
  await restoreInto(cluster, 'a', directory, { readOnly: true });
  await cluster.openAll();
  await cluster.run(30 * electionMs + graceMs);
  assert.equal(bytesOn({ ...old, cluster }, 'a'), 3_000);
});

const copies = {
  async 'a restored backup'(t, { cluster }) {
    const { directory } = await backedUp(t, cluster, 'b');
    return restored(directory, { machine: undefined });
  },
  async 'a recovered cluster'(_, { cluster }) {
    const stores = await storesOf(cluster, 'a');
    const fresh = nodeCluster({ seed: 2, machine: undefined });
    await recoverInto(fresh, stores);
    return fresh;
  },
} satisfies Record<string, (t: Parameters<typeof backedUp>[0], log: PlainLog) => unknown>;

for (const [name, copy] of Object.entries(copies)) {
  test(`${name} has the name, the limits and the kept entries (slow)`, async (t) => {
    await using old = await namedLog({ bytes: 5_000 });
    await publish(old, 200);
    await old.cluster.run(reviewsMs);
    await using cluster = await copy(t, old);
    const log = { cluster, id: cluster.node('c').partitionNamed('orders') ?? 0, count: old.count };
    await cluster.converge(log.id);
    assert.deepEqual(statusOn(log, 'c').keep, { bytes: 5_000 });
    await assertKeeps(log, 'c', 50);
    await publish(log, 20);
    await cluster.run(graceMs);
    await cluster.restart('c');
    await cluster.converge(log.id);
    await assertKeeps(log, 'c', 50);
    assert.deepEqual(await numbersFrom(log, 'c', new Date(0)), span(170, 220));
  });
}

test('a continuous backup restores the name, the limits and the kept entries (slow)', async () => {
  const store = memoryStore();
  await using old = await namedLog({ bytes: 5_000 }, { nodes: 1, settings: settingsFor(store) });
  await publish(old, 200);
  await old.cluster.run(10_000);
  await assertKeeps(old, 'a', 50);
  await using cluster = await restoredAt(store, undefined, { machine: undefined });
  await cluster.run(graceMs);
  await assertKeeps(
    { cluster, id: cluster.node('a').partitionNamed('orders') ?? 0, count: 200 },
    'a',
    50,
  );
});

test('the plan of a recovery asks for no store of a state machine (slow)', async () => {
  await using old = await namedLog({ bytes: 5_000 });
  await publish(old, 200);
  await old.cluster.run(reviewsMs);
  const stores = await storesOf(old.cluster, 'a');
  await using fresh = nodeCluster({ seed: 2, machine: undefined });
  const { warnings } = await recoverInto(fresh, stores);
  assert.doesNotMatch(JSON.stringify(warnings), /state machine/);
});

test('that plan says that damage loses the earlier entries, and who still has them (slow)', async () => {
  await using old = await namedLog();
  await publish(old, 1_000);
  await old.cluster.run(reviewsMs);
  await old.cluster.crash('b');
  await publish(old, 1);
  const [a, b] = (await storesOf(old.cluster, 'ab')) as [OldStore, OldStore];
  const damaged: OldStore = {
    ...a,
    async *items(only) {
      for await (const item of a.items(only))
        if (item.kind !== 'run' || item.partitionId !== old.id || item.entries[0]?.index !== 5)
          yield item;
    },
  };
  await using fresh = nodeCluster({ seed: 2, machine: undefined });
  const { warnings } = await recoverInto(fresh, [damaged, b]);
  assert.match(
    JSON.stringify(warnings),
    /all entries up to \d+ are lost.*on b.*without the directory of a/,
  );
});

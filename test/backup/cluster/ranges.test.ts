// Backups of clusters whose partitions are split, merged and spread over the nodes, and the
// clusters made from them.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { saveBackup } from '../../../src/offline/backup/directory.ts';
import { restoreBackup } from '../../../src/offline/backup/restore.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import {
  backedUp,
  collected,
  opened,
  piecesOf,
  restored,
  streamOf,
  textsOf,
  write,
} from '../../support/backups.ts';
import { type Counters, counterCluster, counters, keys } from '../../support/counter-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { sized } from '../../support/test-size.ts';

type Pieces = readonly Uint8Array[];

async function saved(
  t: TestContext,
  pieces: Pieces,
): Promise<{ directory: string; partitions: number }> {
  const directory = join(temporaryDirectory(t), 'backup');
  const { partitions } = await saveBackup(streamOf(pieces), directory);
  return { directory, partitions: partitions.length - 1 };
}

/** The counts of `keys` after a restore. Each key must be in its owner, and nowhere else. */
async function countsIn(t: TestContext, pieces: Pieces): Promise<number[]> {
  const { directory, partitions } = await saved(t, pieces);
  const machines = new Map<number, Counters>();
  const machine = (_: string, id: number): Counters =>
    machines.set(id, counters()).get(id) as Counters;
  await using fresh = await restored(directory, { nodes: 1, partitions, machine });
  assert.ok(
    fresh
      .node('a')
      .partitionMap()
      .partitions.every(({ range }) => range !== undefined),
  );
  return keys.map((key) => {
    const owner = fresh.node('a').partitionOf(key);
    const holders = [...machines].flatMap(([id, { counts }]) => (counts.has(key) ? id : []));
    assert.deepEqual(holders, [owner], key);
    return machines.get(owner)?.counts.get(key) ?? 0;
  });
}

async function countsAt(cluster: NodeCluster, nodeId: string): Promise<number[]> {
  const asked = keys.map((key) => cluster.node(nodeId).route(key).query(text(key)));
  return (await cluster.drive(Promise.all(asked))).map(({ answer }) => Number(utf8Text(answer)));
}

const each = (count: number): number[] => keys.map(() => count);

/** A backup whose receiver stops at the name of a file. */
async function pausedAt(
  cluster: NodeCluster,
  nodeId: string,
  file: string,
): Promise<{ rest(): Promise<Pieces>; abandon(): Promise<unknown> }> {
  const backup = cluster.node(nodeId).backup()[Symbol.asyncIterator]();
  const pieces: Uint8Array[] = [];
  while (Buffer.from(pieces.at(-1) ?? []).toString() !== file) {
    const next = await cluster.drive(backup.next());
    assert.ok(next.done !== true);
    pieces.push(next.value);
  }
  return {
    rest: async () => [...pieces, ...(await collected({ [Symbol.asyncIterator]: () => backup }))],
    abandon: async () => backup.return?.(),
  };
}

async function snapshotCount(
  cluster: NodeCluster,
  nodeId: string,
  partitionId: number,
): Promise<number> {
  await cluster.run(50);
  const files = await cluster.seat(nodeId).disk.files.list();
  return files.filter(({ name }) => name.startsWith(`p${partitionId}-`)).length;
}

async function assertRetryable(
  cluster: NodeCluster,
  backup: Promise<unknown>,
  expected: RegExp,
): Promise<void> {
  const error = await cluster.driveFailure(backup);
  assert.ok(isKommanderError(error), String(error));
  assert.match(`${error.code} ${error.message}`, expected);
  assert.deepEqual([error.retryable, error.mayHaveCommitted], [true, false]);
}

test('backups that begin at any moment of splits and merges have every key once, with all acknowledged writes (slow)', async (t) => {
  await using cluster = await counterCluster();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }));
  await cluster.countAll('a');
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 1;
  const end = cluster.beginCounting(['a', 'b']);
  for (let delayMs = 0, id = 1; delayMs < 24; delayMs += sized(12, 1), id++) {
    const node = cluster.node('a');
    for (const change of [() => node.splitPartition(id), () => node.mergePartitions(id + 1, id)]) {
      const before = await countsAt(cluster, 'a');
      const changed = change();
      await cluster.run(delayMs);
      const backups = cluster.nodeIds.map((nodeId) => collected(cluster.node(nodeId).backup()));
      const [, ...made] = await cluster.drive(Promise.all([changed, ...backups]));
      for (const pieces of made.slice(1)) {
        const counts = await countsIn(t, pieces);
        assert.ok(counts.every((count, at) => count >= (before[at] ?? 0)));
      }
    }
  }
  assert.deepEqual(await end(), []);
  await cluster.check();
});

for (const [file, count] of [
  ['partition-0.state', 2],
  ['partition-1.state', 1],
] as const) {
  test(`a split and a merge do not disturb a backup whose receiver waits at ${file} (slow)`, async (t) => {
    await using cluster = await counterCluster({ nodes: 1, partitions: 2 });
    await cluster.countAll('a');
    const backup = await pausedAt(cluster, 'a', file);
    await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.drive(cluster.node('a').mergePartitions(3, 2));
    await cluster.countAll('a');
    await cluster.run(electionMs);
    assert.deepEqual(await countsIn(t, await cluster.drive(backup.rest())), each(count));
    assert.equal(await snapshotCount(cluster, 'a', 2), 0);
  });
}

test('a snapshot that a split has overtaken is not used with the map from before (slow)', async (t) => {
  const gate = Promise.withResolvers<void>();
  await using cluster = await counterCluster({}, (machine, nodeId) => ({
    ...machine,
    async apply(entries) {
      if (nodeId === 'c' && machine.counts.size === keys.length) await gate.promise;
      return machine.apply(entries);
    },
  }));
  await cluster.makeLeader('a');
  await cluster.countAll('a');
  const backup = await pausedAt(cluster, 'c', 'partition-0.state');
  await cluster.countAll('a');
  await cluster.drive(cluster.node('a').splitPartition(1));
  const rest = backup.rest();
  await cluster.run(20);
  gate.resolve();
  assert.deepEqual(await countsIn(t, await cluster.drive(rest)), each(2));
});

test('a backup gives up on a merge that does not end, and says so (slow)', async (t) => {
  await using cluster = await counterCluster({ partitions: 2 });
  await cluster.countAll('a');
  for (const id of ['b', 'c']) cluster.seat(id).disk.snapshotState = 'full';
  const merged = cluster.node('a').mergePartitions(1, 2);
  await cluster.run(electionMs);
  await assertRetryable(
    cluster,
    collected(cluster.node('a').backup()),
    /^PARTITION_BUSY .* partition 2: it is still being/,
  );
  for (const id of ['b', 'c']) cluster.seat(id).disk.snapshotState = 'good';
  assert.deepEqual(await countsIn(t, await piecesOf(cluster, 'a')), each(1));
  await cluster.drive(merged);
});

/** Only a has partition 1. */
async function withRemoteCopy(options: Parameters<typeof opened>[0] = {}): Promise<NodeCluster> {
  const cluster = await opened(options);
  await write(cluster, 'x');
  await cluster.drive(cluster.node('a').setMembers({ b: 'none', c: 'none' }, { partitions: [1] }));
  await cluster.run(electionMs);
  return cluster;
}

for (const kind of ['state', 'log']) {
  test(`the ${kind} of a partition on another node comes in small pieces, also if responses are lost (slow)`, async (t) => {
    const options = kind === 'log' ? { machine: undefined } : {};
    await using cluster = await withRemoteCopy(options);
    for (const letter of 'pqrs')
      await cluster.drive(cluster.node('a').replicate(1, 'put', text(letter.repeat(200_000))));
    const sizes: number[] = [];
    cluster.network.dropWhen(({ frame }) =>
      frame.items.some(
        (item) => item.kind === 'callResponse' && sizes.push(item.bytes.byteLength) % 3 === 0,
      ),
    );
    const [remote, local] = [await backedUp(t, cluster, 'b'), await backedUp(t, cluster, 'a')];
    const [copy, original] = [remote, local].map(({ manifest }) => ({
      ...manifest.partitions[1],
      timestamp: 0,
    }));
    assert.deepEqual(copy, original);
    assert.equal(remote.manifest.partitions[1]?.kind, kind);
    assert.ok(
      (remote.manifest.partitions[1]?.byteLength ?? 0) > 800_000 && Math.max(...sizes) < 300_000,
    );
    assert.deepEqual(cluster.node('a').status().partitions[1]?.log.holds, []);
  });
}

test('a copy is lent as long as its backup runs, and no longer (slow)', async (t) => {
  await using cluster = await withRemoteCopy({ settings: { electionTicks: 4, tickMs: 25 } });
  const begin = async (): ReturnType<typeof pausedAt> => {
    const backup = await pausedAt(cluster, 'b', 'partition-1.state');
    await cluster.drive(cluster.node('a').checkpoint(1));
    assert.equal(await snapshotCount(cluster, 'a', 1), 2);
    return backup;
  };
  const slow = await begin();
  await cluster.run(130 * electionMs);
  const { directory } = await saved(t, await cluster.drive(slow.rest()));
  await using fresh = await restored(directory, { nodes: 1 });
  assert.deepEqual(textsOf(fresh, 'a'), ['x']);
  assert.equal(await snapshotCount(cluster, 'a', 1), 1, 'finished');

  await begin();
  await cluster.restart('b');
  await (await begin()).abandon();
  assert.equal(await snapshotCount(cluster, 'a', 1), 1, 'replaced, then abandoned');

  const silent = await begin();
  cluster.isolate(['b']);
  await cluster.run(130 * electionMs);
  assert.equal(await snapshotCount(cluster, 'a', 1), 1, 'expired');
  cluster.network.heal();
  await assertRetryable(cluster, silent.rest(), /^PARTITION_BUSY .*"a" has dropped its copy/);
});

test('a backup tells the trouble of the node that holds a copy (slow)', async () => {
  await using cluster = await withRemoteCopy({ settings: { proposalTimeoutMs: 500 } });
  cluster.seat('a').disk.snapshotState = 'full';
  await assert.rejects(piecesOf(cluster, 'b'), { code: 'DISK_FULL', message: /"a"/ });
  cluster.seat('a').disk.snapshotState = 'good';
  const backup = await pausedAt(cluster, 'b', 'partition-1.state');
  await cluster.crash('a');
  await assertRetryable(cluster, backup.rest(), /^PEER_UNAVAILABLE "a"/);
  await assertRetryable(cluster, collected(cluster.node('b').backup()), /^NO_LEADER .*partition 1/);
});

for (const file of ['partition-1.log', 'partition-2.log']) {
  test(`a log that is removed when the backup has reached ${file} ends it`, async () => {
    await using cluster = await opened({ nodes: 1, machine: undefined });
    await cluster.drive(cluster.node('a').createPartition());
    const backup = await pausedAt(cluster, 'a', file);
    await cluster.drive(cluster.node('a').removePartition(2));
    await cluster.run(electionMs);
    await assertRetryable(
      cluster,
      backup.rest(),
      /^PARTITION_BUSY .*partition 2: its log was removed/,
    );
  });
}

test('the backup of a cluster whose map never changed has the format that all releases read', async (t) => {
  await using cluster = await opened({ nodes: 1 });
  const { directory } = await backedUp(t, cluster, 'a');
  assert.equal((await readFile(join(directory, 'partition-0.state')))[0], 1);
});

test('a restored cluster has the old map without its history, and can be split, merged and joined (slow)', async (t) => {
  await using old = await counterCluster({ partitions: 2, settings: { keyRouting: 'prefix' } });
  const node = old.node('a');
  await old.countAll('a');
  await old.drive(node.splitPartition(2));
  await old.drive(node.mergePartitions(2, 1));
  await old.drive(node.createPartition({ replicationFactor: 3 }));
  await old.drive(node.replicate(4, 'count', text('by id')));
  await old.drive(node.createPartition());
  await old.drive(node.removePartition(5));
  const { directory } = await backedUp(t, old, 'b');

  await using fresh = nodeCluster({ nodes: 2, firstMembers: 1, partitions: 3, machine: counters });
  const { disk, endpoint } = fresh.seat('a');
  await restoreBackup({
    directory,
    wal: disk.attach(systemClock),
    nodeId: 'a',
    members: { a: endpoint },
  });
  await fresh.open('a');
  const partitions = node.partitionMap().partitions.map((info) => ({ ...info, rangeVersion: 0 }));
  assert.deepEqual(fresh.node('a').partitionMap(), {
    version: 0,
    keyRouting: 'prefix',
    partitions,
    changes: [],
  });
  const joined = await fresh.open('b', { join: [endpoint] });
  await fresh.until(() => joined.status().roster.at(-1)?.phase === 'member', 'b has joined');
  assert.deepEqual(await countsAt(fresh, 'b'), each(1));
  assert.equal(utf8Text((await fresh.drive(joined.query(4, text('by id')))).answer), '1');
  assert.equal((await fresh.drive(joined.splitPartition(2))).partitionId, 6);
  await fresh.drive(joined.mergePartitions(6, 3));
  for (const nodeId of fresh.nodeIds) await fresh.restart(nodeId, { join: [endpoint] });
  for (const nodeId of fresh.nodeIds) assert.deepEqual(await countsAt(fresh, nodeId), each(1));
});

test('backups succeed while the balancer moves replicas, and a restored cluster returns to the replication factor (slow)', async (t) => {
  await using old = await counterCluster({ partitions: 3 });
  const hasOneEach = (cluster: NodeCluster): boolean =>
    cluster.nodeIds.every((nodeId) => {
      const { partitions } = cluster.node(nodeId).status({ fromPartition: 1 });
      return partitions.filter(({ hasReplica }) => hasReplica).length === 1;
    });
  await old.countAll('a');
  await old.drive(old.node('a').setBalance({ replicationFactor: 1, paused: false }));
  for (let round = 0; !hasOneEach(old); round++) {
    assert.ok(round < 500, 'the replicas are moved');
    await piecesOf(old, 'c');
    await old.run(electionMs);
  }
  const { directory } = await backedUp(t, old, 'c');
  await using fresh = await restored(directory, { partitions: 3, machine: counters });
  await fresh.until(() => hasOneEach(fresh), 'each node has one replica');
  await fresh.run(10 * electionMs);
  assert.deepEqual(await countsAt(fresh, 'b'), each(1));
  const files = await fresh.seat('b').disk.files.list();
  assert.equal(files.filter(({ name }) => !name.startsWith('p0-')).length, 1);
});

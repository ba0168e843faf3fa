// Every backup is one cut: what it has of chains of writes, and what taking it costs the cluster.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import type { BackupPartition } from '../../../src/node/shared/formats/backup.ts';
import { backedUp, opened, piecesOf, restored } from '../../support/backups.ts';
import { type Counters, counterCluster, counters } from '../../support/counter-cluster.ts';
import { electionMs, type NodeCluster, text } from '../../support/node-cluster.ts';

const partitions = 6;

/** Writes 0, 1, 2, … one after the other, to the partitions in turn. The result ends that. */
function beginChain(cluster: NodeCluster, durationsMs: number[] = []): () => Promise<number> {
  let isOver = false;
  const writing = (async (): Promise<number> => {
    let count = 0;
    for (; !isOver; count++) {
      const startMs = cluster.time.monotonicMs();
      await cluster.node('a').replicate(1 + (count % partitions), 'put', text(String(count)));
      durationsMs.push(cluster.time.monotonicMs() - startMs);
    }
    return count;
  })();
  return () => {
    isOver = true;
    return cluster.drive(writing);
  };
}

test('a backup that has a write has all that were acknowledged before that one began (slow)', async (t) => {
  let taken = (): Promise<void> => Promise.resolve();
  await using cluster = await counterCluster({ partitions }, (machine) => ({
    ...machine,
    snapshot: () => taken().then(() => machine.snapshot?.() as Uint8Array),
  }));
  taken = () => sleep(cluster.time, 5);
  for (let id = 1; id <= partitions; id++) await cluster.leader(id);
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 1;
  const end = beginChain(cluster);
  await cluster.run(10);
  const { directory, manifest } = await backedUp(t, cluster, 'b');
  await end();
  const machines: Counters[] = [];
  const machine = (_: string, id: number): Counters => (machines[id] ??= counters());
  await using _ = await restored(directory, { nodes: 1, partitions, machine });
  const numbers = machines.flatMap(({ counts }) => [...counts.keys()].map(Number));
  assert.deepEqual(
    numbers.sort((a, b) => a - b),
    [...numbers.keys()],
  );
  assert.equal(manifest.consistent, true);
  const isOlder = ({ baseIndex }: BackupPartition): boolean => baseIndex !== undefined;
  assert.ok(manifest.partitions.some(isOlder), 'a state is older than the cut');
});

test('writes go on by themselves if the node that takes a cut falls silent (slow)', async () => {
  await using cluster = await opened({ partitions, settings: { proposalTimeoutMs: 300 } });
  for (let id = 0; id <= partitions; id++) await cluster.makeLeader('a', id);
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 1;
  const durationsMs: number[] = [];
  const end = beginChain(cluster, durationsMs);
  await cluster.run(20);
  const usualMs = Math.max(...durationsMs);
  await piecesOf(cluster, 'b');
  assert.ok(Math.max(...durationsMs) <= usualMs + 1, 'round trips take no time here');

  let isPaused = false;
  cluster.network.dropWhen(({ from, to, frame }) => {
    if (from !== 'b' || to !== 'a') return false;
    if (isPaused) return true;
    isPaused = frame.items.some(
      (item) => item.kind === 'call' && item.topic === 'backup-positions' && item.bytes[0] !== 0,
    );
    return false;
  });
  await assert.rejects(piecesOf(cluster, 'b'), { code: 'NO_LEADER' });
  await end();
  assert.ok(Math.max(...durationsMs) > usualMs + 1);
  assert.ok(Math.max(...durationsMs) <= usualMs + 6);
});

test('a backup sends no message to a sleeping partition (slow)', async () => {
  await using cluster = await opened({ partitions: 2 });
  await cluster.run(5 * electionMs);
  const addressed = new Set<number>();
  cluster.network.dropWhen(({ frame }) => {
    for (const item of frame.items) if ('partitionId' in item) addressed.add(item.partitionId);
    return false;
  });
  await piecesOf(cluster, 'b');
  await cluster.run(electionMs);
  assert.deepEqual([...addressed], [0]);
});

test('a backup fails if no node gives it the entries up to its cut (slow)', async () => {
  let taken = (): Promise<unknown> => Promise.resolve();
  await using cluster = await counterCluster({ partitions: 1 }, (machine) => ({
    ...machine,
    snapshot: () => taken().then(() => machine.snapshot?.() as Uint8Array),
  }));
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  taken = () => {
    cluster.network.dropWhen(({ from, to, frame }) =>
      frame.items.some((item) =>
        item.kind === 'call'
          ? from === 'b' && item.topic === 'entries'
          : to === 'b' && 'partitionId' in item && item.partitionId === 1,
      ),
    );
    return cluster.node('a').replicate(1, 'put', text('after the copy'));
  };
  const pieces = cluster.node('b').backup();
  const reading = (async (): Promise<void> => {
    for await (const piece of pieces) assert.ok(piece.byteLength > 0);
  })();
  const error = await cluster.driveFailure(reading, 60_000);
  assert.equal(error.code, 'PARTITION_BUSY');
  assert.match(error.message, /partition 1: its entry \d+ was not applied in time/);
});

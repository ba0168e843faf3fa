// Version 2 of the key-value machine in virtual time: when a partition switches to it, that it
// stays, and what watchers see of an entry that changes several keys.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../src/base/codec.ts';
import { writeExtended } from '../../src/server/keys/routes/extended-writes.ts';
import {
  type ExtendedCommand,
  extendedCommandCodec,
  transactionItemsMax,
} from '../../src/server/keys/store/extended-command.ts';
import { writerOf } from '../support/key-writer.ts';
import { text } from '../support/node-cluster.ts';
import { type WatchCluster, watchCluster } from '../support/watch-cluster.ts';

function putAll(cluster: WatchCluster, keys: readonly string[], value = ''): Promise<unknown> {
  const success = keys.map((key) => ({ kind: 'put', key, value: text(value) }) as const);
  const command = { kind: 'transaction', conditions: [], success, failure: [] } as const;
  return cluster.drive(
    writeExtended(writerOf(cluster.node('a')), keys[0] ?? '', command, { retry: true }),
  );
}

function versionsOn(cluster: WatchCluster, nodeId: string): unknown[] {
  const { partitions } = cluster.node(nodeId).status();
  return partitions.filter(({ partitionId }) => partitionId > 0).map((each) => each.machineVersion);
}

test('a partition switches at its first extended command, and stays so through splits, merges and restarts (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 2 });
  const node = cluster.node('a');
  const key = ['a', 'b', 'c', 'd'].find((each) => node.partitionOf(each) === 2) ?? '';
  await cluster.writeAll([key], 'plain');
  await cluster.run(5_000);
  assert.deepEqual(versionsOn(cluster, 'b'), [undefined, undefined]);
  await putAll(cluster, [key]);
  await cluster.run(100);
  assert.deepEqual(versionsOn(cluster, 'b'), [undefined, 2]);
  await cluster.drive(node.splitPartition(2));
  await cluster.drive(node.mergePartitions(1, 2));
  for (const id of [1, 3]) await cluster.drive(node.checkpoint(id));
  await cluster.run(2_000);
  assert.deepEqual(versionsOn(cluster, 'b'), [2, 2]);
  await cluster.start('abc');
  assert.deepEqual(versionsOn(cluster, 'b'), [2, 2]);
});

test('the first extended command does not wait for a node that has crashed (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 1 });
  await cluster.crash('c');
  await putAll(cluster, ['a']);
  await cluster.start('c');
  assert.deepEqual(versionsOn(cluster, 'c'), [2]);
});

test('golden bytes: a transaction and the delete of a range', () => {
  const hexOf = (command: ExtendedCommand): string =>
    Buffer.from(encode(extendedCommandCodec, command)).toString('hex');
  const transaction = {
    kind: 'transaction',
    conditions: [{ kind: 'index', key: 'a', is: 'less', index: 7 }],
    success: [{ kind: 'put', key: 'b', value: text('v') }],
    failure: [{ kind: 'delete', key: 'c' }],
  } as const;
  assert.equal(hexOf(transaction), ['0200', '010001610207', '01010162017600', '01020163'].join(''));
  const range = {
    kind: 'deleteRange',
    prefix: 'a',
    from: undefined,
    before: 'b',
    endHash: 9,
  } as const;
  assert.equal(hexOf(range), '020101610001016209');
});

test('a watch has no revision inside an entry, even if the entry is larger than a page (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 1 });
  const keys = Array.from({ length: transactionItemsMax }, (_, at) => `key-${at}`);
  for (const value of ['1', '2', '3']) await putAll(cluster, keys, value.repeat(1_500));
  await cluster.run(30);
  const { events } = (await cluster.watch('b', { from: '0' })).flow();
  await cluster.run(1);
  const changes = events.filter(({ key }) => key !== undefined);
  const marked = changes.flatMap(({ id }, at) => (id === undefined ? [] : at + 1));
  assert.deepEqual(marked, [128, 256, 384]);
  assert.equal(new Set(changes.map(({ index }) => index)).size, 3);
  const resumed = (await cluster.watch('c', { from: changes[127]?.id })).flow();
  await cluster.run(1);
  assert.deepEqual(resumed.events.slice(1), changes.slice(128));
});

for (const [targetId, sourceId] of [
  [1, 2],
  [2, 1],
] as const) {
  test(`a watch from before a merge into partition ${targetId} gets the later entries whole (slow)`, async () => {
    await using cluster = await watchCluster({ partitions: 2 });
    const keys = Array.from({ length: 16 }, (_, at) => `key-${at}`);
    await cluster.writeAll(keys, 'apart');
    await cluster.drive(cluster.node('a').mergePartitions(targetId, sourceId));
    for (const value of ['1', '2']) await putAll(cluster, keys, value);
    await cluster.run(30);
    const { events } = (await cluster.watch('b', { from: '0' })).flow();
    await cluster.run(1);
    const seen = events.slice(1 + keys.length).map(({ value, id }) => [value, id !== undefined]);
    const wanted = ['1', '2'].flatMap((value) => keys.map((key) => [value, key === keys.at(-1)]));
    assert.deepEqual(seen, wanted);
  });
}

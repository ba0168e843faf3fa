// Transactions, listings and deletes of ranges in virtual time, while partitions are split and
// merged, and through a node without replicas.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../src/base/errors.ts';
import { seededRandom } from '../../src/base/random.ts';
import type { KommanderNode, WriteOptions } from '../../src/index.ts';
import { deleteKeys, deleteStepsMax } from '../../src/server/keys/routes/delete-range.ts';
import { commitTransaction } from '../../src/server/keys/routes/transaction-routing.ts';
import { listEntries } from '../../src/server/keys/store/entry-listing.ts';
import { entryChangesMax } from '../../src/server/keys/store/extended-command.ts';
import { answeredEntries } from '../../src/server/keys/store/requests.ts';
import { writerOf } from '../support/key-writer.ts';
import { text } from '../support/node-cluster.ts';
import { sized } from '../support/test-size.ts';
import { type WatchCluster, watchCluster } from '../support/watch-cluster.ts';

const { signal } = new AbortController();
const everything = { prefix: '', from: undefined, before: undefined };

function numbered(count: number, prefix = 'key-'): string[] {
  return Array.from({ length: count }, (_, at) => prefix + String(at).padStart(4, '0'));
}

function putAll(node: KommanderNode, keys: readonly string[], options: WriteOptions = {}) {
  const success = keys.map((key) => ({ kind: 'put', key, value: text('') }) as const);
  const transaction = { kind: 'transaction', conditions: [], success, failure: [] } as const;
  return commitTransaction(writerOf(node), transaction, options);
}

async function keysIn(cluster: WatchCluster): Promise<string[]> {
  const selection = { prefix: '', after: undefined, limit: 10_000, hasValues: false };
  const { entries } = await cluster.drive(listEntries(cluster.node('a'), selection, { signal }));
  return entries.map(({ key }) => key);
}

test('a transaction that races with a split writes all its keys or none (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 1 });
  const node = cluster.node('b');
  await cluster.drive(putAll(node, ['first']));
  const split = cluster.node('a').splitPartition(1);
  const written = ['first'];
  const calls = Array.from({ length: 40 }, async (_, at) => {
    await new Promise<void>((resolve) => cluster.time.setTimer(3 * at, resolve));
    const keys = numbered(16, `${at}-`);
    await putAll(node, keys).then(
      () => written.push(...keys),
      (error: unknown) => assert.ok(isKommanderError(error, 'CROSS_PARTITION')),
    );
  });
  await cluster.drive(Promise.all([split, ...calls]));
  assert.ok(written.length > 1 && written.length < 1 + 40 * 16, `${written.length}`);
  assert.deepEqual(await keysIn(cluster), written.sort());
});

test('a repetition gets its first result after a split has separated its keys, and a new transaction is told why it cannot (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 1 });
  const [node, other] = [cluster.node('a'), cluster.node('b')];
  const keys = numbered(16);
  const first = await cluster.drive(putAll(node, keys, { idempotencyKey: 'one' }));
  await cluster.drive(node.splitPartition(1));
  const again = await cluster.drive(putAll(other, keys, { idempotencyKey: 'one' }));
  assert.deepEqual([again.repeated, again.result], [true, first.result]);
  const apart = { code: 'CROSS_PARTITION', message: /--key-routing prefix/ };
  await assert.rejects(cluster.drive(putAll(other, keys, { idempotencyKey: 'two' })), apart);
  await cluster.drive(node.mergePartitions(1, 2));
  assert.ok(!(await cluster.drive(putAll(other, keys, { idempotencyKey: 'two' }))).repeated);
});

test('a delete misses no key during splits and merges, and its late repetition deletes nothing (slow)', async () => {
  await using cluster = await watchCluster({ nodes: 4, partitions: 1 });
  const [node, outside] = [cluster.node('a'), cluster.node('d')];
  await cluster.drive(node.setMembers({ d: 'none' }, { partitions: [1] }));
  const keys = numbered(6 * entryChangesMax);
  for (let at = 0; at < keys.length; at += 125)
    await cluster.drive(putAll(node, keys.slice(at, at + 125)));
  const range = { prefix: 'key-', from: 'key-0001', before: 'key-5999' };
  const remove = (at: KommanderNode) => deleteKeys(writerOf(at), range, { idempotencyKey: 'once' });
  const changes = node.splitPartition(1).then(() => node.mergePartitions(2, 1));
  const [result] = await cluster.drive(Promise.all([remove(outside), changes]));
  assert.deepEqual(result, { deleted: keys.length - 2, cursor: undefined });
  await cluster.drive(node.splitPartition(2));
  await cluster.writeAll(numbered(9, 'key-1'), 'later');
  assert.deepEqual(await cluster.drive(remove(node)), result);
  assert.deepEqual(await keysIn(cluster), ['key-0000', ...numbered(9, 'key-1'), 'key-5999']);
});

test('a delete that has used up its steps says where to continue (slow)', async () => {
  await using cluster = await watchCluster({ nodes: 1, partitions: deleteStepsMax.repeatable + 4 });
  await cluster.writeAll(numbered(100), 'x');
  const remove = (cursor: number | undefined, sequence: number) =>
    cluster.drive(
      deleteKeys(
        writerOf(cluster.node('a')),
        { ...everything, cursor },
        { idempotencyKey: 'k', sequence },
      ),
    );
  const { deleted, cursor } = await remove(undefined, 1);
  assert.ok(cursor !== undefined && deleted < 100);
  assert.deepEqual(await remove(cursor, 2), { deleted: 100 - deleted, cursor: undefined });
});

test('pages are full and in order, however unevenly keys and bytes are spread, and during a split (slow)', async () => {
  const settings = { keyRouting: 'prefix' } as const;
  await using cluster = await watchCluster({ nodes: 1, partitions: 6, settings });
  const node = cluster.node('a');
  const random = seededRandom(1);
  const small = [...numbered(150, 'b/'), ...numbered(100, 'c'), ...numbered(60, 'e/')];
  const large = [...numbered(4, 'a'), ...numbered(3, 'd/')];
  await cluster.writeAll(small, 's');
  await cluster.writeAll(large, 'l'.repeat(800_000));
  const all = [...small, ...large].sort();
  const split = node.splitPartition(node.partitionOf('b/'));
  for (let round = 0; round < sized(12, 200); round++) {
    const [from = '', before = ''] = [0, 1].map(() => all[random.below(all.length)] ?? '').sort();
    const bounds = round % 4 === 0 ? { from: '', before: 'z' } : { from, before };
    const limit = 1 + random.below(200);
    const selection = { prefix: '', after: undefined, ...bounds, limit, hasValues: true };
    const page = await cluster.drive(listEntries(node, selection, { signal }));
    const inRange = all.filter((key) => key >= bounds.from && key < bounds.before);
    let bytes = 0;
    const wanted = inRange.slice(0, limit).filter((key) => {
      bytes += key.length + (large.includes(key) ? 800_000 : 1);
      return bytes <= answeredEntries.bytesMax;
    });
    const found = page.entries.map(({ key }) => key);
    assert.deepEqual([found, page.truncated], [wanted, wanted.length < inRange.length]);
  }
  await cluster.drive(split);
});

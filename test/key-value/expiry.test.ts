// Keys that expire and leases in a cluster, in virtual time: what watchers see, and what outages,
// full memory, splits and backups do to them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { answerMsMax, startSweeping, sweepMs } from '../../src/server/keys/leases/expired-keys.ts';
import { queryKey, writeKey } from '../../src/server/keys/routes/calls.ts';
import { writeExtended } from '../../src/server/keys/routes/extended-writes.ts';
import type { Lifetime } from '../../src/server/keys/store/command.ts';
import type { LeaseCommand } from '../../src/server/keys/store/extended-command.ts';
import {
  firedMax,
  KeyValueMachine,
  type LeaseResult,
} from '../../src/server/keys/store/machine.ts';
import { answeredKeysMax } from '../../src/server/keys/store/requests.ts';
import { ChangeSource, passedRenewalsMax } from '../../src/server/keys/watch/source.ts';
import { backedUp, restored } from '../support/backups.ts';
import { writerOf } from '../support/key-writer.ts';
import { type NodeCluster, type NodeClusterOptions, text } from '../support/node-cluster.ts';
import { watchCluster } from '../support/watch-cluster.ts';

const keys = 'abcdefghijkl'.split('');
const lease = 'a'.repeat(32);
const leased = { kind: 'lease', lease } as const;

function sweptCluster(options: NodeClusterOptions = {}): ReturnType<typeof watchCluster> {
  return watchCluster({ partitions: 2, ...options }, undefined, (parts) => {
    const { signal } = new AbortController();
    startSweeping({ ...parts, signal, observer: ({ level }) => assert.notEqual(level, 'error') });
  });
}

function put(cluster: NodeCluster, names: readonly string[], lifetime?: Lifetime, value = 'x') {
  const command = { operation: 'put', value: text(value), ifIndex: undefined, lifetime } as const;
  const node = cluster.node('a');
  return cluster.drive(
    Promise.all(names.map((key) => writeKey(writerOf(node), { ...command, key }, {}))),
  );
}

/** @returns whether the lease exists afterwards */
async function write(cluster: NodeCluster, command: LeaseCommand): Promise<boolean> {
  const commit = await cluster.drive(
    writeExtended(writerOf(cluster.node('a')), command.lease, command, {}),
  );
  return (commit.result as LeaseResult).state !== undefined;
}

async function present(cluster: NodeCluster, names = keys): Promise<string[]> {
  const reads = names.map((key) => queryKey(cluster.node('a'), key, {}));
  const states = await cluster.drive(Promise.all(reads));
  return names.filter((_, at) => states[at]?.stored !== undefined);
}

test('watchers with and without a replica see each expiry, and no renewal wakes them (slow)', async (t) => {
  await using cluster = await sweptCluster({ nodes: 4 });
  await cluster.drive(cluster.node('a').setMembers({ d: 'none' }, { partitions: [1, 2] }));
  const readers = [(await cluster.watch('b')).flow(), (await cluster.watch('d')).flow()];
  const expired = () =>
    readers.map(({ events }) =>
      events.flatMap(({ key = '', expired }) => (expired ? key : [])).sort(),
    );
  await write(cluster, { kind: 'grant', lease, ttlMs: 1_000 });
  await put(cluster, keys, leased);
  await put(cluster, ['timed'], { kind: 'ttl', ttlMs: 100 });
  await cluster.run(150);
  assert.deepEqual(expired(), [['timed'], ['timed']]);
  const before = await cluster.drive(queryKey(cluster.node('d'), 'a', {}));
  const asked = t.mock.method(ChangeSource.prototype, 'changes');
  for (let count = 0; count < 3; count++) {
    assert.ok(await write(cluster, { kind: 'renew', lease }));
    await cluster.run(500);
  }
  assert.equal(asked.mock.callCount(), 0);
  assert.deepEqual(await cluster.drive(queryKey(cluster.node('d'), 'a', {})), before);
  await cluster.run(500 + sweepMs + 100);
  for (const seen of expired()) assert.deepEqual(seen, [...keys, 'timed']);
});

test('lifetimes and leases hold through splits, merges, and a restart from snapshots (slow)', async () => {
  await using cluster = await sweptCluster({ settings: { trailingEntries: 0 } });
  const timed = keys.map((key) => `timed-${key}`);
  await write(cluster, { kind: 'grant', lease, ttlMs: 3_000 });
  await put(cluster, keys, leased);
  await put(cluster, timed, { kind: 'ttl', ttlMs: 3_000 });
  const endMs = cluster.time.monotonicMs() + 3_000;
  const node = cluster.node('a');
  const { partitionId } = await cluster.drive(node.splitPartition(node.partitionOf(lease)));
  await cluster.drive(node.mergePartitions(partitionId, partitionId === 3 ? 2 : 1));
  for (const id of node.partitionIds()) await cluster.drive(node.checkpoint(id));
  await cluster.start('abc');
  assert.ok(await write(cluster, { kind: 'renew', lease }));
  await cluster.run(endMs - 200 - cluster.time.monotonicMs());
  assert.deepEqual(await present(cluster, [...keys, ...timed]), [...keys, ...timed]);
  await cluster.run(300);
  assert.deepEqual(await present(cluster, [...keys, ...timed]), keys);
  await cluster.run(3_000);
  assert.deepEqual(await present(cluster), []);
});

test('very many renewals in a row move the revisions of watchers on (slow)', async (t) => {
  await using cluster = await sweptCluster({ nodes: 1, partitions: 1 });
  await write(cluster, { kind: 'grant', lease, ttlMs: 1_000 });
  (await cluster.watch('a')).flow();
  await cluster.run(10);
  const asked = t.mock.method(ChangeSource.prototype, 'changes');
  const renew = () =>
    writeExtended(writerOf(cluster.node('a')), lease, { kind: 'renew', lease }, {});
  await cluster.drive(Promise.all(Array.from({ length: passedRenewalsMax + 1 }, renew)));
  await cluster.run(10);
  assert.equal(asked.mock.callCount(), 1);
});

test('an outage that is longer than a lease ends it (slow)', async () => {
  await using cluster = await sweptCluster();
  await write(cluster, { kind: 'grant', lease, ttlMs: 1_000 });
  await put(cluster, keys, leased);
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  await cluster.run(1_000);
  await cluster.start('abc');
  assert.equal(await write(cluster, { kind: 'renew', lease }), false);
  await cluster.run(2 * sweepMs);
  assert.deepEqual(await present(cluster), []);
});

test('a lease without a quorum keeps its keys, and holds up no other lease (slow)', async () => {
  await using cluster = await sweptCluster();
  const node = cluster.node('a');
  const homeId = node.partitionOf(lease);
  const isAway = (key: string): boolean => node.partitionOf(key) !== homeId;
  const [stuck = '', ...free] = keys.filter(isAway);
  const other =
    'bcdef0123'
      .split('')
      .map((digit) => digit.repeat(32))
      .find(isAway) ?? '';
  await cluster.drive(node.setMembers({ a: 'none', b: 'none' }, { partitions: [homeId] }));
  for (const [id, names] of [[lease, [stuck]] as const, [other, free] as const]) {
    await write(cluster, { kind: 'grant', lease: id, ttlMs: 1_000 });
    await put(cluster, names, { kind: 'lease', lease: id });
  }
  await cluster.crash('c');
  await cluster.run(1_000 + 2 * (answerMsMax + sweepMs));
  assert.deepEqual(await present(cluster, [stuck, ...free]), [stuck]);
  await cluster.start('c');
  await cluster.run(answerMsMax + sweepMs);
  assert.deepEqual(await present(cluster, [stuck]), []);
});

test('a sweep reaches every lease of several pages (slow)', async () => {
  await using cluster = await sweptCluster({ nodes: 1 });
  const node = cluster.node('a');
  const ids = Array.from({ length: answeredKeysMax + 9 }, (_, at) => `${at}`.padStart(32, '0'));
  const [kept = '', ...ended] = ids.toReversed();
  await write(cluster, { kind: 'grant', lease: kept, ttlMs: 60_000 });
  await put(cluster, [kept], { kind: 'lease', lease: kept });
  // As if each lease had ended between the check of a put and its entry.
  const command = { kind: 'put', value: text(''), ifIndex: undefined } as const;
  const puts = ended.map((key) =>
    writeExtended(
      writerOf(node),
      key,
      { ...command, key, lifetime: { kind: 'lease', lease: key } },
      {},
    ),
  );
  await cluster.drive(Promise.all(puts));
  await cluster.run(sweepMs + 100);
  assert.deepEqual(await present(cluster, ids), [kept]);
});

test('other writes come between the steps when many keys are due (slow)', async () => {
  await using cluster = await sweptCluster({ nodes: 1, partitions: 1 });
  const many = Array.from({ length: 2 * firedMax + 1 }, (_, at) => `many-${at}`);
  await put(cluster, many, { kind: 'ttl', ttlMs: 1_000 });
  const reader = (await cluster.watch('a')).flow();
  const first = cluster
    .node('a')
    .entries(1, { from: cluster.node('a').status().partitions[1]?.lastIndex ?? 0, steps: true });
  const writing = (async () => {
    for await (const { type } of first) if (type === '_service') break;
    await cluster.write('between', 'x');
  })();
  await cluster.drive(writing);
  await cluster.run(100);
  const changed = reader.events.flatMap(({ key }) => key ?? []);
  assert.equal(changed.length, many.length + 1);
  assert.notEqual(changed.at(-1), 'between');
});

test('while memory is full, leases are renewed, and expiry makes room (slow)', async () => {
  await using cluster = await sweptCluster({ partitions: 1, settings: { quotaBytes: 100_000 } });
  await write(cluster, { kind: 'grant', lease, ttlMs: 1_000 });
  await put(cluster, ['leased'], leased);
  await put(cluster, ['large'], { kind: 'ttl', ttlMs: 2_500 }, 'x'.repeat(100_000));
  await cluster.run(500);
  assert.ok(await write(cluster, { kind: 'renew', lease }));
  await cluster.run(1_500);
  await assert.rejects(put(cluster, ['more']), { code: 'MEMORY_FULL' });
  assert.deepEqual(await present(cluster, ['leased', 'large']), ['large']);
  await cluster.run(2_000);
  await put(cluster, ['more']);
});

test('a restored backup keeps the times of its keys (slow)', async (t) => {
  await using cluster = await sweptCluster();
  await put(cluster, keys, { kind: 'ttl', ttlMs: 1_000 });
  await put(cluster, ['late'], { kind: 'ttl', ttlMs: 60_000 });
  const { stored } = await cluster.drive(queryKey(cluster.node('a'), 'late', {}));
  const { directory } = await backedUp(t, cluster, 'b');
  const machine = () => new KeyValueMachine();
  await using next = await restored(directory, { partitions: 2, machine });
  await next.run(cluster.time.monotonicMs() + 1_100);
  assert.deepEqual(await present(next), []);
  assert.deepEqual((await next.drive(queryKey(next.node('a'), 'late', {}))).stored, stored);
});

test('a restored lease keeps its keys while it is renewed, and one that is over loses them (slow)', async (t) => {
  await using cluster = await sweptCluster({ nodes: 1 });
  const [over, lost] = ['b'.repeat(32), keys.map((key) => `lost-${key}`)];
  await write(cluster, { kind: 'grant', lease, ttlMs: 3_000 });
  await write(cluster, { kind: 'grant', lease: over, ttlMs: 1_000 });
  await put(cluster, keys, leased);
  await put(cluster, lost, { kind: 'lease', lease: over });
  const { directory } = await backedUp(t, cluster, 'a');
  const machines = new Map<number, KeyValueMachine>();
  const stateMachine = (id: number) => must(machines.set(id, new KeyValueMachine()).get(id), 'set');
  await using next = await restored(directory, {
    nodes: 1,
    partitions: 2,
    settings: { stateMachine },
  });
  const clock = must(next.seat('a').clock, 'it runs');
  startSweeping({ node: next.node('a'), machines, clock, signal: t.signal, observer() {} });
  await next.run(cluster.time.monotonicMs() + 1_500 - next.time.monotonicMs());
  assert.deepEqual(await present(next, [...keys, ...lost]), keys);
  assert.ok(await write(next, { kind: 'renew', lease }));
  await next.run(2_800);
  assert.deepEqual(await present(next), keys);
  await next.run(300 + sweepMs);
  assert.deepEqual(await present(next), []);
});

// Checks the directories and the backup of three servers of release 0.3.0, with leases, keys that
// expire, transactions and recipes. The cluster was itself restored from a backup, so its indexes
// and tokens need more than 32 bits. Part of its state is only in the logs.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { Client, Transaction } from '../../../src/client/with-recipes.ts';
import type { Server } from '../../../src/server/serve/serve.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { until } from '../../support/until.ts';
import {
  aMonthLater,
  anHourLater,
  assertJobs,
  expectedIn,
  type Opening,
  patient,
  wallFrom,
} from './openings.ts';
import { answerOf, clientOf, digestOf, stage } from './staging.ts';

interface Key {
  readonly key: string;
  readonly digest: string;
  readonly index: number;
  readonly expiresAt?: number;
  readonly leased?: true;
}

interface Expected {
  readonly keys: readonly Key[];
  readonly ranges: unknown;
  readonly leases: Readonly<Record<string, { readonly lease: string; readonly ttlMs: number }>>;
  readonly transactions: readonly {
    readonly idempotencyKey: string;
    readonly transaction: Transaction;
    /** Its first outcome. */
    readonly first: unknown;
  }[];
  readonly jobs: Record<string, number>;
  /** Of the lock `report`, which is held for a day. */
  readonly token: number;
  readonly invoice: number;
  /** The revision of a watch before the keys that begin with `last` were written. */
  readonly revision: string;
}

/** Opens the servers twice, and then one that is restored from the backup. */
export async function assertLeasesWhole(t: TestContext, directory: string): Promise<void> {
  const expected = expectedIn(directory) as Expected;
  const { members, open, restore } = await stage(t, directory, ['a', 'b', 'c', 'x']);
  const { x: _, ...three } = members;
  const openAll = () =>
    Promise.all(Object.keys(three).map((id) => open(id, { members: three, partitions: 2 })));
  // A server takes no clock.
  const realClock = { ...systemClock };
  t.after(() => Object.assign(systemClock, realClock));
  const setTime = ({ wallMs }: Opening) => Object.assign(systemClock, { wallMs: wallFrom(wallMs) });

  setTime(anHourLater);
  let servers = await openAll();
  const server = must(servers[0], 'there are three');
  const holder = await clientOf(server).lock('report').holder();
  assert.deepEqual([holder?.token, holder?.nodeId], [expected.token, 'ada'], 'the lock');
  await assertWhole(servers, expected);
  await assertWatched(clientOf(server), expected);
  assert.equal((await server.node.verify(undefined, patient)).outcome, 'equal', 'the replicas');
  await Promise.all(servers.map((each) => each.close()));

  setTime(aMonthLater);
  servers = await openAll();
  await assertExpired(servers, expected, aMonthLater);
  await Promise.all(servers.map((each) => each.close()));

  setTime(anHourLater);
  const restored = await restore('x', { partitions: 2 });
  await assertWhole([restored], expectedIn(directory) as Expected);
  await restored.close();
}

/** An hour after the writing. It also uses what it finds. */
async function assertWhole(servers: readonly Server[], expected: Expected): Promise<void> {
  const server = must(servers.at(-1), 'a cluster has a node');
  const client = clientOf(server);
  // The partition of the recipes has no range of keys.
  const ranges = server.node
    .partitionMap()
    .partitions.map(({ partitionId: id, machine, range }) =>
      machine === 'recipes' ? [id, -1, -1] : [id, range?.fromHash, range?.endHash],
    );
  assert.deepEqual(ranges, expected.ranges, 'the partitions');
  for (const { idempotencyKey, transaction, first } of expected.transactions) {
    const again = await client.transaction(transaction, { idempotencyKey });
    const results = again.results.map((each) => [
      each.op,
      each.key,
      each.index,
      each.text?.() ?? '',
    ]);
    assert.deepEqual(
      [again.repeated, [again.succeeded, again.index, results]],
      [true, first],
      `${idempotencyKey} has had a second effect or another answer`,
    );
  }
  await assertExpired(servers, expected, anHourLater);

  const invoices = client.sequence('invoices');
  const repeated = await invoices.next({ idempotencyKey: 'invoice-last' });
  assert.deepEqual([repeated, await invoices.next()], [expected.invoice, expected.invoice + 1]);
  await call(server, 'POST', `locks/report/release?token=${expected.token}`);
  const lock = client.lock('report', { leaseMs: 120_000 });
  assert.ok((await lock.run(({ token }) => token, patient)) > expected.token, 'tokens rise');

  const { lease, ttlMs } = must(expected.leases['split late'], 'the release granted it');
  assert.partialDeepStrictEqual(await call(server, 'POST', `leases/${lease}/renew`), { ttlMs });
  const key = 'merged 1/leased late';
  const ifIndex = must(expected.keys.find((each) => each.key === key)?.index, 'it was written');
  assert.ok((await client.put(key, 'new', { ifIndex, lease })).index > ifIndex, 'indexes rise');
}

/** The keys, leases and delays have ended whose time is over, and no others. */
async function assertExpired(
  servers: readonly Server[],
  expected: Expected,
  opening: Opening,
): Promise<void> {
  const kept = expected.keys.filter(({ key }) => !opening.isOver(key));
  for (const client of servers.map(clientOf)) {
    const haveExpired = async () => (await keysOf(client, 'linearizable')).length <= kept.length;
    await until('the keys have expired', haveExpired);
    assert.deepEqual(await keysOf(client, 'local'), kept, 'the keys');
  }
  const server = must(servers[0], 'a cluster has a node');
  for (const [name, stored] of Object.entries(expected.leases)) {
    const wanted = opening.isOver(name) ? { code: 'LEASE_NOT_FOUND' } : stored;
    assert.partialDeepStrictEqual(await call(server, 'GET', `leases/${stored.lease}`), wanted);
  }
  await assertJobs(clientOf(server).queue('mails', { leaseMs: 120_000 }), expected.jobs, opening);
}

async function assertWatched(client: Client, { keys, revision }: Expected): Promise<void> {
  const prefix = 'last ';
  const written = keys.filter(({ key }) => key.startsWith(prefix));
  const unseen = new Set(written.map(({ key, index }) => `${key} ${index}`));
  const signal = AbortSignal.timeout(patient.timeoutMs);
  for await (const event of client.watch({ prefix, from: revision, signal })) {
    if (event.type === 'put') unseen.delete(`${event.key} ${event.index}`);
    if (unseen.size === 0) break;
  }
  assert.deepEqual([...unseen], [], 'the changes after a revision');
}

async function keysOf(client: Client, consistency: 'linearizable' | 'local'): Promise<Key[]> {
  const keys: Key[] = [];
  const listing = client.list({ values: true, consistency });
  for await (const { key, value, index, expiresAt, leased } of listing) {
    const lifetime = { ...(expiresAt !== undefined && { expiresAt }), ...(leased && { leased }) };
    keys.push({ key, digest: digestOf(value), index, ...lifetime });
  }
  return keys;
}

async function call(server: Server, method: string, path: string): Promise<unknown> {
  return (await answerOf(server, path, { method })).json();
}

// Checks the directories and the backup of named machines of release 0.3.0: the services of
// `bookings.ts`, and recipes. The cluster has had splits, a merge and a switch to version 2. Part
// of its state is only in the logs, and the databases of `c` lack the last commands.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import {
  type Clock,
  type KommanderNode,
  openNode,
  restoreBackup,
  systemClock,
} from '../../../src/index.ts';
import {
  type MapEntry,
  openRecipes,
  type Recipes,
  recipeMachine,
} from '../../../src/recipes/index.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import {
  type Booking,
  byId,
  type Kind,
  kinds,
  migratedSeats,
  type Order,
  type Services,
  servicesOf,
} from './bookings.ts';
import {
  aMonthLater,
  anHourLater,
  assertJobs,
  expectedIn,
  type Opening,
  patient,
  wallFrom,
} from './openings.ts';

/** An event or a refusal. */
interface JournalItem {
  readonly id: string;
  readonly name?: string;
  readonly data?: { readonly id: string };
}

interface Stored {
  readonly bookings: readonly Booking[];
  readonly journal: readonly JournalItem[];
  /** How many items come before `cursor`. The consumer `mails` has acknowledged the same ones. */
  readonly readCount: number;
  readonly cursor: string;
  /** Bookings with their id as idempotency key. */
  readonly sessions: readonly { readonly order: Order; readonly result: Booking }[];
}

interface Expected extends Readonly<Record<Kind, Stored>> {
  readonly partitions: unknown;
  readonly entries: readonly MapEntry<unknown>[];
  readonly jobs: Record<string, number>;
  readonly failed: unknown;
  readonly schedules: unknown;
  /** Of a leader that never comes back. */
  readonly token: number;
  readonly invoice: number;
}

interface Cluster extends AsyncDisposable {
  readonly nodes: readonly KommanderNode[];
  /** The last of them. */
  readonly node: KommanderNode;
  readonly services: Services;
  readonly clock: Clock;
  readonly opening: Opening;
}

const firstMembers = { a: 'a:1', b: 'b:1', c: 'c:1' };
const storedVersion = 2;

/** Opens the nodes twice, and then a cluster that is restored from the backup. */
export async function assertServicesWhole(t: TestContext, directory: string): Promise<void> {
  const expected = expectedIn(directory) as Expected;
  {
    await using cluster = await open(t, directory, { opening: anHourLater });
    const { node } = cluster;
    await assertWhole(cluster, expected);
    for (const kind of kinds)
      await assertUnread(cluster, kind, expected, { after: expected[kind].cursor });
    assert.equal((await node.verify(undefined, patient)).outcome, 'equal', 'the replicas');
    for (const kind of kinds) {
      const [target = Number.NaN, source = Number.NaN] = partitionsOf(node, kind);
      await node.mergePartitions(target, source, patient);
    }
    for (const id of node.partitionIds()) await node.checkpoint(id, patient);
  }
  {
    // Reads what this version has made of the old state, and migrates it.
    const version = storedVersion + 1;
    await using cluster = await open(t, directory, { opening: aMonthLater, version });
    for (const id of kinds.flatMap((kind) => partitionsOf(cluster.node, kind)))
      await cluster.node.requireVersion(id, version, patient);
    for (const kind of kinds) await assertBookings(cluster, kind, expected, migratedSeats);
    await using recipes = openRecipes(cluster.node, { clock: cluster.clock });
    await assertEntriesAndJobs(recipes, expected, aMonthLater);
    await assertMissedRuns(recipes);
  }
  const members = { x: 'x:1' };
  const wal = durableWal({ path: join(directory, 'x') });
  await restoreBackup({ directory: join(directory, 'backup'), wal, nodeId: 'x', members });
  await using restored = await open(t, directory, { opening: anHourLater, members });
  await assertWhole(restored, expectedIn(directory) as Expected);
}

async function open(
  t: TestContext,
  directory: string,
  how: { opening: Opening; version?: number; members?: Readonly<Record<string, string>> },
): Promise<Cluster> {
  const { opening, version = storedVersion, members = firstMembers } = how;
  const clock = { ...systemClock, wallMs: wallFrom(opening.wallMs) };
  const services = servicesOf(version);
  const network = memoryNetwork();
  const nodes = await Promise.all(
    Object.keys(members).map(async (nodeId) => {
      const node = await openNode({
        nodeId,
        members,
        data: join(directory, nodeId),
        transport: network.transport(),
        machines: { ...services, recipes: recipeMachine },
        clock,
        tickMs: 20,
        proposalTimeoutMs: 30_000,
        trailingEntries: 0,
        logger() {},
      });
      t.after(() => node.close());
      return node;
    }),
  );
  for (const each of nodes) await each.read(0, patient);
  return {
    ...{ nodes, node: must(nodes.at(-1), 'a cluster has a node'), services, clock, opening },
    [Symbol.asyncDispose]: async () => {
      await Promise.all(nodes.map((each) => each.close()));
    },
  };
}

/** An hour after the writing. It also uses what it finds. */
async function assertWhole(cluster: Cluster, expected: Expected): Promise<void> {
  const { node, services, clock } = cluster;
  const ranges = node
    .partitionMap()
    .partitions.map(({ partitionId: id, machine, range }) => [
      ...[id, machine],
      ...[range?.fromHash, range?.endHash],
    ]);
  assert.deepEqual(asJson(ranges), expected.partitions, 'the partitions');
  for (const kind of kinds) {
    await assertBookings(cluster, kind, expected, 0);
    await assertRepeated(cluster, kind, expected);
    const consumers = (await node.consumers(services[kind], patient)).map(({ name }) => name);
    assert.deepEqual(consumers.sort(), ['mails', 'report'], `the consumers in ${kind}`);
    await assertUnread(cluster, kind, expected, { consumer: 'mails' });
  }
  await using recipes = openRecipes(node, { clock });
  await assertRecipes(recipes, expected);
  await assertEntriesAndJobs(recipes, expected, anHourLater);
}

/** The timers that are due have released their bookings, on every replica and in the journal. */
async function assertBookings(
  cluster: Cluster,
  kind: Kind,
  { [kind]: { bookings, journal } }: Expected,
  addedSeats: number,
): Promise<void> {
  const { nodes, services, opening } = cluster;
  const kept = bookings
    .filter(({ id }) => !opening.isOver(id))
    .map((booking) => ({ ...booking, seats: booking.seats + addedSeats }));
  for (const node of nodes) {
    const { all } = node.service(services[kind]);
    const haveFired = async () => (await all(undefined, patient)).length <= kept.length;
    await until(`the timers in ${kind} have fired`, haveFired);
    const found = await all(undefined, { consistency: 'local' });
    assert.deepEqual(found, kept, `the bookings in ${kind} at ${node.nodeId}`);
  }
  const released = bookings.map(({ id }) => id).filter(opening.isOver);
  const { stored, fired } = await readJournal(cluster, kind, journal.length + released.length);
  assert.partialDeepStrictEqual(stored, byId(journal), `the journal in ${kind}`);
  assert.deepEqual(fired, released.sort(), `each timer in ${kind} fires once`);
}

async function assertRepeated(
  { node, services }: Cluster,
  kind: Kind,
  expected: Expected,
): Promise<void> {
  const { book } = node.service(services[kind]);
  for (const { order, result } of expected[kind].sessions) {
    const again = await book(order, { idempotencyKey: order.id, ...patient });
    assert.deepEqual(again, result, `"${order.id}" in ${kind} has had a second effect`);
  }
  const refused = { show: 'first', id: 'first', seats: 10, holdMs: 1 };
  assert.deepEqual(await book.attempt(refused, { idempotencyKey: refused.id, ...patient }), {
    refusal: 'SOLD_OUT',
    details: { free: 9 },
  });
}

type Position = { readonly after: string } | { readonly consumer: string };

/** A subscription goes on where that of the release has ended. */
async function assertUnread(
  cluster: Cluster,
  kind: Kind,
  { [kind]: { bookings, journal, readCount } }: Expected,
  position: Position,
): Promise<void> {
  const unread = byId(journal.slice(readCount));
  const released = bookings.map(({ id }) => id).filter(cluster.opening.isOver);
  const read = await readJournal(cluster, kind, unread.length + released.length, position);
  assert.deepEqual(
    [read.stored.map(({ id }) => id), read.fired],
    [unread.map(({ id }) => id), released.sort()],
    `the events in ${kind} with the option ${Object.keys(position).join()}`,
  );
}

/** Of `count` items, those that the release has stored, and the bookings of the fired timers. */
async function readJournal(
  { node, services }: Cluster,
  kind: Kind,
  count: number,
  position?: Position,
) {
  const items: JournalItem[] = [];
  const options = { refusals: true, signal: AbortSignal.timeout(patient.timeoutMs) } as const;
  for await (const { event, refused } of node.subscribe(services[kind], {
    ...options,
    ...position,
  }))
    if (items.push(asJson(event ?? refused) as JournalItem) === count) break;
  return {
    stored: byId(items.filter(({ name }) => name !== 'released')),
    fired: items.flatMap(({ name, data }) => (name === 'released' ? (data?.id ?? []) : [])).sort(),
  };
}

async function assertRecipes(recipes: Recipes, expected: Expected): Promise<void> {
  const schedules: unknown[] = [];
  for (const name of (await recipes.scheduleNames()).sort()) {
    const { cron, timeZone, nextMs, last } = must(
      await recipes.scheduleStatus(name),
      'it is listed',
    );
    schedules.push([name, cron, timeZone, nextMs, last?.dueMs, last?.outcome]);
  }
  assert.deepEqual(asJson(schedules), expected.schedules, 'the schedules');
  const failed = await recipes.queue('doomed').failed();
  assert.partialDeepStrictEqual(failed, expected.failed, 'the failed jobs');
  assert.equal(failed.length, (expected.failed as unknown[]).length, 'the number of failed jobs');
  const jobId = await recipes.queue('mails').push('again', { uniqueId: 'split' });
  assert.equal(jobId, expected.jobs.split, 'a unique id');
  const invoices = recipes.sequence('invoices');
  assert.equal(await invoices.next({ idempotencyKey: 'invoice first' }), 1, 'a repeated number');
  assert.equal(await invoices.next(), expected.invoice + 1, 'the next number');
  const leader = await recipes.election('relay').campaign('new', patient);
  assert.ok(leader.token > expected.token, 'fencing tokens rise');
  await leader.release();
}

async function assertEntriesAndJobs(
  recipes: Recipes,
  expected: Expected,
  opening: Opening,
): Promise<void> {
  const kept = expected.entries.filter(({ key }) => !opening.isOver(key));
  const entries = () => recipes.map('settings').entries(patient);
  await until('the entries have expired', async () => (await entries()).length <= kept.length);
  assert.partialDeepStrictEqual(await entries(), kept, 'the map');
  await assertJobs(recipes.queue('mails', { leaseMs: 120_000 }), expected.jobs, opening);
}

/** A month after the writing, a schedule runs only for the latest time that it has missed. */
async function assertMissedRuns(recipes: Recipes): Promise<void> {
  for (const name of ['first report', 'last report']) {
    const runs: number[] = [];
    recipes.schedule(name, '30 6 * * *', ({ dueMs }) => runs.push(dueMs), {
      timeZone: 'Asia/Tokyo',
    });
    await until(`${name} has run`, () => runs.length > 0);
    assert.deepEqual(runs, [Date.UTC(2027, 1, 2, 21, 30)], `the runs of ${name}`);
  }
}

/** In the order of their ranges. */
function partitionsOf(node: KommanderNode, kind: Kind): number[] {
  return node
    .partitionMap()
    .partitions.filter(({ machine }) => machine === kind)
    .sort((one, other) => (one.range?.fromHash ?? 0) - (other.range?.fromHash ?? 0))
    .map(({ partitionId }) => partitionId);
}

function asJson(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value));
}

// Checks the directories and the backup of a service of release 0.2.0. Its cluster has had splits,
// a merge, the join of `d` and the removal of `b`. Part of its state is in snapshots, and the rest
// only in the logs. `expected.json` says what they hold.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import {
  type Clock,
  defineMachine,
  type KommanderNode,
  type NodeOptions,
  openNode,
  type PartitionInfo,
  restoreBackup,
  systemClock,
} from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { expectedIn, patient, wallFrom } from './openings.ts';

interface Change {
  item: string;
  by: number;
}

/** Has every kind of data that a snapshot can hold, with a shared reference and a cycle. */
interface Shelf {
  count: number;
  large: bigint;
  since: Date;
  sizes: Set<number>;
  code: Uint8Array;
  odd: unknown[];
  self?: Shelf;
}

function shelfOf(item: string, count: number): Shelf {
  const shared = { item };
  const odd = [
    null,
    undefined,
    -0,
    Number.NaN,
    1.5,
    true,
    'ü\ud800',
    Buffer.from(item),
    shared,
    shared,
  ];
  const shelf: Shelf = {
    count,
    large: 2n ** 70n,
    since: new Date(86_400_000),
    sizes: new Set([1, 2]),
    code: Uint8Array.of(0, 255),
    odd,
  };
  return Object.assign(shelf, { self: shelf });
}

const warehouse = defineMachine({
  initial: () => new Map<string, Shelf>(),
  apply(stock, { item, by }: Change) {
    const shelf = stock.get(item) ?? shelfOf(item, 0);
    if (shelf.count + by < 0) throw new Error(`not enough ${item}`);
    stock.set(item, shelf);
    shelf.count += by;
    return shelf.count;
  },
  split: (stock, keeps) => new Map([...stock].filter(([item]) => keeps(item))),
  merge(stock, other) {
    for (const [item, shelf] of other) stock.set(item, shelf);
  },
});

interface Expected {
  wallMs: number;
  timestamp: number;
  counts: Record<string, number>;
  partitions: readonly PartitionInfo[];
  sessions: (Change & {
    idempotencyKey: string;
    sequence: number;
    result: number;
    index: number;
  })[];
  tickets: (Change & { ticket: string; decision: 'open' | 'committed' | 'rolledBack' })[];
  settings: { key: string; value: unknown; revision: number }[];
  invoice: number;
  mails: string[];
  token: number;
}

const recipesId = 3;
const listed = (): Partial<NodeOptions> => ({
  discovery: staticDiscovery({ a: 'a:1', b: 'b:1', c: 'c:1' }),
  partitions: 2,
});

/** Opens the nodes twice, and then a cluster that is restored from the backup. */
export async function assertLibraryWhole(t: TestContext, directory: string): Promise<void> {
  const expected = expectedIn(directory) as Expected;
  // Tickets end by the wall clock, so the nodes live an hour after the data was written.
  const clock = { ...systemClock, wallMs: wallFrom(expected.wallMs + 3_600_000) };
  const network = memoryNetwork();
  const walOf = (nodeId: string) => durableWal({ path: join(directory, nodeId) });
  async function open(nodeId: string, how: Partial<NodeOptions>): Promise<KommanderNode> {
    const node = await openNode({
      nodeId,
      listen: `${nodeId}:1`,
      wal: walOf(nodeId),
      transport: network.transport(),
      stateMachine: (id) => (id === recipesId ? recipeMachine(id) : warehouse(id)),
      clock,
      tickMs: 20,
      proposalTimeoutMs: 30_000,
      trailingEntries: 0,
      ...how,
    });
    t.after(() => node.close());
    return node;
  }

  await assert.rejects(open('b', listed()), { code: 'NODE_REMOVED' });
  for (const round of [1, 2]) {
    const nodes = await Promise.all([
      open('a', listed()),
      open('c', listed()),
      open('d', { join: ['a:1'] }),
    ]);
    await assertWhole(nodes, expected, clock);
    // The second round reads what this version has made of the old state.
    if (round === 1) {
      await nodes[0].mergePartitions(1, 2);
      expected.partitions = nodes[0].partitionMap().partitions;
      for (const id of nodes[0].partitionIds()) await nodes[0].checkpoint(id);
    }
    await Promise.all(nodes.map((node) => node.close()));
  }

  const members = { x: 'x:1' };
  await restoreBackup({
    directory: join(directory, 'backup'),
    wal: walOf('x'),
    nodeId: 'x',
    members,
  });
  await using restored = await open('x', { discovery: staticDiscovery(members) });
  await assertWhole([restored], expectedIn(directory) as Expected, clock);
}

/** Also uses what it finds, and brings `expected` up to date. */
async function assertWhole(
  nodes: readonly KommanderNode[],
  expected: Expected,
  clock: Clock,
): Promise<void> {
  const node = must(nodes.at(-1), 'a cluster has a node');
  for (const each of nodes) await each.read(0, patient);
  const rangesOf = (partitions: readonly PartitionInfo[]) =>
    partitions.map(({ partitionId, range }) => [partitionId, range?.fromHash, range?.endHash]);
  assert.deepEqual(
    rangesOf(node.partitionMap().partitions),
    rangesOf(expected.partitions),
    'the partitions',
  );
  assert.deepEqual(
    node.status().roster.map(({ nodeId }) => nodeId),
    nodes.map(({ nodeId }) => nodeId),
    'the members',
  );
  await assertStock(nodes, expected);
  await assertSessionsAndTickets(node, expected);
  await assertRecipes(node, expected, clock);

  const { result, timestamp } = await node
    .route('item 1', warehouse)
    .replicateAll([{ item: 'item 1', by: 1 }], { retry: true, ...patient });
  expected.counts['item 1'] = (expected.counts['item 1'] ?? 0) + 1;
  assert.deepEqual(result, [expected.counts['item 1']]);
  assert.ok(timestamp > expected.timestamp, 'timestamps rise');
  expected.timestamp = timestamp;
  await assertStock(nodes, expected);
}

async function assertStock(nodes: readonly KommanderNode[], { counts }: Expected): Promise<void> {
  for (const node of nodes) {
    const found: [string, Shelf][] = [];
    for (const { partitionId, range } of node.partitionMap().partitions) {
      if (range === undefined) continue;
      const shelves = await node.partition(partitionId, warehouse).read((stock) => [...stock]);
      for (const [item] of shelves)
        assert.equal(node.partitionOf(item), partitionId, `the partition of ${item}`);
      found.push(...shelves);
    }
    assert.equal(found.length, Object.keys(counts).length, `the number of items at ${node.nodeId}`);
    for (const [item, shelf] of found) {
      assert.deepEqual(
        shelf,
        shelfOf(item, counts[item] ?? Number.NaN),
        `${item} at ${node.nodeId}`,
      );
      assert.ok(
        shelf.self === shelf && shelf.odd.at(-1) === shelf.odd.at(-2),
        `the references of ${item}`,
      );
    }
  }
}

async function assertSessionsAndTickets(node: KommanderNode, expected: Expected): Promise<void> {
  for (const { item, by, idempotencyKey, sequence, result, index } of expected.sessions) {
    const route = node.route(item, warehouse);
    const again = await route.replicateAll([{ item, by }], {
      idempotencyKey,
      sequence,
      ...patient,
    });
    assert.deepEqual(
      [again.repeated, again.result, again.index],
      [true, [result], index],
      `"${idempotencyKey}" has had a second effect or another result`,
    );
    await assert.rejects(route.replicateAll([{ item, by: by + 1 }], { idempotencyKey, sequence }), {
      code: 'IDEMPOTENCY_KEY_REUSED',
    });
  }

  const found = (
    await Promise.all(expected.partitions.map(({ partitionId }) => node.tickets(partitionId)))
  ).flat();
  const open = expected.tickets.filter(({ decision }) => decision === 'open');
  assert.deepEqual(
    found.map(({ ticket }) => ticket).sort(),
    open.map(({ ticket }) => ticket).sort(),
    'the open tickets',
  );
  for (const each of expected.tickets) {
    if (each.decision === 'rolledBack') {
      await assert.rejects(
        node.commit(each.ticket),
        { code: 'TICKET_DECIDED' },
        `the ticket of ${each.item}`,
      );
      continue;
    }
    assert.equal(
      await node.route(each.item, warehouse).commit(each.ticket),
      each.by,
      `the ticket of ${each.item}`,
    );
    expected.counts[each.item] = each.by;
    each.decision = 'committed';
  }
}

async function assertRecipes(node: KommanderNode, expected: Expected, clock: Clock): Promise<void> {
  await using recipes = openRecipes(node, { partitionId: recipesId, clock });
  const settings = recipes.map('settings');
  assert.deepEqual(await settings.entries(), expected.settings, 'the map');
  assert.ok(
    ((await settings.set('new', 1)) ?? 0) >
      Math.max(...expected.settings.map(({ revision }) => revision)),
    'revisions rise',
  );
  expected.settings = await settings.entries();
  assert.equal(
    await recipes.sequence('invoices').next({ idempotencyKey: 'invoice first' }),
    1,
    'a repeated number',
  );
  expected.invoice += 1;
  assert.equal(await recipes.sequence('invoices').next(), expected.invoice, 'the next number');
  const token = await recipes
    .lock('report', { leaseMs: 120_000 })
    .run((lease) => lease.token, patient);
  assert.ok(token > expected.token, `the fencing token ${token} is not above ${expected.token}`);
  expected.token = token;
  const mails = recipes.queue<string>('mails', { leaseMs: 120_000 });
  const taken: string[] = [];
  while (taken.length < expected.mails.length) {
    const job = await mails.take(patient);
    assert.ok(job.token > token, 'the token of a job');
    taken.push(job.value);
    await job.done();
  }
  assert.deepEqual(
    [taken.sort(), await mails.size()],
    [expected.mails.sort(), { ready: 0, taken: 0 }],
    'the queue',
  );
  expected.mails = [];
}

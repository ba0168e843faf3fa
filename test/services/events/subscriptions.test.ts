// Subscriptions on whole nodes: order, cursors, refusals, beginnings, and waiting.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, type SubscribeOptions } from '../../../src/index.ts';
import { backedUp, restored } from '../../support/backups.ts';
import { counted, countersOf, follow, keys, opened, tally } from '../../support/counters.ts';
import { electionMs, nodeCluster } from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';
import { sized } from '../../support/test-size.ts';

const counters = countersOf();
const forgetful = countersOf({ keptMs: 0, keptBytes: 1_024 });
const gone = (reason: string): object => ({ code: 'CURSOR_GONE', details: { reason } });

test('events come in order for each key, once, through splits and merges, from any cursor (slow)', async () => {
  await using cluster = await opened(counters, { partitions: 2 });
  const { drive, addAll } = cluster;
  const a = cluster.node('a');
  const live = follow(cluster.node('b').subscribe(counters));
  await addAll();
  await drive(a.splitPartition(1));
  await addAll();
  await drive(a.mergePartitions(2, 3));
  await addAll();
  await drive(a.mergePartitions(1, 2));
  await addAll();
  const late = follow(cluster.node('c').subscribe(counters));
  await cluster.run(100);
  const idsOf = ({ items }: typeof live) => new Set(items.map(({ event }) => event.id));
  assert.deepEqual([idsOf(live).size, idsOf(live)], [32, idsOf(late)]);
  for (const { items } of sized([late], [live, late]))
    for (const [at, { cursor }] of items.entries()) {
      const rest = follow(a.subscribe(counters, { after: cursor }));
      await cluster.run(1);
      assert.deepEqual(tally([...items.slice(0, at + 1), ...rest.items]), counted(1, 4));
    }
});

test('refusals come only when asked for, also those of timers, and never as events', async () => {
  await using cluster = await opened(counters, { nodes: 1 });
  const node = cluster.node('a');
  const service = node.service(counters);
  const events = follow(node.subscribe(counters));
  const all = follow(node.subscribe(counters, { refusals: true }));
  const calls = [service.deny('x'), service.crash('y'), service.later('deny')];
  await cluster.drive(Promise.allSettled(calls));
  await cluster.drive(service.later('add'));
  await cluster.run(2_100);
  assert.deepEqual(tally(events.items), { 'key 0': [1] });
  const shown = all.items.map(({ event, refused }) => {
    if (event?.name === 'dated') event.data satisfies Date;
    if (refused?.refusal === 'DENIED') refused.details.since satisfies Date;
    return refused
      ? [refused.command, refused.input, refused.refusal, refused.details]
      : event.data;
  });
  const details = { since: new Date(5) };
  assert.deepEqual(
    new Set(shown),
    new Set([
      ['deny', 'x', 'DENIED', details],
      ['crash', 'y', 'COMMAND_FAILED', undefined],
      ['deny', 'key 0', 'DENIED', details],
      1,
    ]),
  );
});

test('a subscription begins at the first event, the oldest, now, or with the state (slow)', async () => {
  await using cluster = await opened(forgetful, { nodes: 1, partitions: 2 });
  const node = cluster.node('a');
  await cluster.addAll();
  const { cursor } = (await cluster.drive(node.subscribe(forgetful).next())).value ?? {};
  await cluster.addAll(9);
  for (const after of [undefined, cursor])
    await assert.rejects(
      cluster.drive(node.subscribe(forgetful, { after }).next()),
      gone('dropped'),
    );
  const oldest = follow(node.subscribe(forgetful, { from: 'oldest' }));
  const now = follow(node.subscribe(forgetful, { from: 'now' }));
  const whole = follow(node.subscribe(forgetful, { from: { query: 'all' } }));
  await cluster.run(10);
  await cluster.addAll();
  await cluster.run(10);
  for (const counts of Object.values(tally(oldest.items)))
    assert.ok(counts.length < 11 && counts.join().endsWith('10,11'), counts.join());
  assert.deepEqual([tally(now.items), tally(whole.items)], [counted(11, 11), counted(11, 11)]);
  const parts = whole.items.flatMap(({ state }) => state ?? []);
  assert.deepEqual(
    parts.map(({ isFirst }) => isFirst),
    [true, false],
  );
  assert.deepEqual(
    new Map(parts.flatMap(({ answer }) => [...answer])),
    new Map(keys.map((key) => [key, 10])),
  );

  // A subscriber that has stopped between the parts gets the rest, or after a merge all again.
  const after = whole.items[0]?.cursor;
  const resumed = async () =>
    (await cluster.drive(node.subscribe(forgetful, { after, from: { query: 'all' } }).next())).value
      ?.state;
  assert.equal((await resumed())?.isFirst, false);
  await assert.rejects(node.subscribe(forgetful, { after }).next(), { code: 'INVALID_OPTION' });
  await cluster.drive(node.mergePartitions(1, 2));
  assert.deepEqual(await resumed(), {
    isFirst: true,
    answer: new Map(keys.map((key) => [key, 11])),
  });
});

test('young events stay, and dropped refusals or records of other keys spoil no cursor (slow)', async () => {
  const machine = countersOf({ keptMs: 1_000, keptBytes: 0 });
  await using cluster = await opened(machine, { nodes: 1, partitions: 2 });
  const { drive } = cluster;
  const node = cluster.node('a');
  const service = node.service(machine);
  const [busy = '', calm = ''] = [1, 2].map((id) =>
    keys.find((key) => node.partitionOf(key) === id),
  );
  await drive(service.flood(busy));
  await drive(service.add(calm));
  const reading = new AbortController();
  const { items } = follow(node.subscribe(machine, { signal: reading.signal }));
  await cluster.run(10);
  reading.abort();
  assert.equal(items.length, 3_001);
  await drive(node.mergePartitions(1, 2));
  for (let round = 0; round < 2; round++) {
    await drive(service.deny.attempt(calm));
    await cluster.run(1_100);
  }
  await drive(service.add(calm));
  const after = items.at(-1)?.cursor;
  assert.equal((await drive(node.subscribe(machine, { after }).next())).value?.event.data, 2);
  await assert.rejects(
    drive(node.subscribe(machine, { after, refusals: true }).next()),
    gone('dropped'),
  );
});

test('a cursor of another machine or cluster is refused', async () => {
  const other = countersOf();
  await using cluster = nodeCluster({
    nodes: 1,
    machine: undefined,
    settings: { machines: { counters, other } },
  });
  await using second = await opened(counters, { nodes: 1 });
  const node = await cluster.open('a');
  await second.addAll(2);
  for (const machine of [counters, other]) await cluster.drive(node.service(machine).add('x'));
  const after = (await cluster.drive(node.subscribe(counters).next())).value?.cursor;
  await assert.rejects(cluster.drive(node.subscribe(other, { after }).next()), gone('foreign'));
  await assert.rejects(
    second.drive(second.node('a').subscribe(counters, { after }).next()),
    gone('foreign'),
  );
});

for (const way of ['restore', 'recovery'])
  test(`after a ${way}, a cursor from the lost history is refused, and an earlier one goes on (slow)`, async (t) => {
    await using cluster = await opened(counters, { partitions: 2 });
    const { items } = follow(cluster.node('a').subscribe(counters));
    await cluster.addAll();
    await cluster.run(50);
    const { directory } = await backedUp(t, cluster, 'a');
    await cluster.crash('c');
    await cluster.addAll();
    await cluster.run(50);
    const options = { nodes: 1, machine: undefined, settings: { stateMachine: counters } };
    await using fresh =
      way === 'restore'
        ? await restored(directory, { ...options, partitions: 2 })
        : nodeCluster(options);
    if (way === 'recovery') await recoverInto(fresh, await storesOf(cluster, 'c'));
    const node = fresh.node('a');
    const [kept, lost] = [items[7]?.cursor, items[8]?.cursor];
    const add = (key: string) => fresh.drive(node.service(counters).add(key));
    const refused = () =>
      assert.rejects(fresh.drive(node.subscribe(counters, { after: lost }).next()), gone('lost'));
    await refused();
    if (way === 'restore') await fresh.drive(node.mergePartitions(1, 2));
    for (const key of [...keys, ...keys]) await add(key);
    await refused();
    const rest = follow(node.subscribe(counters, { after: kept }));
    await fresh.run(10);
    assert.deepEqual(tally(rest.items), counted(2, 3));
    const ids = [...items, ...rest.items].map(({ event }) => event.id);
    assert.equal(new Set(ids).size, 32);
  });

test('a waiting subscription neither asks nor wakes its partition (slow)', async () => {
  await using cluster = await opened(counters);
  const node = cluster.node(cluster.followers(await cluster.leader())[0] as string);
  const followed = [{}, { consumer: 'mails' }].map((it) => follow(node.subscribe(counters, it)));
  await cluster.addAll();
  await cluster.run(5 * electionMs);
  const metric = (name: string) => node.metrics().find((each) => each.name === name)?.points ?? [];
  const activity = (): string => JSON.stringify(metric('kommander.reads'));
  const before = activity();
  assert.match(before, /"value":[1-9]/);
  for (let round = 0; round < 6; round++) {
    await cluster.run(electionMs);
    assert.equal(metric('kommander.sleeping_replicas')[0]?.value, 1);
  }
  assert.equal(activity(), before);
  for (const { items } of followed) assert.deepEqual(tally(items), counted(1, 1));
});

test('a subscription goes on without a replica or with a stalled one, and tells when it is cut off (slow)', async () => {
  await using cluster = await opened(counters, { nodes: 4 });
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'remove', nodeId: 'd' }]));
  const followed = ['c', 'd'].map((id) =>
    follow(cluster.node(id).subscribe(counters, { timeoutMs: 1_000 })),
  );
  await cluster.addAll();
  cluster.seat('c').disk.latencyMs = 30_000;
  await cluster.addAll();
  await cluster.run(10 * electionMs);
  await cluster.addAll();
  await cluster.run(5 * electionMs);
  for (const { items } of followed) assert.deepEqual(tally(items), counted(1, 3));
  for (const id of ['c', 'd']) cluster.isolate([id]);
  await cluster.run(2_500);
  assert.deepEqual(
    followed.map(({ error }) => error?.code),
    ['NO_LEADER', 'NO_LEADER'],
  );
  cluster.seat('c').disk.latencyMs = 0;
});

test('a subscription ends with its signal or its node, and refuses bad options', async () => {
  await using cluster = await opened(counters, { nodes: 1 });
  const node = cluster.node('a');
  for (const [option, options] of [
    ['after', { after: 'AQID' }],
    ['after', { after: 5 }],
    ['from', { from: 'latest' }],
    ['from', { from: { query: 'one', input: 'x' } }],
    ['cursor', { cursor: '' }],
    ['consumer', { consumer: 'no spaces' }],
    ['consumer', { consumer: 'mails', after: undefined }],
    ['leaseMs', { leaseMs: 5_000 }],
  ] as const)
    await assert.rejects(
      node.subscribe(counters, options as SubscribeOptions<false, never, never>).next(),
      { code: 'INVALID_OPTION', details: { option } },
    );
  await assert.rejects(node.subscribe(forgetful).next(), { code: 'INVALID_ARGUMENT' });
  for (const journal of [{ keptMs: -1 }, { keptBytes: 4_096, bytesMax: 2_048 }, { bytes: 1 }])
    assert.throws(() => countersOf(journal), { code: 'INVALID_OPTION', message: /journal\./ });
  const ending = new AbortController();
  const followed = [{ signal: ending.signal }, {}].map((it) =>
    follow(node.subscribe(counters, it)),
  );
  await cluster.run(10);
  ending.abort();
  await cluster.close('a');
  await cluster.run(10);
  assert.deepEqual(
    followed.map(({ error }) => error?.code),
    ['ABORTED', 'NODE_CLOSED'],
  );
});

test('a typed feed shows what came of each command, as far as a replica remembers', async () => {
  const hall = defineMachine({
    initial: () => ({}),
    apply(_state, isFine: boolean) {
      if (!isFine) throw new Error('sold out');
    },
    queries: {},
  });
  await using cluster = nodeCluster({ nodes: 2, settings: { stateMachine: hall } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'remove', nodeId: 'b' }]));
  const write = (all: boolean[]) =>
    cluster.drive(
      cluster.node('a').replicate(
        1,
        all.map((it) => hall.encode(it)),
      ),
    );
  const outcomesAt = async (nodeId: string, from = 1): Promise<string> => {
    const { items } = follow(cluster.node(nodeId).partition(1, hall).entries({ from }));
    await cluster.run(2 * electionMs);
    return items.map(({ outcome }) => outcome).join();
  };
  const { index } = await write([true, false, true]);
  for (const nodeId of 'ab') assert.equal(await outcomesAt(nodeId), 'applied,refused,applied');
  const hold = cluster.node('a').retain(1, index, 'test');
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
  hold.release();
  await cluster.restart('a');
  await write([false]);
  assert.equal(await outcomesAt('a', index), 'unknown,refused');
});

// Services on whole nodes: commands by name, their routing and retries, and timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { command, defineMachine, query, type ServiceHandle, unchecked } from '../../src/index.ts';
import { firedCountMax } from '../../src/services/service/apply-entry.ts';
import { type NodeCluster, nodeCluster } from '../support/node-cluster.ts';

interface Show {
  free: number;
  readonly released: number[];
}

const Booking = z.object({
  show: z.string(),
  id: z.string(),
  seats: z.int().positive().default(1),
});

const shows = defineMachine({
  initial: () => ({ shows: new Map<string, Show>() }),
  keyed: true,
  events: { booked: Booking },
  commands: {
    open: command({ key: (show: string) => show }, (state, show) => {
      state.shows.set(show, { free: 5, released: [] });
    }),
    book: command({ input: Booking, key: ({ show }) => show }, (state, booking, context) => {
      const show = state.shows.get(booking.show);
      if (show === undefined) return context.refuse('NO_SUCH_SHOW');
      if (show.free < booking.seats) return context.refuse('SOLD_OUT', { free: show.free });
      context.emit('booked', booking);
      context.setTimer(booking.id, { afterMs: 5_000 }, 'release', booking.seats);
      show.free -= booking.seats;
      return { free: show.free, untilMs: context.timeMs + 5_000 };
    }),
    pay: command({ input: Booking, key: ({ show }) => show }, (_state, { id }, { cancelTimer }) =>
      cancelTimer(id),
    ),
    release: command({ key: (_seats: number) => '' }, (state, seats, { key, timeMs }) => {
      const show = state.shows.get(key) as Show;
      show.free += seats;
      show.released.push(timeMs);
    }),
    flood: command({ key: (show: string) => show }, (_state, _show, { setTimer }) => {
      for (let id = 0; id < 8 * firedCountMax; id++)
        setTimer(`${id}`, { afterMs: 100 }, 'release', 1);
    }),
  },
  queries: {
    show: query({ key: (show: string) => show }, (state, show) => state.shows.get(show)),
    count: query(
      { combine: (parts: number[]) => ({ total: parts.reduce((sum, part) => sum + part) }) },
      (state) => state.shows.size,
    ),
    time: query({ key: () => 'hamlet' }, (_state, _input, { timeMs }) => timeMs),
  },
});

async function opened(machine: () => never | object = shows, nodes = 3): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes, settings: { stateMachine: machine as never } });
  await cluster.openAll();
  await cluster.leader();
  return cluster;
}

function at(cluster: NodeCluster, nodeId: string): ServiceHandle<typeof shows> {
  return cluster.node(nodeId).service(shows);
}

test('a command has its own input, result and refusals, on every node', async () => {
  await using cluster = await opened();
  const drive = cluster.drive.bind(cluster);
  await drive(at(cluster, 'a').open('hamlet'));
  const { free } = await drive(at(cluster, 'b').book({ show: 'hamlet', id: '1' }));
  assert.equal(free satisfies number, 4);

  const tooMany = { show: 'hamlet', id: '2', seats: 5 };
  const attempt = await drive(at(cluster, 'c').book.attempt(tooMany));
  assert.deepEqual(attempt, { refusal: 'SOLD_OUT', details: { free: 4 } });
  attempt.details.free satisfies number;
  await assert.rejects(drive(at(cluster, 'a').book(tooMany)), {
    code: 'COMMAND_REFUSED',
    message: 'book was refused: SOLD_OUT',
    details: { refusal: 'SOLD_OUT' },
    cause: { free: 4 },
    mayHaveCommitted: false,
  });

  // @ts-expect-error: the seats are a number
  await assert.rejects(at(cluster, 'a').book({ show: 'hamlet', id: '3', seats: 'two' }), {
    code: 'INVALID_ARGUMENT',
    message: /^the input is not valid: seats: .*expected number/,
  });
  const other = await drive(at(cluster, 'a').book.attempt({ show: 'lear', id: '4' }));
  other.refusal satisfies 'NO_SUCH_SHOW' | 'SOLD_OUT' | undefined;
  assert.equal(other.refusal, 'NO_SUCH_SHOW');
});

test('zod, valibot and ArkType check inputs, which may hold what a state may', async () => {
  const echo = <Input>(_state: object, input: Input): Input => input;
  const machine = defineMachine({
    initial: () => ({}),
    commands: {
      zod: command(
        {
          input: z
            .string()
            .refine(async (text) => text !== '')
            .transform(BigInt),
        },
        echo,
      ),
      valibot: command({ input: v.pipe(v.string(), v.toDate()) }, echo),
      ark: command({ input: type({ n: 'number > 0' }) }, echo),
      any: command({ input: unchecked<unknown>() }, echo),
      none: () => 7,
    },
  });
  await using cluster = await opened(machine, 1);
  const service = cluster.node('a').service(machine);
  const rich = new Map<unknown, unknown>([
    [new Date(5), [1n, new Uint8Array([1]), undefined, Number.NaN]],
  ]);
  const calls = [
    service.zod('12'),
    service.valibot('2030-01-01'),
    service.ark({ n: 1 }),
    service.any(rich),
    service.none(),
  ];
  assert.deepEqual(await cluster.drive(Promise.all(calls)), [
    12n,
    new Date('2030-01-01'),
    { n: 1 },
    rich,
    7,
  ]);
  for (const call of [
    () => service.zod(''),
    () => service.valibot('never'),
    () => service.ark({ n: 0 }),
    () => service.any(() => {}),
  ])
    await assert.rejects(call, { code: 'INVALID_ARGUMENT', details: { argument: 'input' } });
});

test('a call with an idempotency key is compared by what its caller has given', async () => {
  let made = 0;
  const Order = z.object({
    item: z.string(),
    note: z.string(),
    id: z.number().default(() => ++made),
  });
  const machine = defineMachine({
    initial: () => [] as number[],
    commands: { order: command({ input: Order }, (ids, { id }) => ids.push(id)) },
  });
  await using cluster = await opened(machine);
  const order = (nodeId: string, input: z.input<typeof Order>) =>
    cluster.drive(cluster.node(nodeId).service(machine).order(input, { idempotencyKey: 'k' }));
  assert.equal(await order('a', { item: 'tea', note: '' }), 1);
  assert.equal(await order('b', { note: '', item: 'tea' }), 1);
  await assert.rejects(order('c', { item: 'milk', note: '' }), { code: 'IDEMPOTENCY_KEY_REUSED' });
});

test('a command takes effect once although its leader fails', async () => {
  await using cluster = await opened();
  const leader = await cluster.leader();
  const service = at(cluster, cluster.followers(leader)[0] as string);
  await cluster.drive(service.open('hamlet'));
  const booking = service.book({ show: 'hamlet', id: '1' });
  await cluster.crash(leader);
  assert.equal((await cluster.drive(booking)).free, 4);
  assert.equal((await cluster.drive(service.show('hamlet')))?.free, 4);
});

test('a query gets the present time, although the log stands still', async () => {
  await using cluster = await opened(shows, 1);
  const first = await cluster.drive(at(cluster, 'a').time());
  await cluster.run(1_000);
  assert.ok((await cluster.drive(at(cluster, 'a').time())) >= first + 1_000);
});

const names = Array.from({ length: 12 }, (_, number) => `show ${number}`);

const changes: Record<string, (cluster: NodeCluster) => Promise<unknown>> = {
  'a partition that sleeps': async () => {},
  'a new leader': async (cluster) => cluster.restart(await cluster.leader()),
  async 'a restart of all nodes from a snapshot'(cluster) {
    await cluster.drive(cluster.node('a').checkpoint(1));
    for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
    await cluster.openAll();
  },
  'a split': (cluster) => cluster.drive(cluster.node('a').splitPartition(1)),
  async 'a split and a merge'(cluster) {
    await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.drive(cluster.node('a').mergePartitions(2, 1));
  },
};

for (const [name, change] of Object.entries(changes))
  test(`timers fire once and not early, and can be replaced and cancelled, across ${name} (slow)`, async () => {
    await using cluster = await opened();
    const drive = cluster.drive.bind(cluster);
    const dueTimes = [];
    for (const show of names) {
      const service = at(cluster, 'a');
      await drive(service.open(show));
      await drive(service.book({ show, id: 'paid' }));
      await drive(service.book({ show, id: 'held' }));
      await drive(service.pay({ show, id: 'paid' }));
      dueTimes.push((await drive(service.book({ show, id: 'held', seats: 2 }))).untilMs);
    }
    await change(cluster);
    await cluster.run(6_000);
    assert.deepEqual(await drive(at(cluster, 'b').count()), { total: names.length });
    for (const [number, name] of names.entries()) {
      const { free, released } = (await drive(at(cluster, 'c').show(name))) as Show;
      assert.deepEqual([free, released.length], [3, 1]);
      const lateMs: number = (released[0] as number) - (dueTimes[number] as number);
      assert.ok(lateMs >= 0 && lateMs <= 20, `${lateMs} ms late`);
    }
    for (const { partitionId } of cluster.node('a').partitionMap().partitions)
      assert.equal((await drive(cluster.node('a').verify(partitionId))).outcome, 'equal');
  });

test('other commands come between thousands of timers that are due together (slow)', async () => {
  await using cluster = await opened();
  const service = at(cluster, await cluster.leader());
  await cluster.drive(service.open('hamlet'));
  await cluster.drive(service.flood('hamlet'));
  const seen = new Set<number>();
  async function book(): Promise<void> {
    for (let count = 0; count < 20; count++) {
      const outcome = await service.book.attempt({ show: 'hamlet', id: 'x', seats: 1_000_000 });
      if (outcome.refusal === 'SOLD_OUT') seen.add(outcome.details.free);
    }
  }
  // Each write takes time, so the bookings last beyond the time of the timers.
  for (const { disk } of cluster.seats.values()) disk.latencyMs = 10;
  await cluster.drive(book());
  assert.deepEqual(
    [...seen],
    Array.from({ length: 9 }, (_, steps) => 5 + steps * firedCountMax),
  );
});

test('a command that a partition does not have yet is refused, and the others go on', async () => {
  const next = defineMachine({
    version: 2,
    previous: shows,
    initial: () => ({ shows: new Map<string, Show>(), refunds: new Map<string, number>() }),
    migrate: (state) => ({ ...state, refunds: new Map() }),
    keyed: true,
    events: shows.events,
    commands: {
      ...shows.commands,
      refund: command({ key: (show: string) => show }, (state, show) => state.refunds.has(show)),
    },
  });
  await using cluster = await opened();
  await cluster.drive(at(cluster, 'a').open('hamlet'));
  const service = (await cluster.restart('c', { stateMachine: next })).service(next);
  await assert.rejects(cluster.drive(service.refund('hamlet')), {
    code: 'MACHINE_VERSION',
    details: { command: 'refund', partitionId: 1, version: 1, reason: 'olderCode' },
  });
  assert.equal((await cluster.drive(service.book({ show: 'hamlet', id: '1' }))).free, 4);
});

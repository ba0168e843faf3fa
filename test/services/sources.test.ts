// In a command, `Date` and `Math.random` give the same on every replica, and the random functions
// of `crypto` throw.

import assert from 'node:assert/strict';
import nodeCrypto, { randomBytes, randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/durable-sqlite';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { encode } from '../../src/base/codec.ts';
import { clockReadings } from '../../src/base/repeatable-sources.ts';
import { randomId, wallMs } from '../../src/client/core/runtime.ts';
import { type CommandContext, defineMachine, systemClock } from '../../src/index.ts';
import { guardedObserver } from '../../src/ports/observer.ts';
import {
  type LeaderStep,
  serviceStepCodec,
  serviceStepType,
} from '../../src/ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../src/ports/state-machine.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import { drizzleClient, sqlite } from '../../src/sqlite/index.ts';
import { checkMachine, testCluster } from '../../src/testing/index.ts';
import { drawNonce, drawSeed } from '../../src/time/seed.ts';
import { timestampAt } from '../../src/time/timestamp.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';

type State = { readonly marks: unknown[] };
type Script = (state: State, context: CommandContext) => unknown;

const entryMs = Date.UTC(2021, 1, 3, 4, 5, 6);
const secret = '5'.repeat(64);
const timeOf = (date: Date): number => date.getTime();
const initial = (): State => ({ marks: [] });
const refusal = { code: 'COMMAND_FAILED', message: /another value.*context\.newId\(\)/ };
const { now } = Date;
const { random } = Math;

function replicaOf(factory: () => StateMachine) {
  const machine = factory();
  let index = 0;
  const apply = (input: ProposalInput): unknown => {
    const position = { partitionId: 1, index: ++index, term: 1, timestamp: timestampAt(entryMs) };
    return resultOf((machine.apply([{ ...position, restored: false, ...input }]) as unknown[])[0]);
  };
  return {
    apply,
    step: (step: LeaderStep) =>
      apply({ type: serviceStepType, data: encode(serviceStepCodec, step) }),
    marks: () => (instanceOf(machine)?.state as State | undefined)?.marks,
  };
}

function scripted(script: Script, { isOld = false, hasCodec = false } = {}) {
  const service = defineMachine({
    initial,
    ...(hasCodec && { stateCodec: dataCodec as never }),
    commands: {
      run: (state, _input: undefined, context) => script(state, context),
    },
  });
  const replica = replicaOf(service);
  if (!isOld) replica.step({ kind: 'transact', version: 1, secret });
  const run = (): unknown => replica.apply(service.encode({ name: 'run', input: undefined }));
  return { ...replica, run };
}

test('every way to read the date gives the time of the context', () => {
  const format = new Intl.DateTimeFormat('en', { dateStyle: 'long', timeStyle: 'long' });
  const read = () => [
    ...[Date.now(), now(), timeOf(new Date()), Date()],
    ...[format.format(), format.formatToParts()],
  ];
  assert.deepEqual(scripted(read).run(), [
    ...[entryMs, entryMs, entryMs, String(new Date(entryMs))],
    ...[format.format(entryMs), format.formatToParts(entryMs)],
  ]);
  assert.notEqual(Date.now(), entryMs);
});

test('Date is otherwise the same in a command', () => {
  const outer = new Date(5);
  scripted((_state, { emit }) => {
    class Day extends Date {}
    emit('dated', { at: new Date() });
    assert.match(Function.prototype.toString.call(Date), /native code/);
    assert.ok(new Date().constructor === Date && outer.constructor === Date);
    assert.ok(outer instanceof Date && new Day() instanceof Day && !(outer instanceof Day));
    assert.deepEqual(
      [Date.name, Date.length, Date.UTC(1970), Date.parse('1970')],
      ['Date', 7, 0, 0],
    );
    assert.deepEqual(
      [new Date(5), +new Day(), +new Date(undefined as never)],
      [outer, entryMs, NaN],
    );
  }).run();
});

test('Math.random follows from the entry, never changes, and shifts no id', () => {
  const replica = scripted(() => [Math.random(), random()]);
  const first = [0.2849846824699628, 0.08540772754566939];
  assert.deepEqual(replica.run(), first);
  assert.notDeepEqual(replica.run(), first);
  const ids: Script = (_state, context) => [context.random(), context.newId()];
  const logging: Script = (state, context) => Math.random() >= 0 && ids(state, context);
  assert.deepEqual(scripted(logging).run(), scripted(ids).run());
  assert.notEqual(scripted((_state, context) => context.random()).run(), scripted(random).run());
});

const draws: (() => unknown)[] = [
  () => randomUUID(),
  () => randomBytes(4),
  () => randomBytes(4, () => {}),
  () => nodeCrypto.randomInt(6),
  () => nodeCrypto.randomFill(Buffer.alloc(4), () => {}),
  () => nodeCrypto.randomFillSync(Buffer.alloc(4)),
  () => nodeCrypto.getRandomValues(Buffer.alloc(4)),
  () => nodeCrypto.generateKeySync('hmac', { length: 64 }),
  () => nodeCrypto.generateKeyPairSync('ed25519'),
  () => nodeCrypto.generatePrimeSync(8),
  () => crypto.randomUUID(),
  () => crypto.getRandomValues(new Uint8Array(4)),
  () => crypto.subtle.generateKey({ name: 'AES-GCM', length: 128 }, true, ['encrypt']),
];

function caught(draw: () => unknown): void {
  try {
    draw();
  } catch {
    // As a package does that falls back on something else.
  }
}

test('a random function of crypto fails the command, which writes nothing, even if it catches that', () => {
  for (const draw of draws)
    for (const call of [draw, () => caught(draw), () => [caught(draw), assert.fail('other')]]) {
      const replica = scripted(({ marks }) => {
        marks.push(1);
        call();
      });
      assert.throws(replica.run, refusal, String(draw));
      assert.deepEqual(replica.marks(), []);
      draw();
    }
});

test('without an undo, crypto throws, and a command that catches the error succeeds', () => {
  const options = { hasCodec: true };
  assert.throws(scripted(() => randomUUID(), options).run, refusal);
  assert.equal(scripted(() => caught(randomUUID), options).run(), undefined);
});

test('an entry from before the step gets the values of the host', () => {
  const read = () => [Date.now() === entryMs, randomUUID().length];
  assert.deepEqual(scripted(read, { isOld: true }).run(), [false, 36]);
});

test('apply has the time of its entry, and crypto throws unless the version is plain', () => {
  const apply = (_state: State, draws: boolean) => [Date.now(), draws && randomUUID().length];
  const plain = defineMachine({ initial, apply });
  assert.deepEqual(replicaOf(plain).apply(plain.encode(true)), [entryMs, 36]);
  const later = defineMachine({ version: 2, previous: plain, initial, apply });
  const replica = replicaOf(later);
  replica.step({ kind: 'transact', version: 2, secret });
  assert.deepEqual(replica.apply(later.encode(false)), [entryMs, false]);
  assert.throws(() => replica.apply(later.encode(true)), refusal);
});

test('a plain version keeps the class Date, so that its stored entries replay as they ran', () => {
  // Packages such as rfdc make such a table when they load.
  const kinds = new Map<unknown, string>([[Date, 'date']]);
  const apply = (_state: State, ms: number) => [
    kinds.get(new Date(ms).constructor),
    new Date(ms).constructor === Date,
  ];
  const plain = defineMachine({ initial, apply });
  assert.deepEqual(replicaOf(plain).apply(plain.encode(5)), ['date', true]);
});

test('checkMachine finds that a plain version has the real clock in new Date()', async () => {
  const stamping = (read: () => number) =>
    defineMachine({ initial, apply: ({ marks }, _command: number) => marks.push(read()) });
  await checkMachine(stamping(Date.now), { commands: [0] });
  const checking = checkMachine(
    stamping(() => timeOf(new Date())),
    { commands: [0] },
  );
  await assert.rejects(checking, { name: 'AssertionError', message: /new Date/ });
});

test('a migration has the time of its entry, and crypto does not stop the replica there', () => {
  const commands = { idle: () => {} };
  const previous = defineMachine({ initial, commands });
  const migrate = ({ marks }: State) => void marks.push(Date.now(), randomUUID().length);
  const replica = replicaOf(defineMachine({ version: 2, previous, initial, migrate, commands }));
  replica.step({ kind: 'transact', version: 1, secret });
  replica.step({ kind: 'switch', version: 2 });
  assert.deepEqual(replica.marks(), [entryMs, 36]);
});

test('a loop that waits for the clock ends', () => {
  const count = scripted(() => {
    let readingCount = 1;
    while (Date.now() < entryMs + 2 && readingCount < 1e7) readingCount++;
    return readingCount;
  }).run();
  assert.equal(count, clockReadings.stillCount + clockReadings.countPerMs + 1);
});

test('what a command schedules, and the library within it, get the values of the host', async () => {
  const times: number[] = [];
  const note = (): void => {
    randomUUID();
    times.push(Date.now());
  };
  scripted(() => {
    queueMicrotask(note);
    guardedObserver(note)({ level: 'info', name: 'noted', fields: {} });
    times.push(systemClock.wallMs(), wallMs());
    return [drawNonce(), drawSeed(), randomId()];
  }).run();
  await Promise.resolve();
  assert.equal(times.filter((timeMs) => timeMs !== entryMs).length, 4);
});

test('fake timers and stubs do not reach a command, and outlast it', (t) => {
  const read = () => [Date.now(), timeOf(new Date()), Math.random(), Math.floor(1.5)];
  const expected = scripted(read).run();
  t.mock.timers.enable({ apis: ['Date'], now: 7 });
  t.mock.method(Math, 'random', () => 0.5);
  assert.deepEqual([scripted(read).run(), read()], [expected, [7, 7, 0.5, 1]]);
  t.mock.timers.reset();
  t.mock.method(Date, 'now', () => 8);
  assert.deepEqual([scripted(read).run(), Date.now()], [expected, 8]);
});

test('a refusal does not spoil a pool of random bytes like that of nanoid 5.1.6', () => {
  let pool: Buffer | undefined;
  let offset = NaN;
  const nanoid = (): string => {
    if (!pool || pool.length < 21) {
      pool = Buffer.alloc(21 * 128);
      crypto.getRandomValues(pool as never);
      offset = 0;
    }
    offset += 21;
    return pool.toString('hex', offset - 21, offset);
  };
  assert.throws(scripted(nanoid).run, refusal);
  assert.throws(scripted(nanoid).run, refusal);
  assert.match(nanoid(), /^(?!0+$).{42}$/);
});

test("in SQLite, Drizzle's defaults get the time of the context, or fail the command", async () => {
  const orders = sqliteTable('orders', {
    id: text().$defaultFn(() => randomUUID()),
    at: integer({ mode: 'timestamp_ms' }).$defaultFn(() => new Date()),
  });
  const schema = 'CREATE TABLE orders (id, at)';
  await using replica = sqliteReplica(defineMachine({ initial: sqlite({ schema }), ...anything }));
  await replica.transact();
  const insert = (values: { id?: string }) =>
    replica.write((db) => {
      db.run("INSERT INTO orders VALUES ('first', round(unixepoch('subsec') * 1000))");
      caught(() => drizzle(drizzleClient(db)).insert(orders).values(values).run());
    });
  await assert.rejects(insert({}), refusal);
  await insert({ id: 'given' });
  const counts = 'SELECT count(*) AS rows, count(DISTINCT at) AS times FROM orders';
  assert.deepEqual(await replica.read((db) => ({ ...(db.get(counts) as object) })), {
    rows: 2,
    times: 1,
  });
});

test('the replicas of a cluster agree, also in timers, and a query has the real clock', async () => {
  const service = defineMachine({
    initial,
    commands: {
      mark({ marks }, isFirst: boolean, { timeMs, setTimer }) {
        marks.push([Date.now() === timeMs, Math.random()]);
        if (isFirst) setTimer('again', { afterMs: 10 }, 'mark', false);
      },
    },
    queries: { marks: ({ marks }) => marks, id: () => randomUUID() },
  });
  await using cluster = await testCluster({ nodes: 3, machines: { service } });
  const handles = cluster.nodes.map((node) => node.service(service));
  await handles[0]?.mark(true);
  await cluster.advance(1_000);
  const [first, ...others] = await Promise.all(handles.map((handle) => handle.marks()));
  assert.deepEqual(others, [first, first]);
  assert.deepEqual(
    first?.map((mark) => (mark as unknown[])[0]),
    [true, true],
  );
  assert.equal((await handles[0]?.id())?.length, 36);
});

test('checkMachine accepts Date in a command, and reports Math.random and crypto', async () => {
  const check = (read: () => unknown) => {
    const commands = { mark: ({ marks }: State) => marks.push(read()) };
    const machine = defineMachine({ initial, commands });
    return checkMachine(machine, { commands: [{ name: 'mark', input: undefined }] });
  };
  await check(() => new Date());
  await assert.rejects(
    check(() => Math.random()),
    /calls Math\.random\(\) at .*sources\.test/,
  );
  await assert.rejects(
    check(() => randomBytes(1)),
    /has a bug .*context\.newId/,
  );
});

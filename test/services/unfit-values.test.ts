// After the step `check`, a command that would store NaN or what is not data fails alone.

// biome-ignore-all lint/suspicious/noAssignInExpressions: the scripts are rows of tables

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { checkMachine } from '../../src/testing/index.ts';
import {
  checkStep,
  type Script,
  scriptedReplica,
  transactStep,
} from '../support/scripted-replica.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';

type Fields = Record<PropertyKey, unknown>;

const nan = Number.NaN;
const initial = () => ({
  count: 0,
  record: { name: 'ada' } as Fields,
  list: [1, 2] as unknown[],
  map: new Map<unknown, unknown>([['a', { points: 1 }]]),
  set: new Set<unknown>(['a']),
  date: new Date(0),
});
type State = ReturnType<typeof initial>;
const recordIn = ({ map }: State, key = 'a'): Fields => map.get(key) as Fields;

class Money {
  cents = 1;
}

const values: Record<string, () => unknown> = {
  NaN: () => nan,
  'an invalid Date': () => new Date('never'),
  'a function': () => () => {},
  'a symbol': () => Symbol('s'),
  'an instance': () => new Money(),
  'a frozen instance': () => Object.freeze(new Money()),
  'an error': () => new Error('no'),
  'a Float64Array': () => new Float64Array(1),
  'a subclass of Array': () => new (class extends Array {})(),
  'a Map with a property': () => Object.assign(new Map(), { name: 1 }),
  'a getter': () => Object.defineProperty({}, 'sum', { get: () => 1, enumerable: true }),
  'a hidden property': () => Object.defineProperty({}, 'sum', { value: 1 }),
  'a symbol as a key': () => ({ [Symbol('s')]: 1 }),
};
const wrappers: ((value: unknown) => unknown)[] = [
  (value) => value,
  (value) => ({ inner: [{ value }] }),
  (value) => Object.freeze({ inner: Object.freeze([value]) }),
  (value) => new Map([[value, 1]]),
  (value) => new Set([value]),
  (value) => [...Array.from({ length: 2_000 }, () => ({})), value],
];
const writes: ((state: State, value: unknown) => unknown)[] = [
  ({ record }, value) => (record.field = value),
  ({ record }, value) => Object.assign(record, { name: value }),
  ({ record }, value) =>
    Object.defineProperty(record, 'field', {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    }),
  ({ list }, value) => (list[1] = value),
  ({ list }, value) => [list.push(value), list.reverse()],
  ({ list }, value) => list.unshift(value),
  ({ list }, value) => list.splice(1, 1, value),
  ({ list }, value) => list.fill(value),
  ({ map }, value) => map.set('a', value),
  ({ map }, value) => map.set(value, 1),
  ({ map }, value) => map.getOrInsert('b', value),
  ({ map }, value) => [map.delete('a'), map.set('b', value)],
  ({ set }, value) => set.add(value),
];

for (const [name, make] of Object.entries(values))
  test(`a command that stores ${name} is undone, wherever it puts it`, () => {
    const { run, state } = scriptedReplica({ initial });
    for (const wrap of wrappers)
      for (const write of writes) {
        const script: Script<State> = (given) => {
          given.count += 1;
          write(given, wrap(make()));
        };
        const expected = { code: 'COMMAND_FAILED', message: /run would store .* undone/ };
        assert.throws(() => run(script), expected, `${String(wrap)}; ${String(write)}`);
        assert.deepEqual(state(), initial());
      }
  });

test('the error has the path and the way on', () => {
  const { run } = scriptedReplica({ initial });
  const cases: [Script<State>, RegExp][] = [
    [(state) => (recordIn(state).bonus = nan), /NaN at \$\.map\.get\("a"\)\.bonus\. .*default/],
    [
      ({ list }) => list.push({ price: new Money() }),
      /Money at \$\.list\[2\]\.price, which is not data.*toString\(\)/,
    ],
    [({ date }) => date.setTime(nan), /an invalid Date at \$\.date\./],
    [({ record }) => (record[Symbol('s')] = 1), /at \$\.record\["Symbol\(s\)"\]/],
  ];
  for (const [script, message] of cases) assert.throws(() => run(script), { message });
});

test('the path names no other key', () => {
  const shared = { points: 0 };
  const both = () => new Map(['bob', 'ada'].map((key) => [key, shared]));
  const { run } = scriptedReplica({ initial: both, keyed: true });
  const script = (map: Map<string, object>) => Object.assign(map.get('ada') ?? {}, { points: nan });
  assert.throws(() => run(script), { message: /at \$\.get\("ada"\)\.points/ });
});

test('data of every kind is stored, and so is a value that the command corrects', () => {
  const { run } = scriptedReplica({ initial });
  const cycle: Fields = { bytes: Buffer.alloc(1), bare: Object.create(null), holes: new Array(3) };
  cycle.self = cycle;
  for (const write of writes) {
    for (const value of [Infinity, -0, 1n, undefined, null, new Date(1), cycle])
      run((state) => void write(state, value));
    run((state) => void write(state, { views: [state.record, state.set] }));
  }
  for (const make of Object.values(values))
    run(({ record, list, map, set }) => {
      const value = make();
      record.field = value;
      record.field = 0;
      list.push(value);
      list.pop();
      map.set('c', value).set(value, 1).delete(value);
      map.delete('c');
      set.add(value).delete(value);
    });
});

test('entries before the step store NaN as they did, and so does a state with a codec', () => {
  const replicas = [
    scriptedReplica({ initial }, transactStep),
    scriptedReplica({ initial, stateCodec: dataCodec }),
  ];
  for (const { run, state } of replicas) {
    run((given) => (given.count = nan));
    assert.equal(state().count, nan);
  }
});

function damaged() {
  const replica = scriptedReplica({ initial }, transactStep);
  replica.run(({ map, list }) => {
    map.set('a', { points: nan, at: new Date(nan) }).set('f', Object.freeze({ points: nan }));
    list.push(nan, { points: nan });
  });
  replica.step(checkStep);
  return replica;
}

test('an invalid value of earlier entries blocks no other change of its record', () => {
  const scripts: Script<State>[] = [
    (state) => (recordIn(state).name = 'bob'),
    (state) => state.map.set('a', { ...recordIn(state), name: 'bob' }),
    (state) => state.map.set('a', structuredClone(recordIn(state))),
    (state) => Object.assign(recordIn(state), { ...recordIn(state), name: 'bob' }),
    (state) => state.map.set('f', Object.freeze({ ...recordIn(state, 'f'), name: 'bob' })),
    (state) => [state.map.set('g', recordIn(state, 'f')), state.map.delete('f')],
    (state) => (state.list = [...state.list, 3]),
    (state) => state.list.splice(3, 1, { ...(state.list[3] as object), name: 'bob' }),
    (state) => (state.record.moved = { ...(state.list.pop() as object) }),
  ];
  for (const script of scripts) damaged().run(script);
});

test('such a value excuses no other field, and a new one does not excuse itself', () => {
  const scripts: Script<State>[] = [
    (state) => state.map.set('a', { ...recordIn(state), bonus: nan }),
    ({ record }) => [(record.sum = nan), (record.sum = nan)],
    ({ map }) => map.set('b', { sum: nan }).set('b', { sum: nan }),
    (state) => [(state.record.sum = nan), (state.record = { ...state.record })],
    (state) => [state.date.setTime(nan), (state.date = new Date(state.date))],
    ({ list }) => [list.unshift(nan), (list[0] = nan)],
  ];
  for (const script of scripts)
    assert.throws(() => damaged().run(script), { message: /would store/ }, String(script));
});

test("with onError: 'stop', the replica stops with the command undone", () => {
  const { run, state } = scriptedReplica({ initial, onError: 'stop' });
  assert.throws(() => run((given) => (given.count = nan)), TypeError);
  assert.equal(state().count, 0);
});

test('checkMachine reports NaN', async () => {
  const service = defineMachine({
    initial,
    commands: { reward: (state) => void (state.count += Number(state.record.points)) },
  });
  const commands = [{ name: 'reward' as const, input: undefined }];
  await assert.rejects(checkMachine(service, { commands }), /would store NaN at \$\.count/);
});

test('in SQLite, a statement that writes takes no NaN after the step', async () => {
  const service = defineMachine({ initial: sqlite({ schema: 'CREATE TABLE t (n)' }), ...anything });
  await using replica = sqliteReplica(service);
  await replica.transact();
  await replica.write((db) => db.run('INSERT INTO t VALUES (?)', nan));
  await replica.check();
  await assert.rejects(
    replica.write((db) => [1, nan].map((n) => db.run('INSERT INTO t VALUES (?)', n))),
    { code: 'COMMAND_FAILED', message: /parameter 1 .* is NaN.*undone/ },
  );
  await assert.rejects(
    replica.write((db) => db.run('UPDATE t SET n = :sum', { sum: nan })),
    { message: /parameter sum .* is NaN/ },
  );
  assert.deepEqual(await replica.write((db) => db.all('SELECT n FROM t WHERE n = ?', nan)), []);
  assert.equal(await replica.read((db) => db.all('SELECT n FROM t').length), 1);
});

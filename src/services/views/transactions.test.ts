// The rules of views, on one replica without a node. `generated.test.ts` compares views with plain
// objects; this file has what differs from them: the errors, the limits, and the step.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { must } from '../../base/assert.ts';
import { encode } from '../../base/codec.ts';
import { UntypedKommanderError } from '../../base/errors.ts';
import { type LeaderStep, serviceStepCodec, serviceStepType } from '../../ports/service-steps.ts';
import type { ProposalInput } from '../../ports/state-machine.ts';
import { timestampAt } from '../../time/timestamp.ts';
import { type CommandContext, command, query } from '../commands/operations.ts';
import { resultOf } from '../commands/outcome.ts';
import { tryWithTimeout } from '../commands/time-limit.ts';
import { defineMachine, instanceOf } from '../machine.ts';
import type { ServiceStore } from '../service/store.ts';
import { roomLimits } from './room.ts';
import { savedLimits } from './saved-values.ts';
import { undoLimits } from './undo-log.ts';

type Script<State> = (state: State, context: CommandContext) => unknown;

/** A replica whose command `run` and queries do what the test says, with the key `ada`. */
function replicaOf<State extends object>(
  initial: () => State,
  options: object = {},
  first: LeaderStep = { kind: 'transact', version: 1, secret: '0'.repeat(64) },
) {
  let script: Script<State>;
  const key = (): string => 'ada';
  const combine = (parts: unknown[]) => parts;
  const call = (state: State, _input: undefined, context: unknown) =>
    script(state, context as CommandContext);
  const definition = {
    initial,
    commands: { run: command({ key }, call) },
    queries: {
      ask: query({ combine }, call),
      askAda: query({ key }, call),
      scan: query({ combine, unguarded: true }, call),
    },
    ...options,
  };
  const service = defineMachine(definition as never);
  const machine = service();
  const instance = must(instanceOf(machine), 'it is typed');
  let index = 0;
  const apply = (input: ProposalInput): unknown => {
    const timestamp = timestampAt(Date.UTC(2030, 0, 1));
    const entry = { partitionId: 1, index: ++index, term: 1, timestamp, restored: false, ...input };
    return resultOf((machine.apply([entry]) as unknown[])[0]);
  };
  const step = (given: LeaderStep) =>
    apply({ type: serviceStepType, data: encode(serviceStepCodec, given) });
  step(first);
  return {
    machine,
    instance,
    step,
    store: instance.inspect?.() as ServiceStore,
    get state() {
      return instance.state as State;
    },
    run: (given: Script<State>) => {
      script = given;
      return apply(service.encode({ name: 'run', input: undefined } as never));
    },
    ask: (given: Script<State>, name = 'ask') => {
      script = given;
      const request = { name, key: 'ada', firstVersion: 1, lastVersion: 2, inputs: [undefined] };
      const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: undefined };
      return (
        must(instance.direct, 'it is a service').answer(request, 0, limits) as readonly unknown[]
      )[1];
    },
  };
}

const everything = () => ({
  list: [3, 1, 2],
  record: { count: 1 } as { count?: number },
  map: new Map([['a', 1]]),
  set: new Set([1]),
  date: new Date(1_234),
  bytes: Buffer.from([1, 2]),
});
type Everything = ReturnType<typeof everything>;

const writes: readonly (readonly [RegExp, Script<Everything>])[] = [
  [/calls sort\(\); use toSorted\(\)/, ({ list }) => list.sort((one, other) => one - other)],
  [/calls reverse\(\); use toReversed\(\)/, ({ list }) => list.reverse()],
  [/calls splice\(\); use slice\(\)/, ({ list }) => list.splice(1)],
  [/calls push\(\)/, ({ list }) => list.push(1)],
  [/calls unshift\(\)/, ({ list }) => list.unshift(1)],
  [/calls pop\(\); use at\(-1\)/, ({ list }) => list.pop()],
  [/calls shift\(\); use at\(0\)/, ({ list }) => list.shift()],
  [/calls fill\(\)/, ({ list }) => list.fill(0)],
  [/calls copyWithin\(\)/, ({ list }) => list.copyWithin(0, 1)],
  [/sets the property "length"/, ({ list }) => Reflect.set(list, 'length', 0)],
  [/sets the property "9"/, ({ list }) => Reflect.set(list, 9, 0)],
  [/sets the property "count"; use a copy/, ({ record }) => Object.assign(record, { count: 2 })],
  [/deletes the property "count"/, ({ record }) => delete record.count],
  [/calls set\(\) of a Map/, ({ map }) => map.set('a', 2)],
  [/calls delete\(\) of a Map/, ({ map }) => map.delete('a')],
  [/calls clear\(\) of a Map/, ({ map }) => map.clear()],
  [/calls add\(\) of a Set/, ({ set }) => set.add(2)],
  [/calls delete\(\) of a Set/, ({ set }) => set.delete(1)],
  [/changes a Date; use a copy/, ({ date }) => date.setTime(0)],
  [/changes a byte array/, ({ bytes }) => bytes.fill(0)],
];

const caught =
  <State>(script: Script<State>): Script<State> =>
  (state, context) => {
    try {
      script(state, context);
    } catch {}
  };

test('a query that writes fails, also if it catches the error, and is told what works', () => {
  const replica = replicaOf(everything);
  for (const [message, write] of writes) {
    assert.throws(() => replica.ask(write), { code: 'REQUEST_REFUSED', message });
    assert.throws(() => replica.ask(caught(write)), { message: /ask may only read the state/ });
    assert.throws(() => replica.instance.read(write as never), { name: 'TypeError', message });
    assert.deepEqual(replica.state, everything());
  }
  assert.throws(() => replica.ask(({ record }) => Object.freeze(record)), /freezes or redefines/);
});

test('an unguarded query gets the state itself', () => {
  const replica = replicaOf(everything);
  const isItself = (state: object) => state === replica.state;
  assert.deepEqual([replica.ask(isItself, 'scan'), replica.ask(isItself)], [true, false]);
  assert.throws(() => command({ unguarded: true } as never, () => {}), { code: 'INVALID_OPTION' });
});

test('a command that refuses has changed nothing, and has no event, message or timer', () => {
  const replica = replicaOf(everything, { name: 'all' });
  for (const [, write] of writes) {
    const refusing: Script<Everything> = (state, { emit, setTimer, refuse }) => {
      write(state, undefined as never);
      emit('changed', state.record);
      setTimer('later', { afterMs: 1 }, 'run' as never);
      refuse('NO');
    };
    assert.throws(() => replica.run(refusing), { code: 'COMMAND_REFUSED' });
    assert.deepEqual(replica.state, everything());
  }
  const { journal, timers } = replica.store;
  assert.deepEqual([...new Set([...journal.recordsAfter(0)].map(({ kind }) => kind))], ['refusal']);
  assert.equal(timers.count(), 0);
});

test('an entry from before the step keeps the changes of a refused command', () => {
  const replica = replicaOf(everything, {}, { kind: 'journal', version: 1 });
  const pushing: Script<Everything> = ({ list }, { refuse }) => refuse(`${list.push(0)}`);
  assert.throws(() => replica.run(pushing));
  assert.equal(replica.store.changeSum, 0);
  replica.step({ kind: 'transact', version: 1, secret: '0'.repeat(64) });
  assert.throws(() => replica.run(pushing));
  assert.deepEqual(replica.state.list, [3, 1, 2, 0]);
});

test('a queue in a Map or Set keeps its order, and a refusal shows what the command saw', () => {
  const replica = replicaOf(() => ({ jobs: new Map(Object.entries({ a: 1, b: 2, c: 3 })) }));
  const taking: Script<typeof replica.state> = (state, { refuse }) => {
    state.jobs.delete('a');
    state.jobs.set('a', 4);
    state.jobs.delete('b');
    refuse('NO', state);
  };
  const seen = { jobs: new Map(Object.entries({ c: 3, a: 4 })) };
  assert.throws(() => replica.run(taking), { cause: seen });
  assert.deepEqual([...replica.state.jobs].join(' '), 'a,1 b,2 c,3');
});

test('taking the first entry of a Map again and again does not pass all deleted ones', (t) => {
  const size = 2_000;
  const replica = replicaOf(() => new Set(Array.from({ length: size }, (_, at) => at)));
  const has = t.mock.method(Set.prototype, 'has');
  const draining: Script<Set<number>> = (set, { refuse }) => {
    while (set.size > 0) set.delete(set.values().next().value as number);
    refuse('NO');
  };
  assert.throws(() => replica.run(draining));
  assert.ok(has.mock.callCount() < 10 * size, `${has.mock.callCount()} lookups`);
  assert.ok([...replica.state].every((item, at) => item === at));
});

const accounts = () => ({
  balances: new Map<unknown, { cents: number; seen: Set<string> }>(
    ['ada', 'bob'].map((name) => [name, { cents: 100, seen: new Set<string>() }]),
  ),
});
type Accounts = ReturnType<typeof accounts>;

test('a keyed command fails at another key, also if it catches the error', () => {
  const replica = replicaOf(accounts, { keyed: true });
  const uses: readonly (readonly [RegExp, Script<Accounts>])[] = [
    [/the entry "bob"/, ({ balances }) => balances.get('bob')],
    [/the entry "eve"/, ({ balances }) => balances.has('eve')],
    [/the entry "eve"/, ({ balances }) => balances.set('eve', undefined as never)],
    [/the entry "bob"/, ({ balances }) => balances.delete('bob')],
    [/the entry 7/, ({ balances }) => balances.get(7)],
    [/the entry of an object/, ({ balances }) => balances.get(['ada'])],
    [/reads the size/, ({ balances }) => balances.size],
    [/loops over/, ({ balances }) => [...balances.keys()]],
    [/loops over/, ({ balances }) => balances.forEach(() => {})],
    [/clears/, ({ balances }) => balances.clear()],
    [/copies/, (state) => structuredClone(state)],
    [/copies/, ({ balances }, { emit }) => emit('all', { balances })],
    [/replaces "balances"/, (state) => Object.assign(state, { balances: new Map() })],
    [/replaces "balances"/, (state) => Reflect.deleteProperty(state, 'balances')],
    [/the entry "bob"/, (state) => Object.assign(state, { more: new Map([['bob', 1]]) })],
  ];
  for (const [what, use] of uses) {
    const paying: Script<Accounts> = (state, context) => {
      Object.assign(state.balances.get('ada') ?? {}, { cents: 0 });
      caught(use)(state, context);
    };
    const message = RegExp(`run has the key "ada", .*${what.source}.*context.send.*was undone`);
    assert.throws(() => replica.run(paying), { code: 'COMMAND_FAILED', message });
    assert.deepEqual(replica.state, accounts());
  }
  assert.throws(() => replica.run((state) => Object.assign(state, { count: 1 })), /is no Map/);
  // A refusal that follows from what it could not read is no answer.
  const refusing: Script<Accounts> = (state, context) => {
    caught<Accounts>(({ balances }) => balances.get('bob'))(state, context);
    context.refuse('UNKNOWN');
  };
  assert.throws(() => replica.run(refusing), { code: 'COMMAND_FAILED' });
});

test('a version from before the step may loop over all keys, but not change them', () => {
  const initial = () => ({
    balances: accounts().balances.set('eve', { at: new Date(0) } as never),
  });
  const commands = { run: command({ key: () => 'ada' }, () => {}) };
  const next = { version: 2, previous: defineMachine({ initial, keyed: true, commands }) };
  const replicaAt = (options: object) => {
    const replica = replicaOf(
      initial,
      { keyed: true, ...options },
      { kind: 'journal', version: 1 },
    );
    replica.step({ kind: 'transact', version: 1, secret: '0'.repeat(64) });
    return replica;
  };
  const replica = replicaAt({});
  const at = ({ balances }: Accounts, index: number) =>
    must([...balances.values()][index], 'it is');
  const uses: readonly Script<Accounts>[] = [
    (state) => at(state, 1).seen.add('ada'),
    (state) => ++at(state, 1).cents,
    (state) => (Reflect.get(at(state, 2), 'at') as Date).setTime(1),
    ({ balances }) => balances.get('bob'),
    ({ balances }) => balances.clear(),
  ];
  for (const use of uses) assert.throws(() => replica.run(use), /run has the key "ada"/);
  assert.deepEqual(replica.state, initial());
  const own: Script<Accounts> = (state) => ++at(state, 0).cents + state.balances.size;
  assert.equal(replica.run(own), 104);

  const later = replicaAt(next);
  later.step({ kind: 'switch', version: 2 });
  later.step({ kind: 'transact', version: 2, secret: '0'.repeat(64) });
  assert.throws(() => later.run(own), /loops over a Map/);
});

test('a keyed command may use all that lies under its key, and add a Map for it', () => {
  const replica = replicaOf(accounts, { keyed: true });
  const size = replica.run((state) => {
    Object.assign(state, { balances: state.balances, more: new Map([['ada', 1]]) });
    return state.balances.get('ada')?.seen.add('bob').size;
  });
  assert.equal(size, 1);
  const numbered = {
    commands: { run: command({ key: () => '7' }, (map: Map<number, 1>) => void map.set(7, 1)) },
  };
  const byNumber = replicaOf(() => new Map(), { keyed: true, ...numbered });
  byNumber.run(() => {});
  assert.deepEqual(byNumber.state, new Map([[7, 1]]));
});

test('a query with a key fails at another key, and one without reads all', () => {
  const replica = replicaOf(accounts, { keyed: true });
  const bob: Script<Accounts> = ({ balances }) => balances.get('bob')?.cents;
  assert.throws(() => replica.ask(bob, 'askAda'), /askAda has the key "ada", .*"bob".*combine/);
  assert.equal(replica.ask(bob), 100);
  assert.equal(
    replica.ask(({ balances }) => balances.size, 'askAda'),
    2,
  );
});

test('what could not be undone or stored is refused', () => {
  const initial = () => ({ ...everything(), closed: Object.preventExtensions<number[]>([1]) });
  const replica = replicaOf(initial);
  const deeds: readonly (readonly [RegExp, Script<ReturnType<typeof initial>>])[] = [
    [/freezes, seals or redefines/, ({ record }) => Object.freeze(record)],
    [/freezes, seals or redefines/, ({ record }) => Object.defineProperty(record, 'a', {})],
    [/freezes, seals or redefines/, ({ record }) => Reflect.setPrototypeOf(record, null)],
    [/not extensible/, ({ closed }) => closed.shift()],
    [/not extensible/, ({ closed }) => closed.pop()],
    [/not extensible/, ({ closed }) => Reflect.deleteProperty(closed, 0)],
    [/the property "b"; use set\(\)/, ({ map }) => Object.assign(map, { b: 1 })],
  ];
  for (const [message, deed] of deeds) assert.throws(() => replica.run(caught(deed)), message);
  assert.deepEqual(replica.state, initial());
});

test('data as a prototype neither breaks an undo nor gives an object two views', () => {
  const initial = () => ({ record: { size: 2 } as object, other: {} });
  const replica = replicaOf(initial);
  const isSame = replica.run(({ record, other }) => {
    Reflect.set(record, '__proto__', Object.freeze({ size: 1, other }));
    return Reflect.get(record, 'other') === other;
  });
  const deleting: Script<typeof replica.state> = ({ record }, { refuse }) =>
    refuse(`${Reflect.deleteProperty(record, 'size')}`);
  assert.throws(() => replica.run(deleting), { code: 'COMMAND_REFUSED' });
  assert.deepEqual([isSame, Object.entries(replica.state.record)], [true, [['size', 2]]]);
});

test('a view that is kept after its call can be read, but not written', () => {
  const replica = replicaOf(everything);
  let kept = everything();
  replica.run((state) => {
    kept = state;
  });
  assert.equal(kept.map.get('a'), 1);
  assert.throws(() => kept.list.push(1), /only a command may change the state/);
  assert.deepEqual(replica.state, everything());
});

test('a function that would miss the entries of a view fails', () => {
  const replica = replicaOf(() => [new Map([['a', 1]]), new Map()] as const);
  assert.throws(() => replica.run((maps) => isDeepStrictEqual(...maps)), /structuredClone/);
  assert.equal(
    replica.run((maps) => isDeepStrictEqual(...structuredClone(maps))),
    false,
  );
  // lodash tries that write in most of its functions.
  const answer = replica.ask(([map]) => [
    Reflect.set(map, Symbol.toStringTag, undefined),
    [...map],
    Object.prototype.toString.call(map),
    JSON.stringify(map),
  ]);
  assert.deepEqual(answer, [false, [['a', 1]], '[object Map]', '{}']);
});

test('a query inside another call leaves that call its views, its rights and structuredClone', () => {
  const native = structuredClone;
  const records = () => Array.from({ length: 40 }, (_, id) => ({ id }));
  const replica = replicaOf(records);
  const isSame = replica.run((list) => {
    const [first] = list;
    replica.instance.read((inner) => (inner as unknown[]).map((each) => each));
    list.push(structuredClone(first as { id: number }));
    return list[0] === first;
  });
  assert.deepEqual([isSame, replica.state.length, structuredClone], [true, 41, native]);
});

test('a query that is broken off leaves nothing behind', () => {
  const native = structuredClone;
  const replica = replicaOf(everything);
  const hang = (state: unknown): void => {
    (state as Everything).date.setTime(0);
    for (;;);
  };
  // On a slow host, the time may end before the query begins. The outcome must be the same.
  replica.store.runQuery({ timeMs: 0 }, () =>
    tryWithTimeout(50, () => replica.instance.read(hang)),
  );
  assert.deepEqual([replica.state, structuredClone], [everything(), native]);
});

test('an object whose view is kept may be frozen by a migration', () => {
  const initial = () => Array.from({ length: 40 }, () => ({ tags: [] as string[] }));
  type Records = ReturnType<typeof initial>;
  const previous = defineMachine({ initial, commands: { run: () => {} }, queries: {} });
  const migrate = (list: Records) => list.forEach(Object.freeze);
  const replica = replicaOf(initial, { version: 2, previous, migrate });
  replica.instance.read((list) => (list as Records).map(({ tags }) => tags));
  replica.step({ kind: 'switch', version: 2 });
  assert.equal(
    replica.run((list) => list[30]?.tags.push('a')),
    1,
  );
});

test('an object that the program has kept gets no view when it is stored again', () => {
  const replica = replicaOf(() => ({ list: [] as object[] }));
  const constant = {};
  replica.run(({ list }) => list.push(...Array.from({ length: 20 }, () => ({})), constant));
  replica.ask(({ list }) => [...list]);
  assert.equal(
    replica.run(({ list }) => list.at(list.push(constant) - 1) === constant),
    true,
  );
});

test('a command fails at the limit of its notes', (t) => {
  t.mock.property(undoLimits, 'notesMax', 100);
  const replica = replicaOf(() => Array.from({ length: 101 }, () => ({ count: 0 })));
  const counting = (length: number) => (list: typeof replica.state) => {
    for (const record of list.slice(0, length)) record.count += 1;
  };
  assert.throws(() => replica.run(caught(counting(101))), /more than 100 changes.*divide its work/);
  replica.run(counting(100));
  assert.equal(replica.state.map(({ count }) => count).join(''), `${'1'.repeat(100)}0`);
});

test('a long loop over one total, array or Map makes few notes, and is undone', (t) => {
  t.mock.property(undoLimits, 'notesMax', 3_000);
  const numbers = () => Array.from({ length: 5_000 }, (_, at) => at);
  const initial = () => ({
    total: 0,
    list: numbers(),
    short: [0],
    map: new Map(numbers().entries()),
  });
  type State = ReturnType<typeof initial>;
  const replica = replicaOf(initial);
  const rounds: readonly ((state: State, at: number) => unknown)[] = [
    (state) => ++state.total,
    ({ short }) => short.push(1) && short.shift(),
    ({ list }) => list.pop(),
    ({ list }, at) => list.splice(at, 1, -1, -2),
    ({ list }, at) => Reflect.set(list, 2 * at, -1),
    ({ list }, at) => (at % 1_000 === 0 ? list.reverse() : list.unshift(at)),
    ({ map }, at) => map.set(2 * at, -1),
    ({ map }, at) => (at % 7 === 6 ? map.delete(at - 3) : map.set(at, -1)),
  ];
  for (const round of rounds) {
    const looping = (state: State): void => {
      for (let at = 0; at < 5_000; at++) round(state, at);
    };
    const expected = initial();
    looping(expected);
    const refusing: Script<State> = (state, { refuse }) => {
      looping(state);
      refuse(isDeepStrictEqual(structuredClone(state), expected) ? 'RIGHT' : 'WRONG');
    };
    assert.throws(() => replica.run(refusing), /refused: RIGHT/);
    assert.deepEqual([replica.state, [...replica.state.map.keys()]], [initial(), numbers()]);
  }
});

/** A replica of many records, whose heap has `freeBytes` whatever is allocated. */
function crampedReplica(count: number, make: (id: number) => { id: number }) {
  const replica = replicaOf(() => [] as { id: number }[]);
  for (let id = 0; id < count; id++) replica.state.push(make(id));
  replica.store.methods.memoryUse?.();
  const heap = { freeBytes: 0 };
  replica.instance.checkHeap = (bytes) => {
    if (bytes >= heap.freeBytes) throw new UntypedKommanderError('', { code: 'MEMORY_FULL' });
  };
  return { ...replica, heap };
}

test('a scan keeps no views that do not fit, and a query fails before the heap does', () => {
  const count = 4 * roomLimits.checkedEvery;
  const { ask, heap } = crampedReplica(count, (id) => ({ id }));
  const seen: unknown[] = [];
  const scan = (list: { id: number }[]) => {
    const all = [...list];
    seen.push(all.at(-1));
    return all.every((record, at) => record === list[at]);
  };
  assert.throws(() => ask(caught(scan)), { code: 'MEMORY_FULL', message: /ask reads.*unguarded/ });
  assert.equal(
    ask((list) => list.slice(-100).length),
    100,
  );
  heap.freeBytes = 60 * count;
  assert.deepEqual([ask(scan), ask(scan), seen[0] === seen[1]], [true, true, false]);
  heap.freeBytes = 1_000 * count;
  assert.deepEqual([ask(scan), ask(scan), seen[2] === seen[3]], [true, true, true]);
});

test('the views of frozen objects, which always last, do not add up in a full heap', () => {
  const frozen = (id: number) => Object.freeze({ id, date: Object.freeze(new Date(0)) });
  const { ask } = crampedReplica(4 * roomLimits.checkedEvery, frozen);
  const reached = Array.from({ length: 2 }, () => {
    let lastId = 0;
    assert.throws(() => ask((list) => list.find(({ id }) => !(++lastId > id))), /ask reads/);
    return lastId;
  });
  assert.equal(reached[1], reached[0]);
});

test('a command that the heap has no room to undo stops its replica', () => {
  const { run, state } = crampedReplica(roomLimits.commandCountMin, (id) => ({ id }));
  const clearing = (count: number) => (list: { id: number }[]) => {
    for (let at = 1; at < count; at++) Object.assign(list[at] ?? {}, { id: 0 });
  };
  assert.throws(() => run(caught(clearing(state.length))), {
    code: 'APPLY_FAILED',
    message: /heap/,
  });
  assert.equal(state[1]?.id, 1);
  run(clearing(2 * roomLimits.checkedEvery));
  assert.equal(state[1]?.id, 0);
});

test('byte arrays are undone up to the limits of an array and of a call', () => {
  const { arrayBytesMax, callBytesMax } = savedLimits;
  const count = callBytesMax / arrayBytesMax;
  const replica = replicaOf(() => [] as Uint8Array[]);
  const lengths = [arrayBytesMax + 1, ...Array.from({ length: count + 1 }, () => arrayBytesMax)];
  replica.state.push(...lengths.map((length) => new Uint8Array(length)));
  const writing: Script<Uint8Array[]> = (list, { refuse }) => {
    for (const bytes of [...list, ...list]) bytes[0] = 1;
    refuse('NO');
  };
  assert.throws(() => replica.run(writing));
  assert.deepEqual(replica.state.map(([first]) => first).join(''), `1${'0'.repeat(count)}1`);
});

test('replicas whose commands write different values have different hashes', () => {
  const scripts: Script<Everything>[] = [
    ...writes.map(([, write]) => write),
    () => {},
    ...[0, 1, '1', true, 2n, { a: 1 }, { a: [2] }, { b: 1 }, new Date(1), new Date(2)]
      .concat([Buffer.from([1]), Buffer.from([2]), new Set([3]), new Set([4])] as never)
      .map((value) => (state: Everything) => state.map.set('new', value as never)),
  ];
  const hashOf = (script: Script<Everything>): unknown => {
    const replica = replicaOf(everything);
    replica.run((state, context) => void script(state, context));
    return replica.instance.hasher?.hashes[1];
  };
  const hashes = scripts.map(hashOf);
  assert.deepEqual(scripts.map(hashOf), hashes);
  assert.deepEqual(
    hashes.flatMap((hash, at) =>
      hashes.indexOf(hash) < at ? `${hashes.indexOf(hash)} and ${at}` : [],
    ),
    [],
  );
});

test('a frozen constant in the state gives the hash that its copy gives', () => {
  const frozen = () =>
    Object.freeze({ name: 'free', days: Object.freeze([1]), since: new Date(0) });
  const constant = frozen();
  const hashWith = (stored: object, next: object): unknown => {
    const replica = replicaOf(() => ({ plans: [] as object[] }));
    replica.run(({ plans }) => plans.push(stored));
    replica.run(({ plans }) => plans.push(next) && plans.push(plans[0] ?? {}, { old: plans[0] }));
    return replica.instance.hasher?.hashes[1];
  };
  assert.equal(hashWith(constant, constant), hashWith(frozen(), constant));
  const other = Object.freeze({ ...constant, name: 'paid' });
  assert.notEqual(hashWith(constant, other), hashWith(constant, constant));
});

test('the memory guard expects the views of a scan until they are kept', () => {
  const size = 20_000;
  const records = () => Array.from({ length: size }, (_, id) => ({ id }));
  const replica = replicaOf(records);
  const spare = () => Number(replica.store.methods.memoryUse?.()?.spareHeapBytes);
  const before = spare();
  replica.ask((list) => list.filter(({ id }) => id < 0));
  const afterScan = spare();
  assert.equal(Math.round((before - afterScan) / size), 72);
  replica.run((list) => void list.splice(0, size, ...records()));
  assert.equal(Math.round((spare() - afterScan) / size), 72);
});

// Which frozen objects of a state need a view, and what the memory guard reserves for that.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { types } from 'node:util';
import { encode } from '../../base/codec.ts';
import { serviceStepCodec, serviceStepType } from '../../ports/service-steps.ts';
import type { ProposalInput } from '../../ports/state-machine.ts';
import { timestampAt } from '../../time/timestamp.ts';
import { resultOf } from '../commands/outcome.ts';
import { defineMachine } from '../machine.ts';
import { Guard } from '../memory/guard.ts';
import { callType, encodeCall } from '../service/formats.ts';
import { heapNeedsOf } from '../state/heap-needs.ts';

const { freeze } = Object;

function hasView(value: object): boolean {
  return new Guard().read('ask', [value], undefined, (list) =>
    types.isProxy((list as unknown[])[0]),
  );
}

function chainOf(length: number): object {
  let chain: object = freeze({});
  for (let count = 1; count < length; count++) chain = freeze({ next: chain });
  return chain;
}

const numbers = (length: number) => freeze(Array.from({ length }, (_, at) => at));
const fields = (length: number) => Object.fromEntries(numbers(length).map((at) => [`k${at}`, at]));

test('a record that is frozen all the way down gets no view', () => {
  const constants = [
    freeze({ id: 1, place: freeze({ x: 1 }), tags: freeze(['a']), none: freeze([]) }),
    freeze(Object.assign(Object.create(null) as object, { empty: freeze({}) })),
    freeze({ items: numbers(248) }),
    chainOf(6),
  ];
  for (const constant of [...constants, ...constants]) assert.equal(hasView(constant), false);
});

test('a frozen record gets a view if a part of it can change, or if it is large', () => {
  const cycle: { self?: object } = {};
  cycle.self = cycle;
  const parts = [
    {},
    Object.seal({ count: 1 }),
    Object.seal([]),
    freeze(new Map()),
    freeze(new Date(0)),
    new Uint8Array(1),
    freeze(Object.create({ count: 1 }) as object),
    freeze(cycle),
    numbers(241),
    chainOf(5),
    chainOf(100_000),
  ];
  for (const [at, part] of parts.entries())
    assert.ok(hasView(freeze({ inner: freeze([part]) })), `part ${at}`);
});

test('a getter that throws or never ends does not fail the read of another property', () => {
  const endless = (): object =>
    freeze({
      get next() {
        return endless();
      },
    });
  const throwing = freeze({
    get next(): never {
      throw new Error('not now');
    },
  });
  for (const part of [endless(), throwing])
    assert.ok(hasView(freeze({ outer: freeze({ inner: freeze([part]) }) })));
});

test('a long chain, and a wide object that many records share, are read in linear time', (t) => {
  const length = 1_000;
  const wide = freeze(fields(500));
  const chain = chainOf(length);
  const records = numbers(length).map(() => freeze({ wide }));
  const values = t.mock.method(Object, 'values');
  new Guard().read('ask', { chain, records }, undefined, (state) => {
    type Link = { next?: Link };
    const given = state as { chain: Link; records: object[] };
    for (let link: Link | undefined = given.chain; link !== undefined;) link = link.next;
    given.records.forEach(() => {});
  });
  const { calls } = values.mock;
  assert.ok(calls.length < 16 * length, `${calls.length} objects`);
  assert.ok(calls.filter((call) => call.arguments[0] === wide).length <= 2);
});

const count = 4_000;
const parts = (id: number) => ({ place: freeze({ id }), tags: freeze([id]) });
const shapes: readonly (readonly [bytes: number, make: (id: number) => object])[] = [
  [0, (id) => freeze(parts(id))],
  [72, (id) => freeze({ ...parts(id), ...fields(40) })],
  [72, parts],
  [288 + 72, (id) => freeze({ ...parts(id), open: { id } })],
  [288 + 8 * 20 + 72, (id) => freeze({ ...parts(id), ...fields(21), open: { id } })],
  [288 + 72, (id) => freeze({ ...parts(id), date: new Date(id) })],
];

test('the reserve has the views of the records that commands store, until a scan keeps them', () => {
  for (const [bytes, make] of shapes) {
    const guard = new Guard();
    const state = { old: numbers(count).map((id) => ({ id })), added: [] as object[] };
    const spare = (hasCommands: boolean) =>
      heapNeedsOf(state, undefined, 0, guard.keptViews(hasCommands)).spareHeapBytes;
    const reserved = () => Math.round((spare(true) - spare(false)) / count);
    const scan = (name: keyof typeof state) =>
      guard.read('scan', state, undefined, (view) =>
        (view as typeof state)[name].forEach((record) => void Object.values(record)),
      );
    assert.equal(reserved(), 72);
    scan('old');
    const command = guard.beginCommand('add', state, undefined, false);
    (command.state as typeof state).added.push(...numbers(count).map(make));
    command.commit(undefined);
    assert.equal(reserved(), bytes);
    scan('added');
    assert.equal(reserved(), 0);
  }
});

test('what a command sees after a migration that freezes does not depend on earlier queries', () => {
  for (const wasRead of [false, true]) {
    const guard = new Guard();
    const place = { x: 1 };
    const record = freeze({ place });
    const state = { place, record, records: [record] };
    if (wasRead) guard.read('ask', state, undefined, (view) => (view as typeof state).record.place);
    guard.noteUnguardedChange();
    for (const part of [place, state.records]) freeze(part);
    const command = guard.beginCommand('compare', state, undefined, false);
    const view = command.state as typeof state;
    const seen = [view.records.includes(view.record), view.record.place === view.place];
    assert.deepEqual(command.commit(seen), [true, true], `was read: ${wasRead}`);
  }
});

test('a read that outlasts a migration still cannot write below a frozen record', () => {
  const guard = new Guard();
  const state = { record: freeze({ inner: freeze({ open: { count: 0 } }) }) };
  let record = state.record;
  guard.read('ask', state, undefined, (view) => {
    record = (view as typeof state).record;
  });
  guard.noteUnguardedChange();
  guard.beginCommand('idle', state, undefined, false).commit(undefined);
  assert.throws(() => (record.inner.open.count += 1), TypeError);
});

test('beside apply, commands keep their views until an entry of apply has run', () => {
  const initial = () => {
    const place = { x: 1 };
    return { place, record: freeze({ place }) };
  };
  type State = ReturnType<typeof initial>;
  const views = new Set<object>();
  const apply = ({ place }: State, _command: number): void => void freeze(place);
  const compare = ({ place, record }: State): boolean => {
    views.add(record);
    return record.place === place;
  };
  const previous = defineMachine({ initial, apply });
  const service = defineMachine({ version: 2, previous, initial, apply, commands: { compare } });
  const step = { kind: 'transact', version: 2, secret: '0'.repeat(64) } as const;
  const call = { name: 'compare', key: '', firstVersion: 2, lastVersion: 2, inputs: [undefined] };
  const comparing: ProposalInput = { type: callType, data: encodeCall(call) };
  const machine = service();
  let index = 0;
  const timestamp = timestampAt(Date.UTC(2030, 0, 1));
  const position = { partitionId: 1, term: 1, timestamp, restored: false };
  const lastResultOf = (...inputs: ProposalInput[]): unknown => {
    const entries = inputs.map((input) => ({ ...position, index: ++index, ...input }));
    return resultOf((machine.apply(entries) as unknown[]).at(-1));
  };
  lastResultOf({ type: serviceStepType, data: encode(serviceStepCodec, step) }, comparing);
  assert.deepEqual([lastResultOf(comparing), views.size], [true, 1]);
  assert.deepEqual([lastResultOf(comparing, previous.encode(0), comparing), views.size], [true, 2]);
});

test('frozen records at the beginning of a Map do not hide the others from the reserve', () => {
  const guard = new Guard();
  const state = new Map<number, object>();
  const spare = (hasCommands: boolean) =>
    heapNeedsOf(state, undefined, 0, guard.keptViews(hasCommands)).spareHeapBytes;
  for (let page = 0; page < 32; page++) {
    const command = guard.beginCommand('add', state, undefined, false);
    for (const id of numbers(100))
      (command.state as typeof state).set(100 * page + id, page < 8 ? freeze(parts(id)) : { id });
    command.commit(undefined);
    const share = (spare(true) - spare(false)) / (72 * 100 * (page - 7));
    if (page === 31) assert.ok(share > 0.75 && share < 1.25, `${share} of the views`);
  }
});

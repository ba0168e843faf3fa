// The digest, the outline, the memory and the restore of a typed machine, without a node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { deserialize, serialize } from 'node:v8';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import type { StateMachine } from '../../ports/state-machine.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../testing/snapshot-bytes.ts';
import type { MachineDefinition } from '../definition.ts';
import { defineMachine } from '../machine.ts';
import { dataCodec } from '../table/data-codec.ts';
import { narrowDifference, rootFocus } from './outline.ts';

type State = { value?: unknown };
type Replica = StateMachine & { readonly state: State };

const list = <Item>(length: number, item: (at: number) => Item): Item[] =>
  Array.from({ length }, (_, at) => item(at));
const place = { partitionId: 1, index: 1, term: 1, timestamp: 1, restored: false };
const entry = { ...place, type: 'command', data: utf8Bytes('1') };

function holding(
  value: unknown,
  more: Partial<MachineDefinition<State, number, void>> = {},
): Replica {
  const machine = defineMachine<State, number, void, unknown>({
    initial: () => ({}),
    apply() {},
    ...more,
  })();
  machine.state.value = value;
  return machine;
}

const snapshotOf = async (machine: Replica) => bytesOfSnapshot((await machine.snapshot?.()) ?? []);
const digestOf = async (machine: Replica) =>
  Buffer.from(await bytesOfSnapshot((await machine.stateDigest?.()) ?? [])).toString('hex');
const spareKiB = (of: Replica) => Math.floor((of.memoryUse?.().spareHeapBytes ?? 0) / 1_024);
const outlineOf = async (machine: Replica, focus: Uint8Array) =>
  bytesOfSnapshot((await machine.stateOutline?.(focus)) ?? []);

async function pathBetween(
  one: Replica,
  other: Replica,
  between = () => {},
): Promise<string | undefined> {
  let found: ReturnType<typeof narrowDifference>;
  for (let focus: Uint8Array | undefined = rootFocus, round = 0; focus !== undefined; round++) {
    const [left, right]: [Uint8Array, Uint8Array] = [
      await outlineOf(one, focus),
      await outlineOf(other, focus),
    ];
    assert.ok(left.length <= 65_536 && round < 24);
    found = narrowDifference(focus, left, right);
    focus = found?.focus;
    between();
  }
  return found?.path;
}

const kinds = {
  withBigInt: true,
  withMap: true,
  withSet: true,
  withDate: true,
  withSparseArray: true,
};
const values = fc.anything({ ...kinds, withNullPrototype: true, maxDepth: 2 });

test('a digest has its golden bytes', async () => {
  const cycle: unknown[] = [
    'é'.repeat(40_001),
    1.5,
    -0,
    7,
    1n,
    null,
    Buffer.from('a'),
    new Date(1),
  ];
  cycle.push(new Map([[Object.freeze({ cycle }), new Set([true])]]));
  assert.equal(await digestOf(holding(cycle)), '44ab0cb36c6aa7c5');
});

test('a digest is the same after a restore, and whether or not equal parts are one object (slow)', async () => {
  await fc.assert(
    fc.property(values, async (value) => {
      const made = (): unknown => {
        const loop = { value: dataCodec.decode(dataCodec.encode(value)), children: [{}] };
        loop.children = [{ parent: loop }];
        return loop;
      };
      const states = [
        made,
        (
          (constant) => () =>
            constant
        )(made()),
      ].map((part) => {
        const outer: Record<string, unknown> = { first: part(), inner: [part()] };
        return holding(Object.assign(outer, { back: { outer }, last: part() }));
      });
      const restored = holding(0);
      await restored.restore?.(snapshotDataOf(await snapshotOf(states[1] as Replica), 50));
      assert.equal(new Set(await Promise.all([...states, restored].map(digestOf))).size, 1);
      assert.equal(await pathBetween(states[0] as Replica, restored), undefined);
    }),
    { seed: 1, numRuns: 50 },
  );
});

test('any difference of value, kind or order changes the digest', async () => {
  const family = (chosen: number): unknown => {
    const parents = list(2, (at) => ({ at, child: {} }));
    for (const parent of parents) parent.child = { parent };
    return [parents, parents[chosen]?.child];
  };
  const long = 'x'.repeat(70_000);
  const different = [
    ...[0, -0, '0', 0n, null, 'null', undefined, false, Number.NaN, 0.5, '', '\0', '\0\0'],
    ...[
      [],
      {},
      new Map(),
      new Set(),
      Object.freeze([]),
      new Array(1),
      [undefined],
      [[]],
      [[], []],
      [[[]]],
    ],
    ...[
      { a: 1, b: 2 },
      { b: 2, a: 1 },
      ['ab', 'c'],
      ['a', 'bc'],
      [1, {}],
      [{}, 1],
      [[1], [2]],
      [[2], [1]],
    ],
    ...[Buffer.of(1), Uint8Array.of(1), Uint8Array.of(2), new Date(1), new Date(2)],
    ...[`${long}a${long}`, `${long}b${long}`, family(0), family(1)],
  ];
  const digests = await Promise.all(different.map((value) => digestOf(holding(value))));
  assert.equal(new Set(digests).size, different.length);
});

test('the one digest after a snapshot takes no step, and the next looks at the state again', async () => {
  const items = list(30_000, String);
  const machine = holding(items);
  const pieceCount = async () =>
    [...(((await machine.stateDigest?.()) ?? []) as Iterable<Uint8Array>)].length;
  const before = await digestOf(machine);
  await snapshotOf(machine);
  assert.equal(await pieceCount(), 1);
  assert.ok((await pieceCount()) > 3);
  await snapshotOf(machine);
  assert.equal(await digestOf(machine), before);
  await snapshotOf(machine);
  await machine.apply([entry]);
  items.reverse();
  assert.notEqual(await digestOf(machine), before);
});

test('with a codec, neither its bytes nor the caches of the state raise an alarm', async () => {
  class Total {
    cache: number | undefined;
    readonly amounts: number[];
    constructor(amounts: number[]) {
      this.amounts = amounts;
    }
  }
  const stateCodec = {
    encode: ({ value }: State) => serialize((value as Total | undefined)?.amounts ?? []),
    decode: (bytes: Uint8Array) => ({ value: new Total(deserialize(bytes) as number[]) }),
  };
  const floats = [1, 0.5];
  floats[1] = 2;
  const totals = [
    new Total([1, 2]),
    Object.assign(new Total(floats), { cache: 3 }),
    new Total([1, 3]),
  ];
  const [one, same, other] = totals.map((total) => holding(total, { stateCodec })) as [
    Replica,
    Replica,
    Replica,
  ];
  assert.notDeepEqual(await snapshotOf(one), await snapshotOf(same));
  assert.equal(await digestOf(one), await digestOf(same));
  assert.notEqual(await digestOf(one), await digestOf(other));
  assert.equal(await pathBetween(one, other), '$.value.amounts[1]');
});

test('a large state with a codec is compared only on request, and any state can be left out', async () => {
  const stateCodec = {
    encode: serialize,
    decode: (bytes: Uint8Array) => deserialize(bytes) as State,
  };
  const large = 'x'.repeat(4_200_000);
  assert.equal(holding(large, { stateCodec }).stateDigest?.(), undefined);
  assert.notEqual(await digestOf(holding(large, { stateCodec, compare: true })), '');
  assert.equal('stateDigest' in holding(0, { compare: false }), false);
});

test('outlines lead to the first path that differs (slow)', async () => {
  const orders = (id: number) => list(3_000, (at) => ({ id: at < 2_345 ? at : id }));
  const ring = (id: number) => {
    const first = { next: {} };
    first.next = { previous: first, id };
    return first;
  };
  const wide = (id: number) =>
    new Map(list(200, (at) => [`${at}${'€'.repeat(99)}`, at === 199 ? id : 0]));
  for (const [one, other, path] of [
    [orders(1), orders(2), '[2345].id'],
    [list(999, String), list(1_000, String), '[999]'],
    [{ a: 1, c: 1 }, { a: 1, b: 1, c: 1 }, '.b'],
    [new Map([['"\n', [1]]]), new Map([['"\n', {}]]), '.get("\\"\\n")'],
    [new Set(['secret']), new Set(['other']), '.values()[0]'],
    [new Map([[{ a: 1 }, 1]]), new Map([[{ a: 2 }, 1]]), '.keys()[0].a'],
    [{ at: new Date(1) }, { at: new Date(2) }, '.at'],
    [[1], Object.freeze([1]), ''],
    [ring(1), ring(2), '.next.id'],
    [wide(1), wide(2), `.get("199${'€'.repeat(61)}…")`],
  ] as const) {
    assert.equal(await pathBetween(holding(one), holding(other)), `$.value${path}`);
    assert.equal(await pathBetween(holding(other), holding(one)), `$.value${path}`);
  }
});

test('a focus follows its key while writes go on', async () => {
  const maps = [1, 2].map((id) => new Map(list(9, (at) => [at, { list: [at === 8 ? id : 0] }])));
  const [one, other] = maps.map((map) => holding(map)) as [Replica, Replica];
  const write = (): void => {
    for (const map of maps) map.delete(map.keys().next().value as number);
  };
  assert.equal(await pathBetween(one, other, write), '$.value.get(8).list[0]');
});

test('an outline or a focus of a peer cannot bring control characters into a path', async () => {
  const good = await outlineOf(holding(1), rootFocus);
  const bad = utf8Bytes(Buffer.from(good).toString().replace('.value', '\\u001b'));
  assert.throws(() => narrowDifference(rootFocus, good, bad), MalformedBytesError);
  await assert.rejects(outlineOf(holding(1), good), MalformedBytesError);
});

test('a trial looks at the beginning of a large state only, and a digest tells the path of a flaw', async () => {
  const machine = holding([...list(100_000, String), () => {}]);
  await machine.apply([entry]);
  await assert.rejects(digestOf(machine), {
    code: 'INVALID_OPTION',
    message: /at \$\.value\[100000\]/,
  });
});

test('a restore lets go of the old state first, and a query waits for the new one', async () => {
  const machine = holding('old', { queries: { value: (state: State) => state.value } });
  const restoring = machine.restore?.(snapshotDataOf(await snapshotOf(holding('new'))));
  assert.equal(machine.state, undefined);
  assert.equal(machine.memoryUse?.().spareHeapBytes, 0);
  const answer = await machine.query?.(utf8Bytes('{"name":"value"}'));
  assert.equal(dataCodec.decode(answer as Uint8Array), 'new');
  await restoring;
});

test('the memory in use follows the state between snapshots, also in a collection that a sample misses', async () => {
  const map = new Map(list(16_384, (at) => [at, at]));
  const hidden = holding([map, ...list(99, String)]);
  assert.deepEqual([spareKiB(holding(map)), spareKiB(hidden)], [28 * 32, 1]);
  const { length } = await snapshotOf(hidden);
  assert.deepEqual([spareKiB(hidden), hidden.memoryUse?.().stateBytes], [28 * 32, length]);
  assert.equal(spareKiB(holding(list(10_240, () => ({})))), 10 * (50 + 12 / 2));
});

test('the doubling of a Map counts once entries or commands may have filled most of its room', async () => {
  const machine = holding(new Map(list(1_025, (at) => [at, at])));
  assert.equal(spareKiB(machine), 28, 'a restore holds the former table for a moment');
  await machine.apply(list(512, () => entry));
  assert.equal(spareKiB(machine), 28 * 4);
});

test('a few large or far entries do not make a state seem to need much heap', () => {
  const customers = new Map(list(10_000, (at) => [at, list(at < 8 ? 1_000 : 0, () => ({}))]));
  const machine = holding([customers, Object.assign([], { 4000000000: {} })]);
  assert.ok((machine.memoryUse?.().spareHeapBytes ?? 0) < 2_000_000);
});

test('a restored state needs the spare heap that it needed before (slow)', async () => {
  const machine = holding(list(50_000, (at) => (at % 4 === 0 ? [] : [at])));
  const bytes = await snapshotOf(machine);
  const before = machine.memoryUse?.().spareHeapBytes ?? 0;
  await machine.restore?.(snapshotDataOf(bytes));
  assert.ok(Math.abs((machine.memoryUse?.().spareHeapBytes ?? 0) / before - 1) < 0.01);
});

test('the spare heap of a state that was never measured allows for objects that look alike (slow)', () => {
  const bytesPerObject = (make: (at: number) => object): number =>
    Math.round((holding(list(400_000, make)).memoryUse?.().spareHeapBytes ?? 0) / 400_000);
  assert.equal(
    bytesPerObject((at) => ({ at })),
    17,
  );
  assert.equal(
    bytesPerObject(() => ({ count: 0 })),
    56,
  );
  assert.equal(
    bytesPerObject((at) => ({ at: Math.imul(at * at, 0x9e3779b1) >>> 15 })),
    56,
  );
});

test('a restore tells of the table that it is about to allocate (slow)', async () => {
  const machine = holding(new Map(list(20_000, (at) => [at, { at }])));
  const bytes = await snapshotOf(machine);
  let imminentBytes: number | undefined;
  async function* pieces(): AsyncGenerator<Uint8Array> {
    yield bytes;
    imminentBytes = machine.memoryUse?.().imminentHeapBytes;
  }
  await machine.restore?.({ ...snapshotDataOf(bytes), [Symbol.asyncIterator]: pieces });
  assert.equal(imminentBytes, 1.5 * 32_768 * 28);
  assert.equal(machine.memoryUse?.().imminentHeapBytes, 0);
});

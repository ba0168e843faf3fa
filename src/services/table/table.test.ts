// Tables of any size and shape are written and read in bounded steps, with the bytes that earlier
// releases have.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import { copyOf } from '../data/copy.ts';
import { ObjectTable } from '../data/long-lists.ts';
import { runSteps } from '../data/steps.ts';
import { dataCodec, tableIn } from './data-codec.ts';
import { TableReader } from './reader.ts';
import { firstCountMax } from './row-numbers.ts';
import { tableOf } from './writer.ts';

const list = <Item>(length: number, item: (at: number) => Item): Item[] =>
  Array.from({ length }, (_, at) => item(at));
const hashOf = (bytes: Uint8Array): string =>
  createHash('sha256').update(bytes).digest('hex').slice(0, 12);

function piecesOf(bytes: Uint8Array, pieceBytes: number): Uint8Array[] {
  const count = Math.ceil(bytes.length / pieceBytes);
  return list(count, (at) => bytes.subarray(at * pieceBytes, (at + 1) * pieceBytes));
}

const count = 20_000;
const records = list(count, (at) => ({ id: `record ${at}`, share: at / 3 }));

/** With the hash of the table that the first release with typed machines writes. */
const shapes: readonly (readonly [name: string, golden: string, make: () => unknown])[] = [
  ['a Map', 'b3efe53f3caf', () => new Map(list(count, (at) => [`key ${at}`, at]))],
  [
    'a Map with an object as a late key',
    'e4a3fec3a970',
    () => new Map(list(count, (at) => [at === 5_000 ? {} : `key ${at}`, at])),
  ],
  [
    'a Set',
    '45590df4835b',
    () => new Set(list(count, (at) => (at % 9 === 8 ? [at] : `member ${at}`))),
  ],
  ['an array', '2ee2915facda', () => list(count, (at) => at / 7)],
  [
    'an array with holes',
    '064ea74e388f',
    () => Object.assign([], Object.fromEntries(list(count, (at) => [2 * at + 1, at]))),
  ],
  [
    'an array with a property',
    'a4094538ed35',
    () => Object.assign(list(count, String), { name: {} }),
  ],
  [
    'an array that is mostly holes',
    'f500003f5af5',
    () => Object.assign([], { 3: 'x'.repeat(200_000), 4000000000: {} }),
  ],
  [
    'a plain object',
    '9b06f97caa4c',
    () => Object.fromEntries(records.map((each) => [each.id, each])),
  ],
  ['a text', 'b97c311773fc', () => 'é😀\n"\\\ud800x\u0001'.repeat(50_001)],
  ['a string of surrogate pairs', 'afcab1556589', () => [`a${'😀'.repeat(200_000)}`]],
  [
    'a string that is not joined',
    '0e6b92d69913',
    () => ({ ['k'.repeat(70_000)]: 'x'.repeat(4_500_000) }),
  ],
  [
    'bytes',
    'daac00d4f392',
    () => [Buffer.alloc(500_001, 'abcde'), new Uint8Array(70_001).fill(250)],
  ],
  ['a chain', '99b3001752ae', () => records.reduce<object>((next) => Object.freeze({ next }), {})],
];

for (const [name, golden, make] of shapes) {
  test(`${name} is written in small pieces as ever, and read from any pieces (slow)`, async () => {
    const value = make();
    const pieces = [...tableOf(value)];
    assert.ok(pieces.length > 2);
    assert.ok(pieces.every(({ length }) => length <= 196_608));
    const bytes = Buffer.concat(pieces);
    assert.equal(hashOf(bytes), golden);
    const read = await tableIn(piecesOf(bytes, 4_999), bytes.length);
    for (const copy of [read.value, copyOf(value)])
      assert.equal(hashOf(dataCodec.encode(copy)), golden);
  });
}

test('a piece may end at any byte (slow)', async () => {
  const kinds = { withBigInt: true, withMap: true, withSet: true, withUnicodeString: true };
  const values = fc.anything({ ...kinds, withSparseArray: true, maxDepth: 2 });
  await fc.assert(
    fc.property(values, fc.integer({ min: 1, max: 9 }), async (value, pieceBytes) => {
      const bytes = dataCodec.encode(value);
      assert.deepEqual((await tableIn(piecesOf(bytes, pieceBytes), bytes.length)).value, value);
    }),
    { seed: 1 },
  );
  const text = '\\😀\ud800€"'.repeat(500);
  const bytes = dataCodec.encode(text);
  for (let end = 5_000; end < 5_020; end++)
    assert.equal((await tableIn([bytes.subarray(0, end), bytes.subarray(end)], 0)).value, text);
});

test('rows may come in any order and with white space, and a broken table is refused', () => {
  const table = ' [1, [2] ,["Object","a",[ 2 ]]]\r\n[]\n[ ["Date",7],["Set",[1],5,[0]] ]\n';
  const set = dataCodec.decode(utf8Bytes(table)) as Set<unknown>;
  assert.deepEqual([...set], [new Date(7), 5, { a: set }]);
  for (const broken of [
    '',
    '[1]',
    '[1,2',
    '[1,2,]',
    '[1 2]',
    '[1,02]',
    '[1,[0]]',
    '[1,"a]',
    '[1,0,[]]',
  ])
    assert.throws(() => dataCodec.decode(utf8Bytes(broken)), MalformedBytesError, broken);
});

test('reading takes steps, also for one long piece and for the references at its end (slow)', () => {
  const bytes = dataCodec.encode(new Set(list(100_000, () => [])));
  const reader = new TableReader(bytes.length);
  assert.ok([...reader.read(bytes)].length >= bytes.length / 65_536 - 1);
  assert.ok([...reader.end()].length >= 5);
});

test('beyond its first objects, a writer remembers only those that are shared or look alike (slow)', () => {
  const [leaf, ring] = [{ count: 0 }, { next: {} }];
  ring.next = { next: ring };
  const hidden = Object.assign([1], { leaf });
  const unique = list(firstCountMax + count, (at) => ({ at }));
  const value = { unique, late: [[[leaf, { count: 0 }, ring, ring.next, hidden, unique.at(-1)]]] };
  const steps = tableOf(value);
  const pieces: Uint8Array[] = [];
  let step = steps.next();
  for (; step.done !== true; step = steps.next()) pieces.push(step.value);
  assert.ok(step.value.rememberedCount < firstCountMax + 20);
  assert.ok(pieces.filter(({ length }) => length === 0).length > 3, 'the census takes steps');
  const copy = dataCodec.decode(Buffer.concat(pieces)) as typeof value;
  const [one, alike, first, second, array, last] = copy.late.flat(2) as Record<string, unknown>[];
  assert.ok(one !== alike && array?.leaf === one && last === copy.unique.at(-1));
  assert.ok(first?.next === second && second?.next === first);
});

test('a table of objects with one hash holds more than its first Map', () => {
  const table = new ObjectTable<number>('inSteps');
  const objects = list(140_000, () => ({}));
  for (const [at, object] of objects.entries()) table.add(object, at, 7);
  assert.ok(objects.every((object, at) => table.get(object, 7) === at));
  assert.equal(table.get({}, 7), undefined);
});

test('a value that changes between pieces still gives a table that ends and can be read (slow)', () => {
  const value = {
    map: new Map(records.map((each) => [each.id, [each.share] as unknown[]])),
    array: [...records],
    object: Object.fromEntries(records.map(({ id }) => [id, 1])),
  };
  const pieces: Uint8Array[] = [];
  for (const piece of tableOf(value)) {
    for (const [key, item] of [...value.map].slice(0, 5_000)) {
      value.map.delete(key);
      value.map.set(key, item);
    }
    value.map.values().next().value?.push(value);
    value.array.length >>>= 1;
    Reflect.deleteProperty(value.object, `record ${count - pieces.push(piece)}`);
    assert.ok(pieces.length < 100);
  }
  assert.ok(dataCodec.decode(Buffer.concat(pieces)));
});

test('what is not data is told with its path', () => {
  class Money {}
  const deep = list(1_000, String).reduce<object>(
    (next) => ({ next }),
    () => {},
  );
  for (const [value, message] of [
    [{ orders: new Map([['a', { total: new Money() }]]) }, 'Money at $.orders.get("a").total is'],
    [
      [...records, { 'a\n\u009b': new Set([1, () => {}]) }],
      'at $[20000]["a\\n\\u009b"].values()[1] is',
    ],
    [new Map([[Symbol(), 1]]), 'a symbol at $.keys()[0] is'],
    [{ ['k'.repeat(99)]: /a/ }, `at $["${'k'.repeat(64)}…"] is`],
    [deep, '.next.next… is'],
  ] as const)
    assert.throws(
      () => runSteps(tableOf(value)),
      (error: Error) => error.message.includes(message),
    );
});

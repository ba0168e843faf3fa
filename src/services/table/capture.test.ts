// A capture gives the table and the digest of its moment, whatever happens to the value later.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { isObject } from '../../base/plain-object.ts';
import { runSteps, type Steps } from '../data/steps.ts';
import { Capture } from './capture.ts';
import { capturedTableOf } from './captured-rows.ts';
import { fold } from './graph.ts';
import { tableOf, type WrittenTable } from './writer.ts';

const list = <Item>(length: number, item: (at: number) => Item): Item[] =>
  Array.from({ length }, (_, at) => item(at));

function captureOf(value: object): Capture {
  const capture = new Capture();
  runSteps(capture.takeSteps(value));
  return capture;
}

function outcomeOf(table: Steps<WrittenTable>): { text: string; digest: number[] } {
  const pieces: Uint8Array[] = [];
  let step = table.next();
  for (; step.done !== true; step = table.next()) pieces.push(step.value);
  const { lows, highs } = runSteps(fold(step.value.graph));
  return { text: Buffer.concat(pieces).toString(), digest: [lows.at(0), highs.at(0)] };
}

/** Changes every object that can be changed. */
function spoil(root: object): void {
  const objects = new Set([root]);
  for (const object of objects) {
    const isCollection = object instanceof Map || object instanceof Set;
    if (object instanceof Uint8Array) object.fill(255);
    else if (object instanceof Date) object.setTime(7);
    else {
      const parts: unknown[] = isCollection ? [...object.entries()].flat() : Object.values(object);
      for (const part of parts) if (isObject(part)) objects.add(part);
      if (isCollection) object.clear();
      else for (const key of [...Object.keys(object), 'more']) Reflect.set(object, key, 0);
      Object.freeze(object);
    }
  }
}

function assertCaptured(value: object): Capture {
  const expected = outcomeOf(tableOf(value));
  const capture = captureOf(value);
  spoil(value);
  const { text, digest } = outcomeOf(capturedTableOf(capture));
  assert.ok(text === expected.text, `${text.slice(0, 300)} is not ${expected.text.slice(0, 300)}`);
  assert.deepEqual(digest, expected.digest);
  return capture;
}

test('a capture gives the bytes and the digest of any data, with sharing, cycles and locks (slow)', async () => {
  const anything = fc.anything({
    withBigInt: true,
    withMap: true,
    withSet: true,
    withDate: true,
    withSparseArray: true,
    withNullPrototype: true,
    maxDepth: 2,
  });
  const links = fc.array(fc.tuple(fc.nat(5), fc.nat(5)), { maxLength: 20 });
  await fc.assert(
    fc.property(fc.clone(anything, 2), links, ([one, other], pairs) => {
      const nodes = [[one], [other], [one], [], [], [Buffer.of(1)]].map((parts) => ({ parts }));
      for (const [from, to] of pairs) nodes[from]?.parts.push(nodes[to]);
      Object.seal(nodes[1]);
      Object.freeze(nodes[2]?.parts);
      assertCaptured(nodes);
    }),
    { seed: 1, numRuns: 150 },
  );
});

test('a capture gives the bytes of long rows of every kind (slow)', () => {
  const shared = list(3_000, (at) => ({ [`key${at % 11}`]: at % 7 }));
  const bytes = Uint8Array.from({ length: 1_100_000 }, (_, at) => at % 251);
  assertCaptured([
    [shared, shared, bytes, bytes, '€'.repeat(70_000)],
    new Map(shared.map((record, at) => [record, at])),
    new Set(shared),
    Object.fromEntries(shared.map((record, at) => [`key${at}`, record])),
    Object.assign([...shared], { 5000: 1 }),
    Object.assign([1], { name: {} }),
    [JSON.parse('{"__proto__":1}'), JSON.parse('{"__proto__":2}'), Object.create({ base: 1 })],
  ]);
});

test('a record does not get a key that somebody has added to Object.prototype', () => {
  const value = [{ a: 1, added: 2 }, { a: 1 }, { a: 2 }];
  Object.assign(Object.prototype, { added: 3 });
  const capture = captureOf(value);
  Reflect.deleteProperty(Object.prototype, 'added');
  assert.deepEqual(outcomeOf(capturedTableOf(capture)), outcomeOf(tableOf(value)));
});

test('cycles and shared parts make a capture only a few times as large as its value (slow)', () => {
  const ring = list(5_000, (at) => ({ at, previous: {}, next: {} }));
  for (const [at, link] of ring.entries())
    Object.assign(link, { previous: ring.at(at - 1), next: ring[(at + 1) % ring.length] });
  const doubling = list(5_000, Number).reduce<object>((half) => [half, half], {});
  const constant = list(100, String);
  for (const value of [ring[0] as object, doubling, list(5_000, () => constant)])
    assert.ok(assertCaptured(value).cells.length < 5 * 5_000);
});

test('a record that is not data is reported with its path, unless it has left the value', () => {
  for (const [flaw, what] of [
    [{ get: () => 1, enumerable: true }, 'the getter or hidden property "b"'],
    [{ value: 1 }, 'the getter or hidden property "b"'],
  ] as const) {
    const value = [{ a: 1 }, Object.defineProperty({ a: 1 }, 'b', flaw)];
    assert.throws(() => runSteps(capturedTableOf(captureOf(value))), {
      message: new RegExp(`${what} at \\$\\[1\\]`),
    });
  }
  const value = [{ a: 1 }, { a: 2 }];
  const [expected, capture] = [outcomeOf(tableOf(value)), captureOf(value)];
  Object.assign(value.pop() ?? {}, { [Symbol('later')]: 1 });
  assert.deepEqual(outcomeOf(capturedTableOf(capture)), expected);
});

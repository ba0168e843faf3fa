// What callers and the node learn of a command that `check` or `apply` does not take.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import * as v from 'valibot';
import { utf8Bytes, utf8Text } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { causeSizeMax } from '../commands/kept-cause.ts';
import { Failure, outcomeCodec } from '../commands/outcome.ts';
import { noOutcomes } from '../commands/recent-outcomes.ts';
import { messageLengthMax } from '../commands/thrown.ts';
import type { ApplyBug } from '../instance.ts';
import { dataCodec } from '../table/data-codec.ts';
import { outcomeOf, passesCheck } from './commands.ts';

const codec = outcomeCodec(dataCodec);
const entry = { partitionId: 1, index: 7, term: 1, timestamp: 0, restored: false };

function fail(thrown: unknown): never {
  throw thrown;
}

function inOtherRealm(code: string): unknown {
  return runInNewContext(code);
}

function errorOf(outcome: unknown): KommanderError {
  assert.ok(outcome instanceof Failure);
  return outcome.toError(false) as KommanderError;
}

/**
 * The first answer, and the one from the bytes that the session table keeps and that nodes and
 * threads send.
 */
function run(apply: () => unknown, decode = (): unknown => 0) {
  const bugs: ApplyBug[] = [];
  const outcome = outcomeOf(
    { definition: { apply }, decode },
    {
      machine: {},
      outcomes: noOutcomes(),
      state: {},
      read: () => {},
      onBug: (bug) => bugs.push(bug),
    },
    { ...entry, type: 'command', data: new Uint8Array() },
  );
  const bytes = codec.encode(outcome);
  const decoded = codec.decode(bytes);
  assert.deepEqual(codec.encode(decoded), bytes, 'a node passes a failure on unchanged');
  const [first, again] = [errorOf(outcome), errorOf(decoded)];
  assert.deepEqual(
    [again.code, again.message, again.details],
    [first.code, first.message, first.details],
  );
  return { first, again, bugs, bytes, cause: again.cause as Record<string, unknown> };
}

test('a TypeError, RangeError or ReferenceError of any realm is a bug, and other errors are refusals', () => {
  for (const name of ['TypeError', 'RangeError', 'ReferenceError', 'Error', 'SyntaxError'])
    for (const error of [
      new (Reflect.get(globalThis, name) as ErrorConstructor)('no'),
      inOtherRealm(`new (class extends ${name} {})('no')`),
    ]) {
      const { first, again, bugs } = run(() => fail(error));
      const isBug = name !== 'Error' && name !== 'SyntaxError';
      assert.equal(first.cause, error);
      assert.equal(again.code, 'COMMAND_FAILED');
      assert.deepEqual(again.details, isBug ? { reason: 'no', bug: 'apply' } : { reason: 'no' });
      assert.equal(again.message.includes(`a ${name} is a bug, not a refusal`), isBug);
      assert.deepEqual(bugs, isBug ? [{ partitionId: 1, index: 7, error }] : []);
    }
});

test('a stack overflow in another realm stops the replica', () => {
  assert.throws(() => run(() => inOtherRealm('(function again() { again(); })()')), /call stack/);
});

test('a result that is not data is a bug, and an entry that is no command is none of apply', () => {
  const result = run(() => Symbol);
  assert.deepEqual([result.again.details.bug, result.bugs.length], ['result', 1]);
  const skipped = run(Boolean, () => fail(new TypeError('no')));
  assert.deepEqual([skipped.again.details.bug, skipped.bugs.length], ['entry', 0]);
});

test('a repeated refusal has the same cause as the first one', () => {
  const data = {
    code: 'SOLD_OUT',
    seats: [{ row: 1, free: null }, undefined, -0, Number.NaN, 5n],
    more: [new Date(5), new Map([[1, new Set(['a'])]]), Uint8Array.of(1), Buffer.from('a')],
    keys: JSON.parse('{ "$": "Date", "value": "1", "__proto__": { "stack": 1 } }') as object,
  };
  for (const thrown of [
    Object.assign(new Error('none left', { cause: new URIError('inner') }), data),
    new AggregateError([new Error('one')], 'all'),
    new KommanderError('gone', { code: 'KEY_NOT_FOUND', details: { partitionId: 1, key: 'k' } }),
    ...[data, 'text', 17, null, undefined],
  ])
    assert.deepEqual(run(() => fail(thrown)).cause, thrown);
});

test('a refusal of a class keeps its name and its code, also from a getter', () => {
  class SoldOut extends Error {
    override name = 'SoldOut';
    get code(): string {
      return this.name.toUpperCase();
    }
  }
  const { cause } = run(() => fail(new SoldOut('no')));
  assert.deepEqual([cause.name, cause.code, cause.stack], ['SoldOut', 'SOLDOUT', 'SoldOut: no']);
});

test('a refusal has its golden bytes, and one without a cause can be read', () => {
  const start =
    '\x01{"code":"COMMAND_FAILED","message":"the command failed: no","details":{"reason":"no"}';
  assert.equal(
    utf8Text(run(() => fail(Object.assign(new Error('no'), { code: 'A', left: 1n }))).bytes),
    `${start},"cause":{"$":"Error","value":{"code":"A","left":{"$":"bigint","value":"1"}},"hidden":{"name":"Error","message":"no"}}}`,
  );
  assert.equal(errorOf(codec.decode(utf8Bytes(`${start}}`))).cause, undefined);
});

test('a cause leaves out what is too large or no data, and keeps the rest', () => {
  let shared: unknown = 0;
  for (let level = 0; level < 64; level++) shared = Array.from({ length: 8 }).fill(shared);
  const thrown = Object.assign(new Error('m'.repeat(1e6)), {
    shared,
    text: 'x'.repeat(causeSizeMax),
    holes: new Array(2 ** 32 - 1),
    call: fail,
    socket: new AbortController(),
    left: 3,
    code: 'A',
  });
  const { cause, bytes } = run(() => fail(Object.assign(thrown, { self: thrown })));
  assert.deepEqual({ ...cause }, { code: 'A', left: 3 });
  assert.ok(bytes.length < 3 * messageLengthMax + 500);
});

test('no thrown value stops the replica', () => {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  const trap = { get: () => fail(new Error('trap')), enumerable: true };
  const traps = { name: trap, message: trap, code: trap, details: trap, other: trap };
  const own = new KommanderError('no', { code: 'ABORTED' });
  let deep = new Map();
  for (let level = 0; level < 1_000; level++) deep = new Map([[level, deep]]);
  for (const thrown of [
    ...[proxy, { __proto__: proxy }, { proxy }, { __proto__: null }, Symbol('s'), fail, deep],
    ...[{}, new TypeError('no'), own].map((each) => Object.defineProperties(each, traps)),
    Object.assign([], { [Symbol.iterator]: fail }),
    Object.setPrototypeOf(new Error('no'), Object.defineProperty({}, 'constructor', trap)),
  ]) {
    const { again, bugs } = run(() => fail(thrown));
    assert.equal(again.code, 'COMMAND_FAILED');
    for (const { error } of bugs) assert.equal(typeof error.message, 'string');
  }
});

test('a negative report of a schema refuses with its message, whatever fields the command has', () => {
  const schema = v.object({ by: v.number('wrong') });
  const error = new Error('wrong');
  const checks: ((command: unknown) => unknown)[] = [
    (command) => v.safeParse(schema, command),
    (command) => schema['~standard'].validate(command),
    (value) => ({ value, error }),
    () => ({ success: false, error }),
    () => ({ success: false, error: 'wrong' }),
    () => ({ ok: false, errors: ['wrong'] }),
    () => ({ issues: [{ message: 'wrong' }] }),
    () => Object.assign([{}], { summary: 'wrong' }),
    () => error,
    () => inOtherRealm('new Error("wrong")'),
  ];
  for (const fields of [{}, { success: false, error: 'own', issues: [{ message: 'own' }] }]) {
    const command = { by: 'x', ...fields };
    for (const check of checks) assert.throws(() => passesCheck(check, command), /: (by: )?wrong$/);
  }
  assert.throws(() => passesCheck(() => ({ success: false }), { by: 'x' }), /check\(\) refused it/);
  for (const check of checks.slice(0, 2)) assert.ok(passesCheck(check, { by: 1 }));
  assert.ok(passesCheck((value) => ({ value, error: undefined }), 1));
});

test('a parsed command passes although it looks like a negative report', () => {
  for (const command of [
    { success: false },
    { success: false, job: 1 },
    { success: false, error: 'own' },
    { error: { status: 500 } },
    { value: 1, error: new Error('own') },
    { ok: false, value: 1 },
    { issues: [{ message: 'own' }] },
  ])
    assert.ok(passesCheck(structuredClone, command), JSON.stringify(command));
  const schema = v.object({
    job: v.optional(v.number()),
    success: v.optional(v.boolean(), false),
    error: v.optional(v.pipe(v.string(), v.trim())),
  });
  for (const command of [
    { job: 1 },
    { error: ' own ', more: 1 },
    { success: false, job: 1, more: 1 },
  ])
    assert.ok(
      passesCheck((given) => v.parse(schema, given), command),
      JSON.stringify(command),
    );
});

test('a part of the command passes, and so does a copy of it with fewer fields', () => {
  for (const result of [
    { success: false, durationMs: 3 },
    { ok: false },
    { error: 'timed out' },
    { issues: [{ message: 'own' }] },
  ]) {
    const command = { job: 7, runs: [{ result: { ...result, sentBy: 'probe' } }] };
    assert.ok(
      passesCheck(() => result, command),
      JSON.stringify(result),
    );
    assert.ok(passesCheck(() => result, { ...result, sentBy: 'probe', at: 3 }));
    assert.throws(() =>
      passesCheck(() => result, { job: 7, runs: [{ result: { success: true } }] }),
    );
  }
  assert.ok(passesCheck(({ error }) => error, { error: new Error('own') }));
  assert.ok(passesCheck(() => ({ ok: false }), { ok: 'false', more: 1 }));
  const cyclic = { result: { success: false }, all: new Map() };
  cyclic.all.set('self', cyclic);
  const safeParse = (command: unknown) =>
    v.safeParse(v.object({ job: v.number('wrong') }), command);
  assert.throws(() => passesCheck(safeParse, cyclic), /job/);
});

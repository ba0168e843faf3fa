// Which inherited properties a copy of options gets.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ownOptions } from './own-options.ts';

class Base {
  readonly #secret = 'hush';
  get secret(): string {
    return this.#secret;
  }
  get isProduction(): boolean {
    return true;
  }
  authenticate(): string {
    return this.#secret;
  }
}

class Settings extends Base {
  readonly data = './data';
}

test('the known getters and methods of a class are copied, and its other members are not', () => {
  const copy = ownOptions(new Settings(), ['secret', 'authenticate', 'backup']);
  assert.deepEqual(Object.keys(copy), ['data', 'secret', 'authenticate']);
  assert.deepEqual([copy.secret, copy.authenticate()], ['hush', 'hush']);
});

test('without names, all that is enumerable or a getter is copied', () => {
  assert.deepEqual(ownOptions(new Settings()), {
    data: './data',
    secret: 'hush',
    isProduction: true,
  });
  const machine = Object.assign(() => {}, { definition: {} });
  assert.equal(ownOptions(Object.create({ machine }) as { machine: unknown }).machine, machine);
});

test('an own option wins over an inherited one, even if it is undefined', () => {
  const options: object = Object.assign(Object.create({ a: 1, b: 2, c: 3 }) as object, {
    a: 0,
    b: undefined,
  });
  assert.deepEqual(ownOptions(options, ['a', 'b', 'c']), { a: 0, b: undefined, c: 3 });
});

test('a known option is found where only a proxy has it', () => {
  const options = new Proxy({}, { get: (_, name) => (name === 'secret' ? 'hush' : undefined) });
  assert.deepEqual(ownOptions(options, ['secret', 'data']), { secret: 'hush' });
});

test('what lacks nothing, or is no object of options, is left for the check that follows', () => {
  for (const given of [{ a: 1 }, ['a'], 'a', null, undefined])
    assert.equal(ownOptions(given, ['a', 'length']), given);
});

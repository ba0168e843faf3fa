// Both layouts of stored starts are read, and neither is left where a release that cannot read it would look.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeStarts } from './starts.ts';
import { findStarts } from './untimed-starts.ts';

const bytesOf = (hex: string): Uint8Array => Buffer.from(hex.replaceAll(' ', ''), 'hex');
const first = { incarnation: 1, startId: 'r', syncedAt: 0 };
const own = { nodeId: 'a', nonce: 'n', incarnation: 2, startId: 's', syncedAt: 0 };

for (const [rest, earlier, key] of [
  ['00', [], 'timed-own-starts'],
  ['01 01 0172', [first], 'timed-own-starts'],
  ['00 00', [], 'own-starts'],
  ['00 01 01 0172 00', [first], 'own-starts'],
] as const) {
  test(`own starts that end with ${rest} are read, and kept as ${key}`, () => {
    const found = findStarts(new Map([['own-starts', bytesOf(`01 0161 016e 02 0173 ${rest}`)]]));
    assert.deepEqual(found.own && decodeStarts(found.own), [{ ...own, earlier }]);
    assert.equal(found.keys.own, key);
  });
}

test('converted starts leave their keys, and still name the directories that must not be used', () => {
  const meta = new Map([
    ['own-starts', bytesOf('01 0161 016e 02 0173 00')],
    ['member-starts', bytesOf('01 0162 016e 02 0173 00 0163 016e ffffffffffffff0f 00 00')],
  ]);
  const found = findStarts(meta);
  for (const [key, value] of [...found.changes, [found.keys.own, found.own] as const]) {
    if (value === undefined) meta.delete(key);
    else meta.set(key, value);
  }
  assert.deepEqual([...meta.keys()], ['timed-member-starts', 'timed-own-starts']);
  const { members } = findStarts(meta);
  assert.deepEqual(members && decodeStarts(members).map(({ nodeId }) => nodeId), ['c']);
});

test('starts that fit neither layout are damage', () => {
  const meta = new Map([['own-starts', bytesOf('01 0161 016e 02 0173 05')]]);
  assert.throws(() => findStarts(meta), { code: 'WAL_CORRUPT' });
});

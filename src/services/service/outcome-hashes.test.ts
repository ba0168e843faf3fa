// Which results count as another outcome.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { OutcomeHasher, resultLimits } from './outcome-hashes.ts';

function hashOf(result: unknown): string {
  const hasher = new OutcomeHasher({});
  hasher.begin();
  hasher.end(1, result);
  return hasher.hashes.join();
}

test('results that differ have other hashes, and copies have the same', () => {
  const long = 'x'.repeat(200);
  const results = [0, 1, 0.1, 2n, true, false, null, '', 'a', long, `${long}y`, [], [1], [[1]]];
  const objects = [{ a: 2 }, { a: 3 }, new Map([[1, 2]]), new Date(5), new Uint8Array([1])];
  const all = [...results, ...objects, undefined];
  assert.equal(new Set(all.map(hashOf)).size, all.length);
  assert.deepEqual(structuredClone(all).map(hashOf), all.map(hashOf));
});

test('a result counts up to its limits, so that a cycle ends', () => {
  const list = (last: number): number[] => [...Array<number>(resultLimits.valuesMax).fill(0), last];
  assert.equal(hashOf(list(1)), hashOf(list(2)));
  const cycle: unknown[] = [];
  cycle.push(cycle, cycle);
  assert.equal(hashOf(cycle), hashOf(structuredClone(cycle)));
});

// After any history, a healthy majority replaces a lost leader within a few election timeouts.
// Slow: each seed is a run of several seconds.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { keyValueProof } from './key-value-proof.ts';

const seedsMax = 120;
/** Eight ways for each of the two roles. */
const lossCount = 16;

test('a healthy majority has a leader in time, however the last one or a candidate was lost', async () => {
  const losses = new Set<string>();
  const write = (line: string): void => {
    if (!/"(?:leader|candidate)-lost"/.test(line)) return;
    const { name, fields } = JSON.parse(line) as { name: string; fields: { how: string } };
    losses.add(`${name} ${fields.how}`);
  };
  const over = { nodes: 3, clients: 2, durationMs: 1_500, record: { write } };
  for (let seed = 1; seed <= seedsMax && losses.size < lossCount; seed++) {
    const proof = { ...keyValueProof(seed, 'pauses', over), endsWithFailover: true };
    assert.equal((await simulate(proof)).report, undefined);
  }
  assert.equal(losses.size, lossCount);
});

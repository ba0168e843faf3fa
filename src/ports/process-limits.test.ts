// The limit at which V8 aborts is that of its old generation, which V8 does not tell.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { oldGenerationLimit } from './process-limits.ts';

const mib = 1_048_576;

test('the limit of the heap leaves out the young generation, however it was set', () => {
  const limitOf = (totalMib: number, flags: string, youngMib?: number): number =>
    oldGenerationLimit({
      totalLimitBytes: totalMib * mib,
      flags,
      memoryBytes: 1_024 * mib,
      youngMib,
    }) / mib;
  assert.equal(limitOf(4_288, ''), 4_096);
  assert.equal(limitOf(536, ''), 512);
  assert.equal(limitOf(256, '--max-old-space-size=64'), 64);
  assert.equal(limitOf(256, '--max-old-space-size=128 --max_old_space_size 64'), 64);
  assert.equal(limitOf(792, '--max-old-space-size=64 --max-old-space-size-percentage=75'), 768);
  assert.equal(limitOf(4_864, '--max-semi-space-size=256'), 4_096);
  assert.equal(limitOf(256, '', 192), 64);
  assert.equal(limitOf(4_288, '--max-old-space-size=64'), 4_096, 'a flag for child processes');
});

// A few seeds of the client under faults. `npm run client-faults` runs more.
// Slow: each seed is five minutes of a cluster in virtual time.
// Alone: it replaces the global timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seedsOf } from '../../support/test-size.ts';
import { runFaults } from './run.ts';

for (const seed of seedsOf(4, 200))
  test(`no write takes effect twice, and none that its error denies (seed ${seed})`, async () => {
    assert.deepEqual((await runFaults(seed)).violations, []);
  });

// Divides a long test into steps. Each has a time limit of its own, below that of the watchdog.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';

/** Each step builds on the one before, so the first failure ends the test. */
export function stepsOf(t: TestContext) {
  return async (name: string, work: () => Promise<unknown>): Promise<void> => {
    let isDone = false;
    await t.test(name, { timeout: 280_000 }, async () => {
      await work();
      isDone = true;
    });
    assert.ok(isDone, name);
  };
}

// The simulator finds the seeded bugs that it finds most quickly, and at full size all of them, as
// `npm run seeded-bugs` does.
// Slow: each bug needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededBugs } from '../seeded-bugs/catalogue.ts';
import { failingTest, findBug } from '../seeded-bugs/find.ts';
import { sized } from '../support/test-size.ts';

/** Found within a moment of almost any seed, so that a change of the sources does not hide them. */
const quickest = ['half-is-a-quorum', 'vote-not-synced', 'window-never-freed'];

for (const bug of seededBugs.filter(({ id }) => sized(quickest.includes(id), true))) {
  test(`the simulator finds out: ${bug.says}`, async () => {
    const found =
      bug.test === undefined
        ? ((await findBug(bug, bug.seed)) ?? (await findBug(bug, 1, 40)))
        : await failingTest(bug, bug.test);
    assert.ok(found !== undefined, bug.id);
  });
}

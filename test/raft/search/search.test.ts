// The systematic search of the core to depth 2. `npm run search` goes deeper.
// Slow: hundreds of thousands of states.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { scenarios } from './scenarios.ts';
import { search } from './search.ts';

for (const [name, scenario] of Object.entries(scenarios)) {
  test(`no history with two departures from the fair schedule breaks a rule: ${name}`, () => {
    assert.ok(search(scenario, 2) > search(scenario, 1), 'a second departure reaches new states');
  });
}

// One call at a time finds the processor's caches cold, so its cost follows the amount of code that
// it runs. These budgets keep that amount from creeping up. `npm run bench -- functions --list`
// shows which functions run; if a new one must run for every call, raise the budget.
// Slow: it starts three processes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { countedCluster } from './support/function-counts.ts';
import { temporaryDirectory } from './support/temporary-directory.ts';

const budgets = [
  { call: 'command', from: 'leader', leader: 555, follower: 358 },
  { call: 'keyed', from: 'leader', leader: 595, follower: 361 },
  { call: 'query', from: 'leader', leader: 314, follower: 127 },
  { call: 'command', from: 'follower', leader: 452, follower: 524 },
] as const;

test('a lone call runs no more functions than its budget', async (t) => {
  const library = join(import.meta.dirname, '../dist');
  const directory = temporaryDirectory(t);
  await using cluster = await countedCluster({ library, directory, isDurable: false });
  for (const { call, from, ...budget } of budgets) {
    const { leader, followers } = await cluster.count(call, from);
    const counts = { leader: leader.length, follower: followers[0]?.length ?? 0 };
    for (const role of ['leader', 'follower'] as const) {
      const said = `a ${call} from a ${from} runs ${counts[role]} functions on the ${role}`;
      assert.ok(counts[role] <= budget[role], `${said}; the budget is ${budget[role]}`);
      // A count far below the budget has missed the calls, or the budget has become slack.
      assert.ok(counts[role] >= 0.8 * budget[role], `${said}; lower the budget of ${budget[role]}`);
    }
  }
});

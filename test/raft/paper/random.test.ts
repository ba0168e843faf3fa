// Random schedules over the core: lost, repeated and reordered messages, crashes that lose unsynced
// writes, restarts, changes of the membership, transfers, snapshots. The safety rules are checked
// after every step (see `core-safety.ts`); at the end everything is healed, and the group must go
// on within a bound.

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { randomRun } from '../../support/core-schedule.ts';
import { seedsOf } from '../../support/test-size.ts';

describe('Figure 3: whatever fails, the safety rules hold, and a healed group goes on', () => {
  for (const replicaCount of [3, 5]) {
    for (const asyncStorageWrites of [false, true]) {
      // Every node stores asynchronously, so that mode gets most of the seeds.
      const seeds = asyncStorageWrites ? seedsOf(18, 7_500) : seedsOf(6, 2_500);
      const mode = asyncStorageWrites ? 'asynchronous' : 'synchronous';
      it(`with ${replicaCount} replicas and ${mode} storage${replicaCount > 3 ? ' (slow)' : ''}`, () => {
        let committed = 0;
        for (const seed of seeds) {
          try {
            committed += randomRun({ seed, replicaCount, asyncStorageWrites }).committedCount;
          } catch (error) {
            const again = `KOMMANDER_SEED=${seed} npm run soak -- test/raft/paper/random.test.ts`;
            throw new Error(`seed ${seed} fails; it comes first with ${again}`, { cause: error });
          }
        }
        assert.ok(committed > seeds.length * 10, 'the schedules leave room for work');
      });
    }
  }
});

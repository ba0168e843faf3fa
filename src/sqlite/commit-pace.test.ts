// When the many databases of one node commit. `test/sqlite/commits.test.ts` has a single one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../testing/virtual-clock.ts';
import { CommitPace, paceLimits } from './commit-pace.ts';

/** The databases of one node. A write says whether it was committed at once. */
function nodeWith(count: number) {
  const clock = virtualClock();
  const home = { clock, isRealTime: true, directory: 'state' };
  const databases = Array.from({ length: count }, () => {
    const commit = (): void => {
      pace.end();
      database.commitCount += 1;
    };
    const pace = new CommitPace(home, commit);
    const database = {
      commitCount: 0,
      write(entryCount = 1): boolean {
        if (pace.tryPostpone(entryCount)) return false;
        commit();
        return true;
      },
    };
    return database;
  });
  const writeAll = (): number => databases.filter((each) => each.write()).length;
  return { clock, databases, writeAll };
}

test('a node commits 512 batches at once, however many databases share them, and then 20 a second', () => {
  const { clock, writeAll } = nodeWith(600);
  assert.equal(writeAll(), 512);
  clock.advance(1_000);
  assert.equal(writeAll(), 20);
  clock.advance(3_600_000);
  assert.equal(writeAll(), 512);
});

test('a batch that the node has put off is committed by its age, without another batch', () => {
  const { clock, databases, writeAll } = nodeWith(600);
  const waitingCount = (): number => databases.filter((each) => each.commitCount === 0).length;
  writeAll();
  clock.advance(paceLimits.openMs - 1);
  assert.equal(waitingCount(), 88);
  clock.advance(1);
  assert.equal(waitingCount(), 0);
});

test('64 databases with 8 writes a second each commit about four times a second', () => {
  const { clock, databases, writeAll } = nodeWith(64);
  const commitsIn = (seconds: number): number => {
    for (const database of databases) database.commitCount = 0;
    for (let step = 0; step < 8 * seconds; step++) {
      writeAll();
      clock.advance(125);
    }
    return databases.reduce((sum, { commitCount }) => sum + commitCount, 0);
  };
  commitsIn(2);
  const perSecond = commitsIn(10) / 10;
  assert.ok(perSecond <= 64 * 4 + 20, `${perSecond} commits a second`);
});

test('one busy database leaves the allowance to those that are seldom written', () => {
  const { clock, databases } = nodeWith(2);
  const [busy, quiet] = databases;
  for (let ms = 0; ms < 60_000; ms++) {
    busy?.write();
    if (ms % 200 === 0) assert.equal(quiet?.write(), true);
    clock.advance(1);
  }
});

test('a database is busy after 128 entries, of which at most 16 count in a batch', () => {
  const commitCountFor = (entryCount: number): number => {
    const [database] = nodeWith(1).databases;
    for (let at = 0; at < 200; at++) database?.write(entryCount);
    return database?.commitCount ?? 0;
  };
  assert.deepEqual([1, 4, 16, 1_000].map(commitCountFor), [128, 32, 8, 8]);
});

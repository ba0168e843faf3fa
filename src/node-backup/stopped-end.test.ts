// Where a backup ends a partition whose replicas are stopped.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Roster } from '../cluster/roster.ts';
import type { LogReport } from './state.ts';
import { stillHolds, stoppedEndOf } from './stopped-end.ts';

/** @param logs the term of each entry. Only the first entry is known to be committed */
function reportsOf(logs: readonly string[], changes: Partial<LogReport> = {}): LogReport[] {
  return logs.map((log, at) => ({
    nodeId: `${at}`,
    replicaId: at + 1,
    isStopped: true,
    isChanging: false,
    currentTerm: 9,
    commitIndex: 1,
    voters: [1, 2, 3],
    votersOutgoing: [],
    termEnds: Array.from(new Set(log), (term) => ({
      term: Number(term),
      index: log.lastIndexOf(term) + 1,
    })),
    ...(at > 0 && changes),
  }));
}

/** A roster from which all replicas above `count` are removed. */
function rosterOf(count: number): Roster {
  const members = [1, 2, 3].slice(0, count).map((id) => ({ replicaId: id, firstReplicaId: id }));
  return { members, removedIdMax: 3 } as never;
}

function endOf(logs: readonly string[], changes: Partial<LogReport> = {}): number | undefined {
  return stoppedEndOf(rosterOf(3), reportsOf(logs, changes))?.index;
}

test('the end has every entry that may be committed, although no replica knows that', () => {
  assert.equal(endOf(['1', '111', '1111']), 3);
  assert.equal(endOf(['111111', '122', '1222']), 3);
});

test('the end lacks an entry on a majority that a later leader could replace (§5.4.2)', () => {
  assert.equal(endOf(['12', '12', '13']), 1);
});

test('there is no end while a quorum runs, or while it depends on what is not known', () => {
  assert.equal(endOf(['1', '1', '1'], { isStopped: false }), undefined);
  assert.equal(endOf(['11', '11', '11'], { isChanging: true }), undefined);
  assert.equal(endOf(['1', '11']), undefined);
  assert.equal(endOf(['1', '1']), 1);
});

test('a retired voter is not waited for, but may have completed a quorum', () => {
  assert.equal(stoppedEndOf(rosterOf(2), reportsOf(['1', '111']))?.index, 3);
  assert.equal(stoppedEndOf(rosterOf(1), reportsOf(['11'])), undefined);
});

test('an end holds while unchanged replicas block the quorum, and a member has its entries', () => {
  const holds = (memberCount: number, before: string[], now: string[]): boolean => {
    const end = { partitionId: 1, index: 2, term: 1, reports: reportsOf(before) };
    return stillHolds(rosterOf(memberCount), end, reportsOf(now));
  };
  assert.equal(holds(3, ['1', '11', '11'], ['1', '11']), true);
  assert.equal(holds(3, ['1', '11', '11'], ['1', '112']), false);
  assert.equal(holds(1, ['11', '11', '11'], ['11']), true);
  assert.equal(holds(1, ['1', '11', '11'], ['1']), false);
  assert.equal(holds(1, ['11', '11', '11'], ['112']), false);
});

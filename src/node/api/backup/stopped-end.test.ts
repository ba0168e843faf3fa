// Where a backup ends a partition whose replicas are stopped.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LogReport } from '../state/backup.ts';
import { stoppedEndOf } from './stopped-end.ts';

/** @param logs the term of each entry. Only the first entry is known to be committed */
function endOf(logs: readonly string[], changes: Partial<LogReport> = {}): number | undefined {
  const reports = logs.map((log, at) => ({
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
  return stoppedEndOf(reports)?.index;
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

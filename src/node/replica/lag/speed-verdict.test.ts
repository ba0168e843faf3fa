// When a replica's state machine or disk counts as much slower than those of its voters.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Lag } from '../state/lag.ts';
import { type ComparedReplica, type SpeedVerdict, speedVerdict } from './speed-verdict.ts';

type Case = Partial<Lag & ComparedReplica>;

/** The times of the voters 2, 3 and so on. Voter 1 is the replica itself, which takes 150 ns. */
function taking(...times: number[]): ComparedReplica['speeds'] {
  return [0, ...times].map((ns, at) => ({ id: at + 1, speed: { commandNs: ns, storeNs: ns } }));
}

function verdictOn(given: Case): SpeedVerdict {
  return speedVerdict(
    { wasSlower: false, slowDiskCount: 0, ...given },
    {
      own: { commandNs: 150, storeNs: 150 },
      speeds: taking(99, 99),
      isLeader: true,
      standIn: undefined,
      isMachineLimiting: true,
      isDiskSaturated: true,
      ...given,
    },
  );
}

test('a machine is slow if a replica that could stand in is much faster twice in a row', () => {
  const follower = { isLeader: false, speeds: taking(99, 150) };
  const table: [string, Case, wasSlower: boolean, isSlow: boolean][] = [
    ['the first time', { speeds: taking(150, 99) }, true, false],
    ['the second time', { wasSlower: true }, true, true],
    ['just 1.5 times as long', { wasSlower: true, speeds: taking(100, 100) }, false, false],
    ['unknown speeds', { speeds: taking(0, 0) }, false, false],
    ['a machine that holds nothing up', { isMachineLimiting: false }, false, false],
    ['a faster leader', { ...follower, standIn: 2 }, true, false],
    ['a faster follower', { ...follower, standIn: 3 }, false, false],
    ['callers that cannot turn to the leader', follower, false, false],
  ];
  for (const [name, given, ...expected] of table) {
    const { wasSlower, isSlow } = verdictOn(given);
    assert.deepEqual([wasSlower, isSlow], expected, name);
  }
});

test('a saturated disk that a majority outruns makes an offer the second time, and every fourth after', () => {
  const table: [string, Case, slowDiskCount: number, candidates?: number[], attempt?: number][] = [
    ['the first time', {}, 1],
    ['the second time', { slowDiskCount: 1 }, 2, [2, 3], 0],
    ['the third time', { slowDiskCount: 2 }, 3],
    ['the fifth time', { slowDiskCount: 4 }, 5],
    ['the sixth time', { slowDiskCount: 5 }, 6, [2, 3], 1],
    ['not saturated', { slowDiskCount: 1, isDiskSaturated: false }, 0],
    ['one of three is faster', { slowDiskCount: 1, speeds: taking(99, 100) }, 0],
    ['two of four', { slowDiskCount: 1, speeds: taking(99, 99, 0) }, 0],
    ['three of five', { slowDiskCount: 1, speeds: taking(99, 150, 99, 99) }, 2, [2, 4, 5], 0],
  ];
  for (const [name, given, count, candidates, attempt] of table) {
    const { slowDiskCount, offer } = verdictOn(given);
    assert.deepEqual([slowDiskCount, offer], [count, candidates && { candidates, attempt }], name);
  }
});

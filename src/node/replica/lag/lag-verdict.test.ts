// When a replica lags, when that lasts, and when it offers its leadership.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Lag, newLag } from '../state/lag.ts';
import {
  type Lagging,
  type LaggingReplica,
  lagVerdict,
  offerVerdict,
  type Position,
  type SurveyedReplica,
} from './lag-verdict.ts';

/** The answers of the replicas 2, 3 and so on. */
function at(...indexes: (number | undefined)[]): Position[] {
  return indexes.map((appliedIndex, place) => ({
    replicaId: place + 2,
    appliedIndex,
    canStore: true,
  }));
}

test('a replica lags if it has not applied what a peer had, and that lasts if it is stuck or goes on', () => {
  const usual = { lastApplied: 100, isRunning: true, isMigrating: false, peers: at(101) };
  const lags = { missedIndex: 101, verdictCount: 1, isStuck: false, isLasting: false };
  const table: [string, Partial<Lag & SurveyedReplica>, Lagging | undefined][] = [
    ['level with its peers', { peers: at(100, 99) }, undefined],
    ['one entry behind', {}, lags],
    ['behind the furthest peer', { peers: at(90, 150, 120) }, { ...lags, missedIndex: 150 }],
    ['without peers', { peers: [], missedIndex: 101 }, undefined],
    ['stopped', { isRunning: false }, undefined],
    ['no answer', { peers: at(undefined) }, undefined],
    ['no answer after a lag', { peers: at(undefined, 90), missedIndex: 101 }, lags],
    ['no answer, but caught up', { peers: at(undefined), missedIndex: 100 }, undefined],
    ['a lower answer after a lag', { peers: at(100), missedIndex: 101 }, undefined],
    ['nothing applied', { surveyedIndex: 100 }, { ...lags, isStuck: true, isLasting: true }],
    ['nothing applied in a migration', { surveyedIndex: 100, isMigrating: true }, lags],
    ['the ninth verdict', { verdictCount: 8 }, { ...lags, verdictCount: 9 }],
    ['the tenth verdict', { verdictCount: 9 }, { ...lags, verdictCount: 10, isLasting: true }],
    ['a long migration', { verdictCount: 9, isMigrating: true }, { ...lags, verdictCount: 10 }],
  ];
  for (const [name, given, expected] of table) {
    const lag = { ...newLag(), surveyedIndex: 99, ...given };
    assert.deepEqual(lagVerdict(lag, { ...usual, ...given }), expected, name);
  }
});

test('a leader that lags for longer than its own stalls makes an offer at every fourth verdict', () => {
  const usual = {
    lastApplied: 100,
    peers: at(101),
    isLeader: true,
    voters: [1, 2, 3, 4],
    stallElections: 1,
  };
  const full = { replicaId: 2, appliedIndex: 101, canStore: false };
  type Row = [string, Partial<Lag & LaggingReplica>, ledCount: number, number[]?, attempt?: number];
  const table: Row[] = [
    ['the first verdict', {}, 1, [2], 0],
    ['the second', { ledCount: 1 }, 2],
    ['the fourth', { ledCount: 3 }, 4],
    ['the fifth', { ledCount: 4 }, 5, [2], 1],
    ['a follower', { isLeader: false, ledCount: 4 }, 0],
    ['shorter than a stall', { verdictCount: 3, stallElections: 3.1, ledCount: 2 }, 2],
    ['as long as a stall', { verdictCount: 4, stallElections: 4 }, 1, [2], 0],
    ['the furthest first', { peers: at(101, 300, 200) }, 1, [3, 4, 2], 0],
    ['level, silent or a learner', { peers: at(100, undefined, 101, 500) }, 1, [4], 0],
    ['a peer that cannot store', { peers: [full] }, 1, [], 0],
  ];
  for (const [name, given, ledCount, candidates, attempt] of table)
    assert.deepEqual(
      offerVerdict({ verdictCount: 5, ledCount: 0, ...given }, { ...usual, ...given }),
      { ledCount, ...(candidates && { offer: { candidates, attempt } }) },
      name,
    );
});

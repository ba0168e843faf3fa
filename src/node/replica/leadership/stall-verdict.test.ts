// When a stalled leader steps down, and for whom. The leader is voter 1 of three, an election
// timeout has 20 ticks of 50 ms, and this is tick 1,000.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  idleSinceTickOf,
  type StalledLeader,
  type StallVerdict,
  stallVerdict,
  type Voter,
} from './stall-verdict.ts';

const timing = { tickMs: 50, electionTicks: 20, electionMs: 1_000 };
const commitIndex = 10;

/** A healthy voter that has just answered, and has been idle for long. */
function voter(id: number, given?: Partial<Voter>): Voter {
  return {
    id,
    nodeId: `n${id}`,
    lastSeenTick: 1_000,
    matchIndex: commitIndex,
    isRecentlyActive: true,
    awaitsSnapshot: false,
    timeoutMs: 1_000,
    isDiskFull: false,
    isReceiving: false,
    unreached: undefined,
    askedAtTick: 1_000,
    roundTripTicks: 0,
    idleSinceTick: 0,
    ...given,
  };
}

/** Voter 2 differs from voter 3 in this way. */
function second(given: Partial<Voter>): Partial<StalledLeader> {
  return { voters: [voter(2, given), voter(3)] };
}

function expectVerdicts(
  usual: Partial<StalledLeader>,
  table: readonly [string, Partial<StalledLeader>, StallVerdict][],
): void {
  const confState = { voters: [1, 2, 3], votersOutgoing: [] };
  const calm = { tickCount: 1_000, writeTicks: 0, waitedTicks: 0, commitIndex, confState };
  for (const [name, given, expected] of table) {
    const leader = { ...calm, voters: [voter(2), voter(3)], ...usual, ...given };
    assert.deepEqual(stallVerdict(timing, leader), expected, name);
  }
}

const stays: StallVerdict = { cause: undefined, successors: [], unreached: [] };

test('a leader steps down for its disk once a write has outlasted the timeouts of a quorum', () => {
  const yields: StallVerdict = { cause: 'disk', successors: [2, 3], unreached: [] };
  const joint = { voters: [1, 2, 3], votersOutgoing: [1, 3, 4] };
  const unreached = { peers: ['n1'], agoMs: 0 };
  expectVerdicts({ writeTicks: 20 }, [
    ['a write of one timeout', {}, yields],
    ['a shorter one', { writeTicks: 19 }, stays],
    ['an answer from before that', second({ askedAtTick: 999 }), stays],
    ['a voter that is slow too', { ...second({ timeoutMs: 2_000 }), writeTicks: 39 }, stays],
    ['but less so', { ...second({ timeoutMs: 2_000 }), writeTicks: 40 }, yields],
    ['a full disk', second({ isDiskFull: true }), stays],
    ['an inactive voter', second({ isRecentlyActive: false }), stays],
    ['silent for a timeout', second({ lastSeenTick: 980 }), stays],
    ['silent for less', second({ lastSeenTick: 981 }), yields],
    ['one answer', { voters: [voter(2)] }, stays],
    ['half of a joint quorum', { confState: joint }, stays],
    [
      'no outgoing successor',
      { confState: joint, voters: [2, 3, 4].map((id) => voter(id)) },
      yields,
    ],
    ['a voter with bad links', second({ unreached }), { ...yields, successors: [3, 2] }],
    ['the disk before the links', { waitedTicks: 40 }, yields],
  ]);
});

test('a leader steps down for its links once a quorum has its entry or stays idle', () => {
  const yields: StallVerdict = { cause: 'unreached', successors: [2, 3], unreached: ['n2', 'n3'] };
  const missesOne = { ...stays, unreached: ['n3'] };
  const stored = { matchIndex: commitIndex + 1 };
  expectVerdicts({ waitedTicks: 40 }, [
    ['a wait of two timeouts', {}, yields],
    ['a shorter one', { waitedTicks: 39 }, stays],
    ['idle for a timeout', { ...second({ idleSinceTick: 980 }), waitedTicks: 99 }, yields],
    ['idle for less', { ...second({ idleSinceTick: 981 }), waitedTicks: 99 }, missesOne],
    ['a voter that receives', second({ idleSinceTick: undefined }), missesOne],
    ['one that awaits a snapshot', second({ awaitsSnapshot: true }), missesOne],
    ['one with a full disk', second({ isDiskFull: true }), missesOne],
    ['a round trip of half a timeout', second({ roundTripTicks: 10 }), yields],
    ['a longer one', { ...second({ roundTripTicks: 11 }), waitedTicks: 43 }, missesOne],
    ['four such round trips', { ...second({ roundTripTicks: 11 }), waitedTicks: 44 }, yields],
    ['one has the entry', second(stored), { ...yields, unreached: ['n3'] }],
    ['all have it', { voters: [voter(2, stored), voter(3, stored)] }, stays],
  ]);
});

test('a voter stays idle only through reports that follow each other and show no write', () => {
  const last = voter(2, { askedAtTick: 981, idleSinceTick: 900 });
  const table: [string, Partial<Voter>, Voter | undefined, number | undefined][] = [
    ['the first report', {}, undefined, 1_000],
    ['within a timeout', {}, last, 900],
    ['after a timeout', { askedAtTick: 1_001 }, last, 1_001],
    ['a longer timeout', { timeoutMs: 1_001 }, last, 1_000],
    ['a shorter one', { timeoutMs: 999 }, last, 900],
    ['it receives', { isReceiving: true }, last, undefined],
    ['it did', {}, { ...last, idleSinceTick: undefined }, 1_000],
  ];
  for (const [name, answer, before, expected] of table)
    assert.equal(idleSinceTickOf(voter(2, answer), before, timing), expected, name);
});

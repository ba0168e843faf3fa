// How long a replica waits for nodes that could be stalled, and what a candidate does meanwhile.
// The replica is voter 1 of three, the configured timeout has 20 ticks, and this is tick 1,000.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LazyMap } from '../../../base/lazy-collections.ts';
import { newProgress } from '../../../raft/progress.ts';
import { emptyConfState, type ReplicaId, Role } from '../../../raft/types.ts';
import { type Delay, type ElectionTiming, newElectionTiming } from '../state/elections.ts';
import { noteDelay } from './delays.ts';
import {
  campaignVerdict,
  type ElectionFacts,
  type Elector,
  hasSlowQuorum,
  timeoutVerdict,
} from './timeout-verdict.ts';

const time = { settings: { electionTicks: 20 }, node: { tickCount: 1_000 } };
const currentTerm = 7;

interface Case extends Partial<Elector & ElectionTiming> {
  readonly lastStall?: Delay;
  /** When each connected peer was last heard. */
  readonly seen?: Readonly<Record<ReplicaId, number>>;
  /** The voters that have answered the candidate, and those that have answered the leader. */
  readonly answered?: readonly ReplicaId[];
  readonly active?: readonly ReplicaId[];
}

function inputsOf(given: Case): [ElectionFacts, Elector, ElectionTiming] {
  const { lastStall = { scale: 1, endTick: 0 }, seen = { 2: 980, 3: 980 } } = given;
  const votes = new LazyMap<ReplicaId, boolean>();
  for (const id of given.answered ?? []) votes.set(id, id === 1);
  const limits = { inflightMessagesMax: 1, inflightBytesMax: 1 };
  const active = newProgress({ nextIndex: 1, isLearner: false, isRecentlyActive: true, ...limits });
  return [
    { ...time, lastStall, lastSeenTickOf: (id) => seen[id], hears: (id) => id in seen },
    {
      id: 1,
      role: Role.follower,
      currentTerm,
      leader: 2,
      votedFor: undefined,
      votes,
      confState: { ...emptyConfState, voters: [1, 2, 3] },
      progress: new Map(given.active?.map((id) => [id, active])),
      electionElapsed: 19,
      electionScale: 1,
      ...given,
    },
    { ...newElectionTiming(), ...given },
  ];
}

function stall(scale: number, endTick: number): Case {
  return { lastStall: { scale, endTick } };
}

function expectScales(table: readonly [string, Case, number][]): void {
  for (const [name, given, scale] of table)
    assert.equal(timeoutVerdict(...inputsOf(given)), scale, name);
}

const candidate = { role: Role.candidate, leader: undefined, votedFor: 1, answered: [1] };
const leader = { role: Role.leader, leader: 1 };

test('a follower waits longer only for a connected node that may share its stalls', () => {
  expectScales([
    ['no stall', {}, 1],
    ['the same stall', stall(16, 990), 16],
    ['before the configured timeout', { ...stall(16, 990), electionElapsed: 18 }, 1],
    ['a closed connection', { ...stall(16, 990), seen: { 3: 980 } }, 1],
    ['silent for half a timeout', { ...stall(16, 990), seen: { 2: 990 } }, 16],
    ['silent for less', { ...stall(16, 990), seen: { 2: 991 } }, 1],
    ['silent from a timeout after the stall', stall(16, 960), 16],
    ['silent from later on', stall(16, 959), 1],
    ['an earlier short stall', stall(8, 900), 8],
    ['silent for nearly that stall', { ...stall(8, 800), seen: { 2: 921 } }, 8],
    ['silent for all of it', { ...stall(8, 800), seen: { 2: 920 } }, 1],
    ['a stall four of its timeouts ago', stall(8, 360), 8],
    ['a forgotten stall', stall(8, 359), 1],
    ['its candidate', { ...stall(16, 990), leader: undefined, votedFor: 3 }, 16],
    ['nobody to wait for', { ...stall(16, 990), leader: undefined }, 1],
  ]);
});

test('a replica that yields waits twice as long until its term has a leader', () => {
  const yielding = { yieldingTerm: currentTerm, leader: undefined };
  expectScales([
    ['at once', { ...yielding, electionElapsed: 0 }, 2],
    ['with a leader', { ...yielding, leader: 2 }, 1],
    ['in a later term', { ...yielding, yieldingTerm: currentTerm - 1 }, 1],
    ['in a stall', { ...yielding, ...stall(16, 990), votedFor: 2 }, 16],
  ]);
});

test('a candidate waits up to the limit while a quorum may still answer', () => {
  expectScales([
    ['one connected voter', { ...candidate, seen: { 3: 999 } }, 32],
    ['none', { ...candidate, seen: {} }, 1],
    ['a quorum has answered', { ...candidate, answered: [1, 2] }, 1],
    ['its own vote is not durable', { ...candidate, answered: [2, 3], seen: {} }, 32],
    ['pre-votes', { ...candidate, role: Role.preCandidate }, 1],
  ]);
});

test('a leader waits longer only for voters without which it lacks a quorum', () => {
  const five = { ...leader, confState: { ...emptyConfState, voters: [1, 2, 3, 4, 5] } };
  const slow = (endTick: number): Case => ({ ...leader, slowQuorum: { scale: 4, endTick } });
  expectScales([
    ['no stall', leader, 1],
    ['the same stall', { ...leader, ...stall(16, 990) }, 16],
    ['an active quorum', { ...leader, ...stall(16, 990), active: [2] }, 1],
    ['too few connected', { ...five, ...stall(16, 990), seen: { 2: 980 } }, 1],
    [
      'enough with an active one',
      { ...five, ...stall(16, 990), seen: { 2: 980 }, active: [5] },
      16,
    ],
    ['a quorum that was slow a timeout before the silence', slow(960), 4],
    ['one that was slow earlier', slow(959), 1],
    ['heard, and slow a timeout before the check', { ...slow(961), seen: { 2: 999 } }, 4],
    ['heard, and slow earlier', { ...slow(960), seen: { 2: 999 } }, 1],
  ]);
});

test('a quorum was slow if it answers a leader whose timeout is lengthened and due', () => {
  const answered = { ...leader, electionScale: 2, active: [2] };
  const table: [Case, boolean][] = [
    [answered, true],
    [{ ...answered, electionScale: 1 }, false],
    [{ ...answered, electionElapsed: 18 }, false],
    [{ ...answered, active: [] }, false],
    [{ ...answered, role: Role.follower }, false],
  ];
  for (const [given, expected] of table) {
    const [facts, raft] = inputsOf(given);
    assert.equal(hasSlowQuorum(facts, raft), expected, JSON.stringify(given));
  }
});

test('a candidate repeats its request twice per timeout, and restarts after a split vote', () => {
  const split = { answered: [1, 2], seen: { 2: 999 } };
  const table: [string, Case, ReturnType<typeof campaignVerdict>][] = [
    ['after 9 ticks', { campaignSinceTick: 991 }, 'wait'],
    ['after 10', { campaignSinceTick: 990 }, 'repeat'],
    ['after 11', { campaignSinceTick: 989 }, 'wait'],
    ['after 20', { campaignSinceTick: 980 }, 'repeat'],
    ['without contact to a quorum', { campaignSinceTick: 990, seen: {} }, 'wait'],
    ['a split vote', split, 'restart'],
    ['a voter may still answer', { answered: [1, 2] }, 'wait'],
    ['its own vote is not durable', { answered: [2, 3] }, 'wait'],
    ['it has lost the tie', { ...split, yieldingTerm: currentTerm }, 'wait'],
  ];
  for (const [name, given, expected] of table) {
    const inputs = inputsOf({ ...candidate, campaignSinceTick: 999, ...given });
    assert.equal(campaignVerdict(...inputs), expected, name);
  }
});

test('a delay of over half a timeout gets the power of two that is at least twice as long', () => {
  const table: [ticks: number, before: Delay | undefined, scale: number][] = [
    [10, undefined, 1],
    [11, undefined, 2],
    [20, undefined, 2],
    [21, undefined, 4],
    [321, undefined, 32],
    [11, { scale: 16, endTick: 980 }, 8],
    [11, { scale: 16, endTick: 979 }, 2],
  ];
  for (const [ticks, delay = { scale: 1, endTick: 0 }, scale] of table) {
    noteDelay(time, delay, ticks);
    assert.deepEqual(delay, { scale, endTick: scale > 1 ? 1_000 : 0 }, `${ticks} ticks`);
  }
});

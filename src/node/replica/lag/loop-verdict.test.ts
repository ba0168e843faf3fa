// Where the leadership of one partition goes under loads that stay on a node, or that follow the
// leader after any delay.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../../../test/support/property-seed.ts';
import { type BusyLeadership, loopVerdict } from './loop-verdict.ts';

const minuteMs = 60_000;
const tenMinutesMs = 10 * minuteMs;
/** A busy leader compares its loop after this time, and then again. */
const stepMs = 3_000;

/** Work that begins after `delayMs`, and then alternates between being busy and pausing. */
interface Job {
  readonly delayMs: number;
  readonly busyMs: number;
  readonly pauseMs: number;
}

interface World {
  readonly priorities: readonly number[];
  /** It begins anew on each leader. */
  readonly following?: Job | undefined;
  /** By node. */
  readonly own?: readonly (Job | undefined)[];
  /** So long after a move, the balancer gives the partition back to the first node. */
  readonly returnMs?: number | undefined;
  readonly hasLeaderTask?: boolean;
}

function isAtWork(job: Job | undefined, ms: number): boolean {
  if (job === undefined || ms < job.delayMs) return false;
  return (ms - job.delayMs) % (job.busyMs + job.pauseMs) < job.busyMs;
}

/** The moves that busy loops cause in an hour. The first node leads at the beginning. */
function movesIn({ priorities, following, own = [], returnMs, hasLeaderTask = false }: World) {
  const never = { offeredAtMs: -Infinity, inheritedAtMs: -Infinity };
  const nodes = priorities.map((priority, id) => ({ id, priority, busyMs: 0, ...never }));
  const moves: { atMs: number; busyMs: number; isDownwards: boolean }[] = [];
  const first = nodes[0] ?? assert.fail();
  let [leader, electedAtMs] = [first, 0];
  for (let now = stepMs; now < 60 * minuteMs; now += stepMs) {
    if (leader !== first && now - electedAtMs >= (returnMs ?? Infinity))
      [leader, electedAtMs] = [first, now];
    for (const node of nodes) {
      const isFollowed = node === leader && isAtWork(following, now - electedAtMs);
      node.busyMs = isFollowed || isAtWork(own[node.id], now) ? node.busyMs + stepMs : 0;
    }
    if (leader.busyMs === 0) continue;
    const verdict = loopVerdict({
      delayMs: 200,
      busyMs: leader.busyMs,
      priority: leader.priority,
      hasLeaderTask,
      ledMs: now - electedAtMs,
      offeredAgoMs: now - leader.offeredAtMs,
      inheritedAgoMs: now - leader.inheritedAtMs,
      voters: nodes.map(({ id, priority, busyMs, offeredAtMs }) => ({
        id,
        priority,
        ...(id !== leader.id && { peakMs: busyMs > 0 ? 200 : 1, gaveWayAgoMs: now - offeredAtMs }),
      })),
    });
    if (verdict === 'inherited') leader.inheritedAtMs = now;
    if (typeof verdict === 'string') continue;
    const successor = nodes[verdict[moves.length % verdict.length] ?? -1] ?? assert.fail();
    const isDownwards = successor.priority < leader.priority;
    moves.push({ atMs: now, busyMs: leader.busyMs, isDownwards });
    leader.offeredAtMs = now;
    [leader, electedAtMs] = [successor, now];
  }
  return moves;
}

const upTo = (msMax: number) =>
  fc.oneof(fc.nat(minuteMs), fc.integer({ min: minuteMs, max: msMax }));
const jobs = (gapMsMax: number) =>
  fc.record({
    delayMs: upTo(gapMsMax),
    busyMs: upTo(20 * minuteMs).map((ms) => ms + stepMs),
    pauseMs: upTo(gapMsMax),
  });
const maybe = <Value>(value: fc.Arbitrary<Value>) => fc.option(value, { nil: undefined, freq: 2 });
const priorities = fc.array(fc.integer({ min: 1, max: 3 }), { minLength: 3, maxLength: 5 });
const anyJob = jobs(30 * minuteMs);
const worlds = fc.record({
  priorities,
  following: maybe(anyJob),
  own: fc.array(maybe(anyJob), { maxLength: 5 }),
  returnMs: maybe(upTo(20 * minuteMs).map((ms) => ms + stepMs)),
});
const size = { numRuns: 60 };

test('under any load, a partition moves at most once in ten minutes, and downwards only after 30 s', async () => {
  const property = fc.property(worlds, (world) => {
    let lastMs = -Infinity;
    for (const { atMs, busyMs, isDownwards } of movesIn(world)) {
      assert.ok(atMs - lastMs >= tenMinutesMs, `moves at ${lastMs} and ${atMs}`);
      assert.ok(!isDownwards || busyMs >= 30_000, `downwards after ${busyMs} ms`);
      lastMs = atMs;
    }
  });
  await fc.assert(property, size);
});

test('a load that follows the leader, with gaps below ten minutes, moves the partition once', async () => {
  const property = fc.property(jobs(tenMinutesMs - 3 * stepMs), (following) => {
    assert.equal(movesIn({ priorities: [3, 3, 3], following }).length, 1);
  });
  await fc.assert(property, size);
});

test('no load moves a partition on which a leader task runs', async () => {
  const property = fc.property(worlds, (world) => {
    assert.deepEqual(movesIn({ ...world, hasLeaderTask: true }), []);
  });
  await fc.assert(property, { numRuns: 20 });
});

const lasting = (delayMs: number): Job => ({ delayMs, busyMs: Infinity, pauseMs: 0 });
const timesOf = (world: World): number[] => movesIn(world).map(({ atMs }) => atMs);

test('a leader with lasting work of its own gives way at once, or to a lower priority after 30 s', () => {
  assert.deepEqual(timesOf({ priorities: [2, 2, 3], own: [lasting(0)] }), [3_000]);
  assert.deepEqual(timesOf({ priorities: [3, 2, 2], own: [lasting(0)] }), [30_000]);
  assert.deepEqual(timesOf({ priorities: [3, 0, 0], own: [lasting(0)] }), []);
});

test('a successor with work of its own gives way after ten minutes, if its predecessor is still busy', () => {
  const own = [lasting(0), lasting(minuteMs)];
  assert.deepEqual(timesOf({ priorities: [3, 3, 3, 3, 3], own }), [3_000, 603_000]);
});

const busy: BusyLeadership = {
  delayMs: 200,
  busyMs: 3_000,
  priority: 3,
  hasLeaderTask: false,
  ledMs: tenMinutesMs,
  offeredAgoMs: Infinity,
  inheritedAgoMs: Infinity,
  voters: [
    { id: 1, priority: 3 },
    { id: 2, priority: 3, peakMs: 1, gaveWayAgoMs: 5_000 },
    { id: 3, priority: undefined, peakMs: 0 },
  ],
};

test('what a voter has given away does not hold back an older leadership', () => {
  assert.deepEqual(loopVerdict(busy), [2, 3]);
  assert.equal(loopVerdict({ ...busy, ledMs: tenMinutesMs - 1 }), 'inherited');
});

test('an offer that was not taken is repeated', () => {
  assert.deepEqual(loopVerdict({ ...busy, offeredAgoMs: 3_000 }), [2, 3]);
});

test('a leader stays unless a majority is much quicker', () => {
  const voters = busy.voters.with(2, { id: 3, priority: 3, peakMs: 50 });
  assert.equal(loopVerdict({ ...busy, voters }), 'stay');
});

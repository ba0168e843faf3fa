// The due times of cron expressions, and what the policies make of them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runsMax, type ScheduleView } from '../schedule-state.ts';
import { dueTimesOf, nextStep, type SchedulePolicy } from './plan.ts';

const minuteMs = 60_000;
const at = (minute: number): number => Date.UTC(2026, 0, 1) + minute * minuteMs;
const runOf = (minute: number, attempt = 1) => ({
  dueMs: at(minute),
  startedMs: at(minute),
  attempt,
  token: 1,
  nodeId: 'a',
});

/** The minutes of the run that begins and of the next due time, when minute 10 is planned. */
function plan(
  nowMinute: number,
  { cron = '*/5 * * * *', ...view }: Partial<ScheduleView> = {},
  changes: Partial<SchedulePolicy> = {},
): (number | undefined)[] | undefined {
  const policy = { missed: 'latest', overlap: 'wait', interrupted: 'repeat' } as const;
  const times = { nowMs: at(nowMinute), throughMs: at(5), nextMs: at(10) };
  const step = nextStep(
    { ...times, running: [], interrupted: [], ...view } as ScheduleView,
    dueTimesOf(cron, 'UTC'),
    { ...policy, missedAfterMs: minuteMs, ...changes },
  );
  return step && [step.dueMs, step.nextMs].map((ms) => ms && (ms - at(0)) / minuteMs);
}

function inBerlin(cron: string, from: string, count: number): string[] {
  const times = dueTimesOf(cron, 'Europe/Berlin');
  let ms = Date.parse(from);
  return Array.from({ length: count }, () => {
    ms = times.nextAfter(ms);
    assert.equal(times.latest(ms), ms);
    return new Date(ms).toISOString().slice(8, 16);
  });
}

test('a time of day runs once when daylight saving leaves it out or repeats it', () => {
  const cron = '30 2,14 * * *';
  assert.deepEqual(inBerlin(cron, '2027-03-28T00:00Z', 2), ['28T01:00', '28T12:30']);
  assert.deepEqual(inBerlin(cron, '2027-10-31T00:00Z', 2), ['31T00:30', '31T13:30']);
});

test('an interval keeps its pace through the changes of daylight saving', () => {
  for (const day of ['2027-03-28', '2027-10-31'])
    assert.deepEqual(
      inBerlin('30 * * * *', `${day}T00:00Z`, 3).map((text) => text.slice(3)),
      ['00:30', '01:30', '02:30'],
    );
});

test('a due time that is only late runs under every policy for missed runs', () => {
  assert.equal(plan(9.99), undefined);
  for (const missed of ['latest', 'all', 'skip'] as const) {
    assert.deepEqual(plan(11, {}, { missed }), [10, 15]);
    assert.deepEqual(plan(19, {}, { missed, missedAfterMs: 10 * minuteMs }), [10, 15]);
  }
});

test('of missed due times the latest runs, or all, or only one that is not missed itself', () => {
  assert.deepEqual(plan(33), [30, 35]);
  assert.deepEqual(plan(33, {}, { missed: 'all' }), [10, 15]);
  assert.deepEqual(plan(33, {}, { missed: 'skip' }), [undefined, 35]);
  assert.deepEqual(plan(30.5, {}, { missed: 'skip' }), [30, 35]);
});

test('a time that is due during a run waits, is skipped, or runs beside a limited number', () => {
  const running = [runOf(5)];
  assert.equal(plan(10, { running }), undefined);
  assert.deepEqual(plan(10, { running }, { overlap: 'skip' }), [undefined, 15]);
  assert.deepEqual(plan(10, { running }, { overlap: 'allow' }), [10, 15]);
  const many = Array.from({ length: runsMax }, () => runOf(5));
  assert.equal(plan(10, { running: many }, { overlap: 'allow' }), undefined);
  const madeUp = [{ ...runOf(5), startedMs: at(30) }];
  assert.equal(plan(30, { running: madeUp }, { overlap: 'skip', missed: 'all' }), undefined);
});

test('an interrupted run is repeated twice, unless a policy skips it', () => {
  assert.deepEqual(plan(30, { interrupted: [runOf(5, 2)] }), [5, 10]);
  assert.deepEqual(plan(6, { interrupted: [runOf(5, 3)] }), [undefined, 10]);
  assert.deepEqual(plan(6, { interrupted: [runOf(5)] }, { interrupted: 'skip' }), [undefined, 10]);
  assert.deepEqual(plan(7, { interrupted: [runOf(5)] }, { missed: 'skip' }), [undefined, 10]);
});

test('a time of day runs once although the callers have different time zone data', () => {
  // Another caller has planned minute 10 for what this caller finds an hour later, or earlier.
  assert.deepEqual(plan(10, { cron: '10 1 * * *' }), [10, 25 * 60 + 10]);
  assert.deepEqual(plan(10, { cron: '10 23 * * *' }), [10, 23 * 60 + 10]);
});

// Refused callers in the log: all are counted, and none can flood it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../testing/virtual-clock.ts';
import { HttpRefusals } from './refusals.ts';

test('an address is reported at once, and then at most once a minute with how often it came', () => {
  const clock = virtualClock();
  const reports: unknown[][] = [];
  const refusals = new HttpRefusals(clock, ({ fields }) => {
    reports.push([clock.monotonicMs(), fields.address, fields.count]);
  });
  refusals.count('10.0.0.1', 'no-token');
  clock.advance(50_000);
  for (let at = 0; at < 1_000; at++) refusals.count('10.0.0.1', 'wrong-token');
  refusals.count('10.0.0.2', 'no-token');
  refusals.count('10.0.0.2', 'no-token');
  assert.deepEqual(reports.splice(0), [
    [0, '10.0.0.1', 1],
    [50_000, '10.0.0.2', 1],
  ]);
  clock.advance(600_000);
  assert.deepEqual(reports.splice(0), [
    [60_000, '10.0.0.1', 1_000],
    [120_000, '10.0.0.2', 1],
  ]);
  assert.equal(clock.timerCount, 0, 'when all is quiet nothing waits');
  refusals.count('10.0.0.1', 'no-token');
  refusals.count('10.0.0.1', 'no-token');
  refusals.close();
  assert.deepEqual(
    reports.map(([, , count]) => count),
    [1, 1],
  );
  assert.equal(clock.timerCount, 0);
});

test('addresses beyond 256 are counted together', () => {
  const clock = virtualClock();
  const reports: unknown[][] = [];
  const refusals = new HttpRefusals(clock, ({ fields: { address, count } }) => {
    reports.push([address, count]);
  });
  for (let at = 0; at < 10_000; at++) refusals.count(`fd00::${at.toString(16)}`, 'no-token');
  assert.equal(reports.length, 257);
  assert.deepEqual(reports.at(-1), ['others', 1]);
  clock.advance(60_000);
  assert.deepEqual(reports.at(-1), ['others', 10_000 - 257]);
  assert.equal(reports.length, 258);
});

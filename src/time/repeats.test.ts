// What a log gets of events that say the same again and again.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ObservedEvent } from '../ports/observer.ts';
import { virtualClock } from '../testing/virtual-clock.ts';
import { kindsMax, limitRepeats } from './repeats.ts';

const quietMs = 1_000;

function limited() {
  const clock = virtualClock();
  const told: string[] = [];
  const observer = limitRepeats(
    ({ name, fields }) => {
      told.push(`${name} ${JSON.stringify(fields)}`);
    },
    { clock, quietMs },
  );
  const report = (
    level: ObservedEvent['level'],
    name: string,
    fields: ObservedEvent['fields'] = {},
  ): void => observer({ level, name, fields });
  /** What was told since the last call. */
  const take = (): string[] => told.splice(0);
  return { clock, observer, report, take };
}

test('a warning is told at once; while it repeats, its latest state with a count, once per quiet time', () => {
  const { clock, report, take } = limited();
  for (let at = 1; at <= 5; at++) report('warn', 'late', { at });
  assert.deepEqual(take(), ['late {"at":1}']);
  clock.advance(quietMs);
  assert.deepEqual(take(), ['late {"at":5,"unreportedCount":3}']);
  report('warn', 'late', { at: 6 });
  clock.advance(quietMs - 1);
  assert.deepEqual(take(), []);
  clock.advance(1);
  assert.deepEqual(take(), ['late {"at":6}']);
});

test('a warning that has ended is new when it comes again, and leaves no timer', () => {
  const { clock, report, take } = limited();
  report('error', 'broken');
  clock.advance(quietMs);
  assert.equal(clock.timerCount, 0);
  report('error', 'broken');
  assert.deepEqual(take(), ['broken {}', 'broken {}']);
});

test('warnings about different peers and partitions do not hide one another', () => {
  const { report, take } = limited();
  const subjects = [{ peer: 'b' }, { from: 'c' }, { partitionId: 1 }, { partitionId: 2 }];
  for (const subject of [...subjects, ...subjects]) report('warn', 'drift', subject);
  assert.equal(take().length, subjects.length);
});

test('news are told at once, after what was held back about the same peer', () => {
  const { report, take } = limited();
  report('warn', 'lost', { peer: 'b' });
  report('info', 'found', { peer: 'b' });
  report('warn', 'lost', { peer: 'b' });
  report('warn', 'lost', { peer: 'c' });
  report('warn', 'lost', { peer: 'c' });
  report('info', 'found', { peer: 'b' });
  report('debug', 'detail', { peer: 'c' });
  assert.deepEqual(take(), [
    'lost {"peer":"b"}',
    'found {"peer":"b"}',
    'lost {"peer":"c"}',
    'lost {"peer":"b"}',
    'found {"peer":"b"}',
    'detail {"peer":"c"}',
  ]);
});

test('only so many kinds are told apart, and those beyond them are counted together', () => {
  const { clock, report, take } = limited();
  for (let at = 0; at < kindsMax + 50; at++) report('warn', 'refused', { address: `10.0.0.${at}` });
  assert.equal(take().length, kindsMax + 1);
  clock.advance(quietMs);
  const last = `10.0.0.${kindsMax + 49}`;
  assert.deepEqual(take(), [`refused {"address":"${last}","unreportedCount":48}`]);
});

test('what is held back is told before the process ends, with what was counted elsewhere', () => {
  const { observer, report, take } = limited();
  for (const unreportedCount of [0, 7, 2]) report('warn', 'refused', { unreportedCount });
  take();
  observer.flush();
  observer.flush();
  assert.deepEqual(take(), ['refused {"unreportedCount":10}']);
});

test('an observer that throws while nobody listens does not end the process', () => {
  const clock = virtualClock();
  const observer = limitRepeats(
    () => {
      throw new Error('no room');
    },
    { clock, quietMs },
  );
  for (let at = 0; at < 2; at++) observer({ level: 'warn', name: 'late', fields: {} });
  clock.advance(quietMs);
});

test('without an observer it is refused at once', () => {
  for (const none of [undefined, {}, 'log']) {
    assert.throws(() => limitRepeats(none as never), {
      name: 'KommanderError',
      code: 'INVALID_ARGUMENT',
      details: { argument: 'observer' },
    });
  }
});

test('no failed timer is omitted', () => {
  const { report, take } = limited();
  for (const id of 'abc') report('warn', 'timer-failed', { partitionId: 1, id });
  assert.equal(take().length, 3);
});

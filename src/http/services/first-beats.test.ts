// Queries that share one timer each get their beat at their own time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { FirstBeats } from './first-beats.ts';

test('each query that still waits gets one beat after its own start', () => {
  const clock = virtualClock();
  const beats = new FirstBeats(clock, { beatMs: 250 });
  const startMs = clock.monotonicMs();
  const timesMs: number[] = [];
  const addQuery = (): (() => void) => {
    const onBeat = (): void => void timesMs.push(clock.monotonicMs() - startMs);
    beats.add(onBeat);
    return onBeat;
  };
  beats.delete(addQuery());
  for (const pauseMs of [100, 50, 1_000]) {
    clock.advance(pauseMs);
    addQuery();
  }
  clock.advance(1_000);
  assert.deepEqual(timesMs, [350, 400, 1_400]);
});

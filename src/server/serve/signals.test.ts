// When a signal ends a program in order, and when at once.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { onEndSignals } from './signals.ts';

test('the first signal ends a program in order; another, or the same half a second later, at once', () => {
  for (const [second, afterMs, isAtOnce] of [
    ['SIGINT', 499, false],
    ['SIGINT', 500, true],
    ['SIGTERM', 0, true],
  ] as const) {
    const clock = virtualClock();
    const calls: string[] = [];
    const listening = onEndSignals(clock, {
      end: (signal) => calls.push(signal),
      endNow: () => calls.push('now'),
    });
    process.emit('SIGINT', 'SIGINT');
    clock.advance(afterMs);
    process.emit(second, second);
    listening[Symbol.dispose]();
    assert.deepEqual(calls, isAtOnce ? ['SIGINT', 'now'] : ['SIGINT']);
  }
});

// The real clock, except that long timers never fire. A test that uses it cannot pass by waiting
// one out, and needs no short deadline to show that.

import type { Clock } from '../../src/ports/clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';

export const shortTimers: Clock = {
  ...systemClock,
  setTimer: (delayMs, callback) =>
    systemClock.setTimer(delayMs, delayMs < 20_000 ? callback : () => {}),
};

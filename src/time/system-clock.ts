// The system clock: the only code of the library that reads the real time or sets a real timer.
// Everything else gets a `Clock`, so that tests and the simulator can replace it.

import { invalidArgument } from '../base/errors.ts';
import { timerMsMax } from '../base/option-table.ts';
import { withHostSources } from '../base/sources.ts';
import type { Clock, Timer } from '../ports/clock.ts';

/** The real time of this host. Timers do not keep the process alive and never fire early. */
export const systemClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => withHostSources(dateNow),
  setTimer,
  defer: (callback) => {
    setImmediate(callback);
  },
  keepAlive() {
    const interval = setInterval(() => {}, timerMsMax);
    return { cancel: () => clearInterval(interval) };
  },
};

/** Timers that keep the process alive, for a wait during which nothing else may do so. */
export const foregroundTimers: Pick<Clock, 'setTimer'> = {
  setTimer(delayMs, callback) {
    const timeout = setTimeout(callback, delayMs);
    return { cancel: () => clearTimeout(timeout) };
  },
};

function dateNow(): number {
  return Date.now();
}

function setTimer(delayMs: number, callback: () => void): Timer {
  if (!(Number.isFinite(delayMs) && delayMs >= 0))
    throw invalidArgument('delayMs', 'a timer needs a finite number of milliseconds, 0 or more');
  const dueMs = performance.now() + delayMs;
  let timeout = arm(delayMs);
  return { cancel: () => clearTimeout(timeout) };

  function arm(restMs: number): NodeJS.Timeout {
    return setTimeout(fire, Math.min(Math.ceil(restMs), timerMsMax)).unref();
  }

  // Node.js counts timers in whole milliseconds of a clock that it reads once per turn, so a timer
  // may fire up to a millisecond early.
  function fire(): void {
    const restMs = dueMs - performance.now();
    if (restMs > 0) timeout = arm(restMs);
    else callback();
  }
}

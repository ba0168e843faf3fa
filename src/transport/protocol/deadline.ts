// A timeout for waiting on another node, which tolerates stalls of this process. If this process
// was suspended or overloaded, the answer may have arrived but not been read yet, so the stall must
// not count against the peer. Otherwise a node under load never finishes starting: it gives up
// every connection just before it reads the answer.

import type { Clock, Timer } from '../../ports/clock.ts';

/**
 * A timeout is a chain of this many shorter timers, so that the event loop reads pending input
 * between them. A handshake needs fewer turns of the event loop than this.
 */
const partCount = 8;

/**
 * Calls `callback` after `delayMs`, or later if this process could not read for part of that time.
 */
export function setDeadline(clock: Clock, delayMs: number, callback: () => void): Timer {
  const partMs = delayMs / partCount;
  let partsLeft = partCount;
  let timer = wait();
  return { cancel: () => timer.cancel() };

  function wait(): Timer {
    const dueMs = clock.monotonicMs() + partMs;
    return clock.setTimer(partMs, () => {
      partsLeft -= 1;
      // After a stall, timers run before input is read. So the last part is repeated if it ends
      // late, but only once.
      const isLate = clock.monotonicMs() - dueMs > partMs;
      if (partsLeft > 0 || (partsLeft === 0 && isLate)) timer = wait();
      else callback();
    });
  }
}

// Timeouts for what other nodes have to do. A process that was suspended or is overloaded has not
// yet read what arrived in the meantime, and that time must not count. Otherwise a node under load
// never finishes starting: it gives up every connection just before it reads the answer.

import type { Clock, Timer } from '../../ports/clock.ts';

/**
 * A timeout runs in parts, and between two parts everything that has arrived is read. A handshake
 * takes fewer turns of the event loop than there are parts.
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
      // After a pause, timers run before input is read. So the last part is repeated if it ends
      // late, but only once.
      const isLate = clock.monotonicMs() - dueMs > partMs;
      if (partsLeft > 0 || (partsLeft === 0 && isLate)) timer = wait();
      else callback();
    });
  }
}

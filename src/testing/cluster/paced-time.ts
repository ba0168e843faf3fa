// The time of a test cluster. It passes by itself, so that a test awaits calls as any program does,
// but in steps of a fixed length: on a busy machine it slows down, and no timeout strikes because
// of the load. A test can also make it pass faster, or skip a part of it.

import { nextTurn } from '../../base/sleep.ts';
import type { Clock } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { virtualClock } from '../virtual-clock.ts';

/** Milliseconds that pass at most in one turn of the event loop. */
const stepMs = 5;
/**
 * The most turns of the event loop that a step waits for messages. Under a steady load of writes,
 * the messages never end.
 */
const turnsPerStepMax = 16;

export interface PacedTime {
  readonly clock: Clock;
  /**
   * Lets up to `ms` pass, but at most one step, and waits for the messages that this causes.
   *
   * @returns the milliseconds of the step
   */
  step(ms?: number): Promise<number>;
  /** Moves the time without running anything, as if all processes had been suspended. */
  skip(ms: number): void;
  stop(): void;
}

export function pacedTime(): PacedTime {
  const time = virtualClock({ wallMs: systemClock.wallMs() });
  const keepAlive = systemClock.keepAlive?.();
  let deferredCount = 0;
  let timer = systemClock.setTimer(stepMs, pace);

  function pace(): void {
    timer = systemClock.setTimer(stepMs, pace);
    time.advance(stepMs);
  }

  return {
    clock: {
      monotonicMs: () => time.monotonicMs(),
      wallMs: () => time.wallMs(),
      setTimer: (delayMs, callback) => time.setTimer(delayMs, callback),
      defer(callback) {
        deferredCount += 1;
        systemClock.defer(() => {
          deferredCount -= 1;
          callback();
        });
      },
    },
    async step(ms = stepMs) {
      time.advance(Math.min(ms, stepMs));
      for (let turn = 0; turn < turnsPerStepMax; turn++) {
        await nextTurn(systemClock);
        if (deferredCount === 0) break;
      }
      return Math.min(ms, stepMs);
    },
    skip: (ms) => time.stall(ms),
    stop() {
      timer.cancel();
      keepAlive?.cancel();
    },
  };
}

// The clock of one simulated process. The process sees the shared virtual time, but it can be
// paused (SIGSTOP, a blocked event loop) or die, its oscillator is a little off, and its wall clock
// is wrong. Every event of the process passes through this clock. Events that fall due during a
// pause happen when it ends, timers first, as in Node.js.

import type { Clock, Timer } from '../../../ports/clock.ts';

export interface ProcessClock extends Clock {
  /** Delivers input from outside: now, when the process continues, or never. */
  input(callback: () => void): void;
  /** Holds all events of this process. On a suspended host, the monotonic clock stops too. */
  pause(how?: { readonly isSuspended: boolean }): void;
  /** Ends a pause, and runs the late timers and then the waiting input. */
  resume(): void;
  /** Nothing will ever happen in this process again. */
  kill(): void;
  /** Moves the wall clock alone by `byMs`, which may be negative. */
  jumpWall(byMs: number): void;
  readonly isPaused: boolean;
  readonly isDead: boolean;
}

export interface ProcessClockOptions {
  readonly time: Clock;
  /** Called before anything happens in the process. */
  readonly onActivity: () => void;
  /** How far the wall clock is from the true one, in milliseconds. */
  readonly wallOffsetMs: number;
  /** Seconds that this process counts in a true second. */
  readonly rate: number;
}

/** Makes the clock of a running process. */
export function processClock(options: ProcessClockOptions): ProcessClock {
  const { time, onActivity, rate } = options;
  const startMs = time.monotonicMs();
  let wallOffsetMs = options.wallOffsetMs;
  let state: 'running' | 'paused' | 'dead' = 'running';
  let suspendedAtMs: number | undefined;
  let suspendedMs = 0;
  let timers: (() => void)[] = [];
  let input: (() => void)[] = [];

  function callWhenAble(callback: () => void, held: 'timers' | 'input'): void {
    if (state === 'running') {
      onActivity();
      callback();
    } else if (state === 'paused') {
      if (held === 'timers') timers.push(callback);
      else input.push(callback);
    }
  }

  return {
    monotonicMs: () =>
      startMs + ((suspendedAtMs ?? time.monotonicMs()) - suspendedMs - startMs) * rate,
    wallMs: () => time.wallMs() + wallOffsetMs,
    setTimer(delayMs, callback) {
      let isCancelled = false;
      let knownSuspendedMs = suspendedMs;
      const arm = (trueMs: number): Timer =>
        time.setTimer(trueMs, () => callWhenAble(fire, 'timers'));
      const dueMs = time.monotonicMs() - suspendedMs + delayMs / rate;
      const fire = (): void => {
        if (isCancelled) return;
        // If the host was suspended meanwhile, its monotonic clock stood still, so wait for the
        // rest.
        if (knownSuspendedMs === suspendedMs) return callback();
        knownSuspendedMs = suspendedMs;
        timer = arm(Math.max(0, dueMs + suspendedMs - time.monotonicMs()));
      };
      // Rounding could swallow a tiny delay, and a wait for the rest of a deadline would never end.
      let timer = arm(delayMs > 0 ? Math.max(delayMs / rate, 1e-6) : 0);
      return {
        cancel() {
          isCancelled = true;
          timer.cancel();
        },
      };
    },
    defer: (callback) => time.defer(() => callWhenAble(callback, 'input')),
    input: (callback) => callWhenAble(callback, 'input'),
    pause(how) {
      if (state !== 'running') return;
      state = 'paused';
      if (how?.isSuspended) suspendedAtMs = time.monotonicMs();
    },
    resume() {
      if (state !== 'paused') return;
      state = 'running';
      if (suspendedAtMs !== undefined) suspendedMs += time.monotonicMs() - suspendedAtMs;
      suspendedAtMs = undefined;
      const due = [...timers, ...input];
      timers = [];
      input = [];
      for (const callback of due) time.defer(() => callWhenAble(callback, 'input'));
    },
    kill() {
      state = 'dead';
      timers = [];
      input = [];
    },
    jumpWall(byMs) {
      wallOffsetMs += byMs;
    },
    get isPaused() {
      return state === 'paused';
    },
    get isDead() {
      return state === 'dead';
    },
  };
}

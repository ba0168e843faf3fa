// A clock that stands still until it is told to move, so tests and the simulator run hours in
// milliseconds, always in the same order. Timers fire in the order of their times, and equal timers
// in the order in which they were set. Deferred callbacks run before any later timer. Nothing here
// waits for real input or a real disk.

import { assert, must } from '../base/assert.ts';
import { nextTurn } from '../base/sleep.ts';
import type { Clock, Timer } from '../ports/clock.ts';
import { systemClock } from '../time/system-clock.ts';

/** More callbacks at one instant mean that the code under test never comes to rest. */
const callbacksPerInstantMax = 1_000_000;

/** Steps between two turns of the real event loop, which must still handle signals and I/O. */
export const usualStepsPerTurn = 256;

/** A `Clock` whose time is moved by hand. */
export interface VirtualClock extends Clock {
  /**
   * Moves time on by `durationMs` (0 or more) and runs everything that falls due, without giving
   * promises a chance in between.
   *
   * @throws what a callback throws; time then stands where it was thrown
   */
  advance(durationMs: number): void;
  /** As `advance`, but lets promises settle after every callback: for code that waits. */
  run(durationMs: number): Promise<void>;
  /** Runs what is due now, with its deferred callbacks and promises. Time stands still. */
  settle(): Promise<void>;
  /** Moves time on without running anything, as in a blocked process: timers then fire late. */
  stall(durationMs: number): void;
  /** Moves the wall clock alone by `byMs`, which may be negative. */
  jumpWall(byMs: number): void;
  /** Timers that are set and neither fired nor cancelled. */
  readonly timerCount: number;
}

/** Where a virtual clock starts. */
export interface VirtualClockOptions {
  /** Milliseconds on the monotonic clock (default 0). */
  readonly monotonicMs?: number;
  /** Milliseconds since 1970 on the wall clock (default 2026-01-01T00:00:00Z). */
  readonly wallMs?: number;
  /**
   * Called by `run` and `settle` after every callback, once promises have settled. An error that it
   * throws ends the run.
   */
  readonly afterStep?: () => void;
}

/** Makes a clock that stands still. */
export function virtualClock(options: VirtualClockOptions = {}): VirtualClock {
  return virtualClockWithTurns(options, usualStepsPerTurn);
}

/** @param stepsPerTurn after so many steps, `run` and `settle` give the real event loop a turn */
export function virtualClockWithTurns(
  options: VirtualClockOptions,
  stepsPerTurn: number,
): VirtualClock {
  const {
    monotonicMs: startMs = 0,
    wallMs: wallStartMs = Date.UTC(2026, 0, 1),
    afterStep,
  } = options;
  assert(Number.isSafeInteger(wallStartMs), 'the wall clock counts whole milliseconds');
  let nowMs = startMs;
  let wallOffsetMs = wallStartMs - startMs;
  let timerCount = 0;
  let timersSet = 0;
  /** Counted by each clock, so that real turns fall at the same steps whatever has run before. */
  let stepCount = 0;
  let deferred: (() => void)[] = [];
  /** This turn's deferred callbacks, in reverse order. What they defer runs in the next turn. */
  let turn: (() => void)[] = [];
  const heap: ScheduledTimer[] = [];

  function setTimer(delayMs: number, callback: () => void): Timer {
    assert(delayMs >= 0, 'a delay is not negative');
    assert(Number.isFinite(delayMs), 'a delay is finite');
    const timer: ScheduledTimer = { dueMs: nowMs + delayMs, order: timersSet++, callback };
    timerCount += 1;
    push(heap, timer);
    return {
      cancel() {
        if (timer.callback !== undefined) timerCount -= 1;
        timer.callback = undefined;
      },
    };
  }

  function nextTimer(): ScheduledTimer | undefined {
    while (heap[0] !== undefined && heap[0].callback === undefined) pop(heap);
    return heap[0];
  }

  /** Takes the next callback that is due at `nowMs`. */
  function takeDue(): (() => void) | undefined {
    const continued = turn.pop();
    if (continued !== undefined) return continued;
    const timer = nextTimer();
    // A timer that fell due before now is late and goes first, as after a blocked loop in Node.
    if (timer !== undefined && (timer.dueMs < nowMs || deferred.length === 0)) {
      return timer.dueMs <= nowMs ? takeTimer(timer) : undefined;
    }
    turn = deferred.reverse();
    deferred = [];
    return turn.pop();
  }

  function takeTimer(timer: ScheduledTimer): () => void {
    pop(heap);
    const callback = must(timer.callback, 'a cancelled timer is not taken');
    timer.callback = undefined;
    timerCount -= 1;
    return callback;
  }

  /** The callbacks due up to and including `endMs`, each with time standing at its instant. */
  function* due(endMs: number): Generator<() => void> {
    for (let count = 0; ;) {
      const callback = takeDue();
      if (callback !== undefined) {
        count += 1;
        assert(count <= callbacksPerInstantMax, 'the code under test comes to rest');
        yield callback;
        continue;
      }
      const timer = nextTimer();
      if (timer === undefined || timer.dueMs > endMs) break;
      nowMs = timer.dueMs;
      count = 0;
    }
    nowMs = Math.max(nowMs, endMs);
  }

  async function runUntil(endMs: number): Promise<void> {
    await promisesSettled(++stepCount % stepsPerTurn === 0);
    for (const callback of due(endMs)) {
      callback();
      await promisesSettled(++stepCount % stepsPerTurn === 0);
      afterStep?.();
    }
  }

  return {
    monotonicMs: () => nowMs,
    wallMs: () => Math.floor(nowMs + wallOffsetMs),
    setTimer,
    defer: (callback) => {
      deferred.push(callback);
    },
    advance(durationMs) {
      for (const callback of due(endOf(nowMs, durationMs))) callback();
    },
    run: (durationMs) => runUntil(endOf(nowMs, durationMs)),
    settle: () => runUntil(nowMs),
    stall(durationMs) {
      nowMs = endOf(nowMs, durationMs);
    },
    jumpWall(byMs) {
      assert(Number.isSafeInteger(byMs), 'the wall clock jumps by whole milliseconds');
      wallOffsetMs += byMs;
    },
    get timerCount() {
      return timerCount;
    },
  };
}

interface ScheduledTimer {
  readonly dueMs: number;
  readonly order: number;
  /** Undefined when it was cancelled or has fired. */
  callback: (() => void) | undefined;
}

function endOf(nowMs: number, durationMs: number): number {
  assert(durationMs >= 0, 'time does not go back');
  return nowMs + durationMs;
}

/**
 * Resolves when all promises that need no input have settled. A tick that is requested from a
 * microtask runs only when the queue of microtasks is empty. A turn of the real event loop would do
 * the same, at five times the cost.
 */
async function promisesSettled(isRealTurn: boolean): Promise<void> {
  if (isRealTurn) {
    await nextTurn(systemClock);
    return;
  }
  // The caller may run in a tick. After this await it runs in a microtask, so the next tick comes
  // after all others.
  await Promise.resolve();
  await new Promise<void>((resolve) => process.nextTick(resolve));
}

function isBefore(a: ScheduledTimer, b: ScheduledTimer): boolean {
  return a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.order < b.order);
}

function push(heap: ScheduledTimer[], timer: ScheduledTimer): void {
  let at = heap.length;
  heap.push(timer);
  while (at > 0) {
    const parentAt = (at - 1) >>> 1;
    const parent = heap[parentAt] as ScheduledTimer;
    if (!isBefore(timer, parent)) break;
    heap[at] = parent;
    at = parentAt;
  }
  heap[at] = timer;
}

function pop(heap: ScheduledTimer[]): void {
  const last = must(heap.pop(), 'an empty heap is not popped');
  if (heap.length === 0) return;
  let at = 0;
  for (;;) {
    let childAt = at * 2 + 1;
    const left = heap[childAt];
    if (left === undefined) break;
    const right = heap[childAt + 1];
    if (right !== undefined && isBefore(right, left)) childAt += 1;
    const child = heap[childAt] as ScheduledTimer;
    if (!isBefore(child, last)) break;
    heap[at] = child;
    at = childAt;
  }
  heap[at] = last;
}

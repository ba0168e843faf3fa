// The time of a node. Only `time/system-clock.ts` reads the real time; the simulator has its own
// clock. Timeouts use the monotonic clock; timestamps come from the wall clock.

/** A running timer. */
export interface Timer {
  /**
   * Prevents the callback from running. Does nothing if it has run or the timer is cancelled
   * already.
   */
  cancel(): void;
}

/**
 * The source of a node's time and timers. The default is `systemClock`; a test can pass one that it
 * advances itself.
 */
export interface Clock {
  /** Milliseconds on a clock that never goes back; fractions allowed. */
  monotonicMs(): number;
  /** Milliseconds since 1970 on the wall clock, which may jump. An integer. */
  wallMs(): number;
  /**
   * Calls `callback` once, after at least `delayMs` and never synchronously. Does not keep the
   * process alive.
   *
   * @param delayMs 0 or more, and finite; otherwise it throws
   */
  setTimer(delayMs: number, callback: () => void): Timer;
  /**
   * Calls `callback` once, after input that is already waiting was handled (`setImmediate` in
   * Node.js).
   */
  defer(callback: () => void): void;
  /**
   * Keeps the process alive until the returned timer is cancelled. An open node calls this method,
   * whatever its transport. Clocks for tests leave the method out.
   */
  keepAlive?(): Timer;
}

/**
 * Hybrid logical time, packed into one safe integer to avoid allocations. Later timestamps are
 * greater. A new timestamp is greater than all that its node has created or received before.
 */
export type Timestamp = number;

/** The hybrid logical clock of a node (Kulkarni et al. 2014). */
export interface HybridClock {
  /**
   * A timestamp greater than all that this clock has returned or observed.
   *
   * @param count how many events take the returned timestamp and the following ones (default 1)
   */
  now(count?: number): Timestamp;
  /**
   * Merges a peer's timestamp.
   *
   * @throws CLOCK_DRIFT the timestamp is too far ahead of the local wall clock, and was not merged
   */
  observe(remote: Timestamp): void;
}

// Bounds the time for which many pieces of work, together, keep the event loop from timers and I/O.

/** The time that may be spent between two turns of the event loop. */
export class TimeBudget {
  /**
   * Set when the time is used up, and resolved once the event loop has had a turn. Work should not
   * begin meanwhile.
   */
  pause: Promise<void> | undefined;
  readonly #clock: { defer(callback: () => void): void };
  #leftMs: number = sliceMs;

  constructor(clock: { defer(callback: () => void): void }) {
    this.#clock = clock;
  }

  /**
   * Charges time to the budget, which is refilled only after a pause. So light work occasionally
   * pauses without need, which is cheaper than watching every turn of the event loop.
   */
  charge(elapsedMs: number): void {
    this.#leftMs -= elapsedMs;
    if (this.#leftMs > 0 || this.pause !== undefined) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.pause = promise;
    this.#clock.defer(() => {
      this.#leftMs = sliceMs;
      this.pause = undefined;
      resolve();
    });
  }
}

/** A budget: a fortieth of the default election timeout. */
export const sliceMs = 25;

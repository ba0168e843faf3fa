// Finds the queries that have had no answer for one beat, the keep-alive interval of
// `slow-queries.ts`. Nearly all are answered long before that, and a timer for each would cost more
// than the query itself, so all share one timer.

import type { Clock } from '../../ports/clock.ts';

export class FirstBeats {
  readonly #clock: Clock;
  readonly #limits: { readonly beatMs: number };
  /**
   * When each callback is due, the earliest first. There is at most one for each request under way.
   */
  readonly #dueTimes = new Map<() => void, number>();
  #hasTimer = false;

  constructor(clock: Clock, limits: { readonly beatMs: number }) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** Calls `onBeat` once after a beat, unless it is deleted before. */
  add(onBeat: () => void): void {
    const { beatMs } = this.#limits;
    this.#dueTimes.set(onBeat, this.#clock.monotonicMs() + beatMs);
    if (!this.#hasTimer) this.#setTimer(beatMs);
  }

  delete(onBeat: () => void): void {
    this.#dueTimes.delete(onBeat);
  }

  #setTimer(delayMs: number): void {
    this.#hasTimer = true;
    this.#clock.setTimer(delayMs, () => this.#beat());
  }

  #beat(): void {
    const nowMs = this.#clock.monotonicMs();
    for (const [onBeat, dueMs] of this.#dueTimes) {
      if (dueMs > nowMs) {
        this.#setTimer(dueMs - nowMs);
        return;
      }
      this.#dueTimes.delete(onBeat);
      onBeat();
    }
    this.#hasTimer = false;
  }
}

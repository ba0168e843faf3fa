// Spreads the attempts to connect. A node that starts connects to all peers at once, but a process
// accepts one connection per turn of its event loop, so most of many simultaneous attempts would
// time out and start again. Therefore one attempt starts per turn, in random order: otherwise all
// nodes would connect to the first member first. On an idle node a turn takes no time.

import type { Random } from '../../base/random.ts';
import type { Clock } from '../../ports/clock.ts';

/** The attempts of one transport that have not started yet. */
export class ConnectQueue {
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #waiting: Set<() => void> = new Set();
  /** An attempt has started in this turn. */
  #hasStartedThisTurn = false;

  constructor(clock: Clock, random: Random) {
    this.#clock = clock;
    this.#random = random;
  }

  /** Calls `begin` now or in a later turn. Does nothing if it is queued already. */
  enqueue(begin: () => void): void {
    this.#waiting.add(begin);
    if (!this.#hasStartedThisTurn) this.#next();
  }

  /** Removes `begin` from the queue, if it is there. */
  remove(begin: () => void): void {
    this.#waiting.delete(begin);
  }

  #next(): void {
    const begin = [...this.#waiting][this.#random.below(Math.max(1, this.#waiting.size))];
    this.#hasStartedThisTurn = begin !== undefined;
    if (begin === undefined) return;
    this.#waiting.delete(begin);
    this.#clock.defer(() => this.#next());
    begin();
  }
}

// Limits the rate at which new connections are accepted. Each connection costs time, for the TLS
// handshake above all, before the node knows whether it comes from a peer, so a flood could starve
// the peers. Connections beyond the rate wait unread. IP addresses take turns, so that a flood from
// one address does not delay the others.

import type { Clock, Timer } from '../../ports/clock.ts';

/** Milliseconds between two checks of the queue. */
const turnMs = 10;

export interface WaitingConnection {
  /** The remote IP address, without a port. */
  readonly address: string;
  /** Called when it is accepted. */
  begin(): void;
  /** Called when too many are waiting. */
  reject(): void;
}

/** Accepts the connections of one listener. */
export class AcceptLimiter {
  readonly #clock: Clock;
  readonly #perSecondMax: number;
  /** By address; the one whose turn is next comes first. No list is empty. */
  readonly #waiting: Map<string, WaitingConnection[]> = new Map();
  #waitingCount = 0;
  /**
   * Token bucket: how many connections may be accepted now. Invariant: 0 <= allowance <=
   * perSecondMax.
   */
  #tokenCount: number;
  #countedMs: number;
  #timer: Timer | undefined;

  /** @param perSecondMax connections accepted per second, also in one burst; as many may wait */
  constructor(clock: Clock, perSecondMax: number) {
    this.#clock = clock;
    this.#perSecondMax = perSecondMax;
    this.#tokenCount = perSecondMax;
    this.#countedMs = clock.monotonicMs();
  }

  /**
   * Accepts a connection now or later, or rejects it. One of its callbacks is called once, unless
   * it is removed first.
   */
  enqueue(connection: WaitingConnection): void {
    this.#refillAllowance();
    if (this.#waitingCount === 0 && this.#tokenCount >= 1) {
      this.#tokenCount -= 1;
      connection.begin();
      return;
    }
    const others = this.#waiting.get(connection.address);
    if (others === undefined) this.#waiting.set(connection.address, [connection]);
    else others.push(connection);
    this.#waitingCount += 1;
    if (this.#waitingCount > this.#perSecondMax) this.#rejectOne();
    this.#timer ??= this.#clock.setTimer(turnMs, () => this.#turn());
  }

  /** Removes a connection from the queue, if it is waiting. */
  remove(connection: WaitingConnection): void {
    const queue = this.#waiting.get(connection.address);
    const at = queue?.indexOf(connection) ?? -1;
    if (queue === undefined || at < 0) return;
    queue.splice(at, 1);
    this.#waitingCount -= 1;
    if (queue.length === 0) this.#waiting.delete(connection.address);
  }

  /** Forgets all waiting connections. */
  close(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#waiting.clear();
    this.#waitingCount = 0;
  }

  #turn(): void {
    this.#timer = undefined;
    this.#refillAllowance();
    while (this.#tokenCount >= 1) {
      const [next] = this.#waiting;
      if (next === undefined) return;
      const [address, queue] = next;
      const connection = queue.shift();
      this.#waiting.delete(address);
      if (queue.length > 0) this.#waiting.set(address, queue);
      this.#waitingCount -= 1;
      this.#tokenCount -= 1;
      connection?.begin();
    }
    if (this.#waitingCount > 0) this.#timer = this.#clock.setTimer(turnMs, () => this.#turn());
  }

  /**
   * Rejects the last connection of the longest queue. So a flood loses its own connections, and the
   * others get their turn.
   */
  #rejectOne(): void {
    let longest: WaitingConnection[] = [];
    for (const queue of this.#waiting.values()) if (queue.length > longest.length) longest = queue;
    const connection = longest.at(-1);
    if (connection === undefined) return;
    this.remove(connection);
    connection.reject();
  }

  #refillAllowance(): void {
    const nowMs = this.#clock.monotonicMs();
    const earned = ((nowMs - this.#countedMs) * this.#perSecondMax) / 1_000;
    this.#tokenCount = Math.min(this.#perSecondMax, this.#tokenCount + earned);
    this.#countedMs = nowMs;
  }
}

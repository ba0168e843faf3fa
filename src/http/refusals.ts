// Reports refused callers without flooding the log: the first refusal of an address at once, later
// ones together after a minute. The number of addresses is bounded, so that password guessing from
// many addresses fills neither memory nor disk.

import type { Clock, Timer } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';

/** Milliseconds between two reports of an address. */
const quietMs = 60_000;
/** Addresses that are counted separately; further ones are counted together. */
const addressesMax = 256;
const otherAddresses = 'others';

interface Refused {
  reportedMs: number;
  unreportedCount: number;
  /** Reason of the last refusal. */
  reason: string;
}

/** The refusals of one server. */
export class HttpRefusals {
  readonly #clock: Clock;
  readonly #observer: Observer;
  readonly #byAddress: Map<string, Refused> = new Map();
  #timer: Timer | undefined;

  constructor(clock: Clock, observer: Observer) {
    this.#clock = clock;
    this.#observer = observer;
  }

  /** Reports `http-callers-refused`, or counts for the next report. */
  count(address: string, reason: string): void {
    const isKnown = this.#byAddress.has(address) || this.#byAddress.size < addressesMax;
    const name = isKnown ? address : otherAddresses;
    const refused = this.#byAddress.get(name);
    if (refused === undefined) {
      const reportedMs = this.#clock.monotonicMs();
      this.#byAddress.set(name, { reportedMs, unreportedCount: 0, reason });
      this.#report(name, reason, 1);
      this.#timer ??= this.#clock.setTimer(quietMs, () => this.#sweep());
      return;
    }
    refused.unreportedCount += 1;
    refused.reason = reason;
  }

  /** Reports what has not been reported yet. */
  close(): void {
    this.#timer?.cancel();
    for (const [address, { reason, unreportedCount }] of this.#byAddress)
      if (unreportedCount > 0) this.#report(address, reason, unreportedCount);
    this.#byAddress.clear();
  }

  #sweep(): void {
    const nowMs = this.#clock.monotonicMs();
    for (const [address, refused] of this.#byAddress) {
      if (nowMs - refused.reportedMs < quietMs) continue;
      const { unreportedCount, reason } = refused;
      if (unreportedCount === 0) {
        this.#byAddress.delete(address);
        continue;
      }
      refused.reportedMs = nowMs;
      refused.unreportedCount = 0;
      this.#report(address, reason, unreportedCount);
    }
    const isQuiet = this.#byAddress.size === 0;
    this.#timer = isQuiet ? undefined : this.#clock.setTimer(quietMs, () => this.#sweep());
  }

  #report(address: string, reason: string, count: number): void {
    const fields = { address, reason, count };
    this.#observer({ level: 'warn', name: 'http-callers-refused', fields });
  }
}

// Logs refused connections at a limited rate: a misconfigured peer retries every second, and an
// unauthenticated caller as often as it likes. The first refusal of a kind is logged at once,
// further ones once a minute with their count. The same holds for every other event that callers
// can cause at will.

import type { KommanderError } from '../../base/errors.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import { type RefusedPeer, reportRefusal } from '../protocol/handshake.ts';

/** Events of one kind are logged once in this many milliseconds. */
const quietMs = 60_000;
/** Kinds that are remembered; beyond this the one logged longest ago is forgotten. */
const kindsMax = 256;

/** The refused connections of one transport. */
export class RefusalLog {
  readonly #clock: Clock;
  readonly #observer: Observer;
  /** By kind; the one logged longest ago comes first. */
  readonly #reported: Map<string, { readonly atMs: number; unreportedCount: number }> = new Map();

  constructor(clock: Clock, observer: Observer) {
    this.#clock = clock;
    this.#observer = observer;
  }

  /** Reports `peer-refused`, or counts it for the next report. */
  report(refused: RefusedPeer, error: KommanderError): void {
    const { direction, peer, endpoint = '' } = refused;
    // Inbound connections come from a different port every time, and the caller's node id is not
    // proven.
    const who = direction === 'inbound' ? endpoint.replace(/:\d+$/, '') : `${peer} ${endpoint}`;
    this.reportOnce(`${direction} ${error.code} ${who}`, (unreportedCount) =>
      reportRefusal(this.#observer, refused, error, unreportedCount),
    );
  }

  /**
   * Calls `report` with the number of events of this kind since the last call, or counts this event
   * for the next call.
   */
  reportOnce(kind: string, report: (unreportedCount: number) => void): void {
    const nowMs = this.#clock.monotonicMs();
    const last = this.#reported.get(kind);
    if (last !== undefined && nowMs - last.atMs < quietMs) {
      last.unreportedCount += 1;
      return;
    }
    this.#reported.delete(kind);
    if (this.#reported.size >= kindsMax) {
      const [oldest] = this.#reported.keys();
      if (oldest !== undefined) this.#reported.delete(oldest);
    }
    this.#reported.set(kind, { atMs: nowMs, unreportedCount: 0 });
    report(last?.unreportedCount ?? 0);
  }
}

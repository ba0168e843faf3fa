// What became of the calls of a load: how many were answered, how long they took, and which failed.

import { isKommanderError } from '../../src/base/errors.ts';
import { type Latencies, noLatencies, noteLatency } from './latencies.ts';

export class CallRecord {
  completedCount = 0;
  readonly failures: Map<string, number> = new Map();
  #latencies: number[] = noLatencies();

  /** @param sinceMs when the call began, if it is one of those that are timed */
  noteAnswer(sinceMs: number | undefined): void {
    this.completedCount += 1;
    if (sinceMs !== undefined) noteLatency(this.#latencies, performance.now() - sinceMs);
  }

  /** Rethrows errors that did not come from the node. */
  noteFailure(error: unknown): void {
    if (!isKommanderError(error)) throw error;
    this.failures.set(error.code, (this.failures.get(error.code) ?? 0) + 1);
  }

  /** Takes the latencies since the last time. */
  takeLatencies(): Latencies {
    const latencies = this.#latencies;
    this.#latencies = noLatencies();
    return latencies;
  }
}

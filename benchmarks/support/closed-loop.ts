// The load: callers inside the node's own process, as a service that embeds the library has them.
// Each begins its next call as soon as the last one is answered, so that a fixed number is under
// way at any time.

import { setTimeout as pause } from 'node:timers/promises';
import type { CallRecord } from './call-record.ts';

/**
 * Milliseconds before a caller continues after a failure, so that an outage does not become a busy
 * loop.
 */
const failurePauseMs = 20;
/**
 * Callers that time their calls, evenly spread. They always have a call under way, so they miss no
 * stall.
 */
const timedCallersMax = 64;

export class ClosedLoop {
  readonly #record: CallRecord;
  readonly #callers: readonly Promise<void>[];
  #isStopped = false;

  constructor(record: CallRecord, inFlight: number, call: () => Promise<unknown>) {
    this.#record = record;
    const stride = Math.ceil(inFlight / timedCallersMax);
    this.#callers = Array.from({ length: inFlight }, (_, at) =>
      this.#callOn(call, at % stride === 0),
    );
  }

  /** Resolves when the last call is answered. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#callers);
  }

  async #callOn(call: () => Promise<unknown>, isTimed: boolean): Promise<void> {
    while (!this.#isStopped) {
      const startedMs = isTimed ? performance.now() : undefined;
      try {
        await call();
        this.#record.noteAnswer(startedMs);
      } catch (error) {
        this.#record.noteFailure(error);
        await pause(failurePauseMs);
      }
    }
  }
}

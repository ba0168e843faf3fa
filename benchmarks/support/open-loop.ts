// A steady load: calls are due at fixed moments, whether earlier ones are answered or not, and a
// call's latency counts from the moment when it was due. So a stall of this process, or of the
// node, is seen by every call that fell into it.

import { setTimeout as pause } from 'node:timers/promises';
import type { CallRecord } from './call-record.ts';

/** Calls that are timed, evenly spread. */
const timedPerSecondMax = 10_000;
/**
 * Further calls begin late, which their latency shows. Refusals would cost the process more than
 * the calls.
 */
const underWayMax = 16_384;

export class OpenLoop {
  readonly #record: CallRecord;
  readonly #driving: Promise<void>;
  readonly #graceMs: number;
  #endedCount = 0;
  #isStopped = false;

  /** @param load a call may begin `graceMs` late before that counts, as the timer makes it do */
  constructor(
    record: CallRecord,
    { perSecond, graceMs = 0 }: { readonly perSecond: number; readonly graceMs?: number },
    call: () => Promise<unknown>,
  ) {
    this.#graceMs = graceMs;
    this.#record = record;
    this.#driving = this.#drive(perSecond, call);
  }

  /** Resolves when the last call is answered. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#driving;
  }

  async #drive(perSecond: number, call: () => Promise<unknown>): Promise<void> {
    const answered = (dueMs?: number) => (): void => {
      this.#endedCount += 1;
      this.#record.noteAnswer(dueMs);
    };
    const failed = (error: unknown): void => {
      this.#endedCount += 1;
      this.#record.noteFailure(error);
    };
    const untimed = answered();
    const stride = Math.ceil(perSecond / timedPerSecondMax);
    const perMs = perSecond / 1_000;
    const startedMs = performance.now();
    let count = 0;
    while (!this.#isStopped) {
      const nowMs = performance.now();
      const dueCount = Math.min(
        Math.floor((nowMs - startedMs) * perMs),
        this.#endedCount + underWayMax,
      );
      for (; count < dueCount; count++) {
        const dueMs = Math.min(nowMs, startedMs + (count + 1) / perMs + this.#graceMs);
        call().then(count % stride === 0 ? answered(dueMs) : untimed, failed);
      }
      await pause(1);
    }
    while (this.#endedCount < count) await pause(1);
  }
}

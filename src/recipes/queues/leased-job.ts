// The job that a worker's handler gets.

import type { Lease } from '../leases/lease.ts';
import { onAbort } from '../library.ts';
import type { RunningJob } from './types.ts';

/** A class, because making an object with a getter of its own costs more than the rest of a job. */
export class LeasedJob<Value> implements RunningJob<Value> {
  readonly id: number;
  readonly attempt: number;
  readonly value: Value;
  readonly token: number;
  readonly #lease: Lease;
  #signal: AbortSignal | undefined;
  #stopListening: (() => void) | undefined;
  #isFinished = false;

  constructor(lease: Lease, token: number, fields: readonly [number, number, Value]) {
    [this.id, this.attempt, this.value] = fields;
    this.token = token;
    this.#lease = lease;
  }

  static end(job: LeasedJob<unknown>): void {
    job.#isFinished = true;
    job.#stopListening?.();
  }

  get isHeld(): () => boolean {
    return () => !this.#isFinished && this.#lease.isHeld();
  }

  /** The lease's own signal would collect the listeners of all its jobs. */
  get signal(): AbortSignal {
    if (this.#signal !== undefined) return this.#signal;
    const { signal } = this.#lease;
    const jobController = new AbortController();
    if (!this.#isFinished)
      this.#stopListening = onAbort(signal, () => jobController.abort(signal.reason));
    this.#signal = jobController.signal;
    return jobController.signal;
  }
}

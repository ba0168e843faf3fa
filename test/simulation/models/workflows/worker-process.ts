// The process of a worker. It runs beside a node, and shares that node's pauses
// and its death. Besides, it can be paused, cut off and killed while the cluster stays healthy.

import type { Random } from '../../../../src/base/random.ts';
import { sleep } from '../../../../src/base/sleep.ts';
import {
  type ProcessClock,
  processClock,
} from '../../../../src/testing/simulation/platform/process-clock.ts';
import type { Workflows } from '../../../../src/workflows/index.ts';
import type { ModelProcess } from '../support/model.ts';
import { type Access, flowsWith } from './access.ts';
import type { Attempt } from './orders.ts';

/** The shortest that a worker takes. */
export const leaseMs = 2_000;

export class WorkerProcess {
  readonly name: string;
  readonly version: number;
  readonly random: Random;
  readonly flows: Workflows;
  readonly attempts = new Set<Attempt>();
  /** The keys and numbers of all attempts that have begun here. */
  readonly begun = new Set<string>();
  /** The runs of which `onError` has heard. */
  readonly reported = new Set<string>();
  /** It has been suspended, and so may believe in a lease that has ended. */
  wasHeld = false;
  readonly #death = Promise.withResolvers<undefined>();
  readonly #host: ModelProcess;
  readonly #clock: ProcessClock;
  /** Calls, answers and events pass through it, so they wait while it is paused. */
  readonly #connection: ProcessClock;

  constructor(
    host: ModelProcess,
    access: Access,
    { name, version }: { readonly name: string; readonly version: number },
  ) {
    const clockOn = (time: ModelProcess['clock']): ProcessClock =>
      processClock({ time, onActivity: () => {}, wallOffsetMs: 0, rate: 1 });
    this.name = name;
    this.version = version;
    this.random = host.random;
    this.#host = host;
    this.#clock = clockOn(host.clock);
    this.#connection = clockOn(host.clock);
    const gate = async (): Promise<void> => {
      await new Promise<void>((resolve) => this.#connection.input(resolve));
      await this.turn();
    };
    this.flows = flowsWith(access, this.#clock, gate);
    void host.end.then(() => this.kill());
  }

  get isDead(): boolean {
    return this.#clock.isDead;
  }

  /** Resolves when the process runs: now, after its pause, or never. */
  turn(): Promise<void> {
    return new Promise((resolve) => this.#host.clock.input(() => this.#clock.input(resolve)));
  }

  sleep(ms: number): Promise<void> {
    return sleep(this.#clock, ms);
  }

  /** @returns undefined if the process dies first */
  unlessKilled<Value>(work: (flows: Workflows) => Promise<Value>): Promise<Value | undefined> {
    return Promise.race([this.#death.promise, this.turn().then(() => work(this.flows))]);
  }

  pause(ms: number, isSuspended = false): void {
    this.wasHeld ||= isSuspended;
    this.#clock.pause({ isSuspended });
    this.#host.clock.setTimer(ms, () => this.#clock.resume());
  }

  cutOff(ms: number): void {
    this.#connection.pause();
    this.#host.clock.setTimer(ms, () => this.#connection.resume());
  }

  kill(): void {
    this.#clock.kill();
    this.attempts.clear();
    this.#death.resolve(undefined);
    // Nothing of this leaves the dead process. It frees what the worker has registered globally.
    void this.flows.close({ timeoutMs: 0 });
  }
}

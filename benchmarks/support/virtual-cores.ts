// Gives each of many nodes in one process a core of its own, in virtual time. A core runs one
// callback at a time, and is busy for as long as that callback and its promises have really used
// the processor. Input queues up meanwhile, so batches form as they do on a busy host.

import type { Clock } from '../../src/ports/clock.ts';
import { type VirtualClock, virtualClock } from '../../src/testing/virtual-clock.ts';

/** From one host to another. */
const latencyMs = 0.05;
/** Any more is taken for a collection of the heap, which all nodes share. */
const callbackMicrosMax = 2_000;

export interface Core {
  readonly clock: Clock;
  readonly queue: (() => void)[];
  isBusy: boolean;
  micros: number;
}

export class VirtualCores {
  readonly time: VirtualClock = virtualClock({ afterStep: () => this.#endCallback() });
  /** Until this is set, callbacks take no time, so that cold code makes no node look slow. */
  isCharging: boolean = false;
  /** CPU time that no core was charged with. */
  sharedMicros: number = 0;
  #running: { readonly core: Core; startMicros: number } | undefined;
  /** What the running callback has sent to other cores. */
  readonly #sent: (() => void)[] = [];

  add(): Core {
    const { time } = this;
    const clock: Clock = {
      monotonicMs: () => time.monotonicMs(),
      wallMs: () => time.wallMs(),
      setTimer: (delayMs, callback) => {
        let isCancelled = false;
        const fire = (): void => (isCancelled ? undefined : callback());
        const timer = time.setTimer(delayMs, () => this.#enqueue(core, fire));
        return {
          cancel() {
            isCancelled = true;
            timer.cancel();
          },
        };
      },
      defer: (callback) => {
        if ((this.#running?.core ?? core) === core) this.#enqueue(core, callback);
        else this.#sent.push(() => this.#enqueue(core, callback));
      },
    };
    const core: Core = { clock, queue: [], isBusy: false, micros: 0 };
    return core;
  }

  /** Adds the cost of a system call that a real process would make in the running callback. */
  charge(micros: number): void {
    if (this.#running !== undefined) this.#running.startMicros -= micros;
  }

  #enqueue(core: Core, callback: () => void): void {
    core.queue.push(callback);
    if (core.isBusy) return;
    core.isBusy = true;
    this.time.defer(() => this.#runNext(core));
  }

  #runNext(core: Core): void {
    const callback = core.queue.shift();
    core.isBusy = callback !== undefined;
    if (callback === undefined) return;
    this.#running = { core, startMicros: this.isCharging ? cpuMicros() : 0 };
    callback();
  }

  #endCallback(): void {
    if (this.#running === undefined) return;
    const { core, startMicros } = this.#running;
    this.#running = undefined;
    const usedMicros = this.isCharging ? cpuMicros() - startMicros : 0;
    const micros = Math.min(usedMicros, callbackMicrosMax);
    core.micros += micros;
    this.sharedMicros += usedMicros - micros;
    this.time.setTimer(micros / 1_000, () => this.#runNext(core));
    for (const arrive of this.#sent.splice(0))
      this.time.setTimer(micros / 1_000 + latencyMs, arrive);
  }
}

/** Of all threads of this process, user and system. */
export function cpuMicros(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

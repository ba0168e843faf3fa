// The machine of a measurement, and the share of it that other processes used, which makes figures
// unreliable.

import { availableParallelism, cpus } from 'node:os';
import { Worker } from 'node:worker_threads';
import { measureRawSync } from './raw-sync.ts';

/** Processor time of the whole machine up to a moment, without that of this process. */
export interface MachineMark {
  readonly atMs: number;
  readonly busyMs: number;
}

export function markMachine(): MachineMark {
  const busyMs = cpus().reduce((sum, { times }) => {
    const { user, nice, sys, irq } = times;
    return sum + user + nice + sys + irq;
  }, 0);
  const { user, system } = process.cpuUsage();
  return { atMs: performance.now(), busyMs: busyMs - (user + system) / 1_000 };
}

/** Cores that were busy with other work than ours since `since`, in the mean. */
export function othersCores(since: MachineMark, ownCpuMicros: number): number {
  const now = markMachine();
  const othersMs = now.busyMs - since.busyMs - ownCpuMicros / 1_000;
  return Number((Math.max(0, othersMs) / (now.atMs - since.atMs)).toFixed(2));
}

/** One line; it times the disk of `directory` for a quarter of a second. */
export function describeMachine(directory: string): string {
  const syncMs = measureRawSync(directory, 250).toFixed(2);
  return `${availableParallelism()} cores (${cpus()[0]?.model}), Node.js ${process.version}, append and fdatasync ${syncMs} ms`;
}

/** Makes the machine busy on purpose: threads that compute until this process ends. */
export function occupyCores(threadCount: number): void {
  for (let count = 0; count < threadCount; count++) new Worker('for (;;);', { eval: true }).unref();
}

// Makes V8 collect garbage. Only a collection shows how much of the heap is in use, and a node that
// refuses writes allocates too little to cause one.

import process from 'node:process';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

type Collector = NonNullable<typeof globalThis.gc>;

/** More than the 64 MiB of new external memory after which V8 starts to mark the heap. */
const gcTriggerBytes = 100_663_296;

let collector: Collector | undefined;

/** Blocks for a few milliseconds (young generation), or about a second per GiB (whole heap). */
export function collectNow(part: 'young' | 'all'): void {
  collector ??= exposedCollector();
  if (part === 'young') collector({ type: 'minor' });
  else collector();
}

/**
 * Starts a concurrent collection. V8 has no call for that, so this allocates a large buffer, which
 * is never touched and therefore takes no memory.
 */
export function collectSoon(): void {
  try {
    new ArrayBuffer(gcTriggerBytes);
  } catch (error) {
    // The address space is limited. The caller falls back on `collectNow`.
    if (!(error instanceof RangeError)) throw error;
  }
}

/**
 * V8 aborts after four collections in a row that leave 80 % of the heap in use, even in a process
 * that is idle. A node that is full, or whose application has a large cache, stays at that level. A
 * restore must exceed that level to learn whether its state fits, and gives up by itself if it does
 * not. This switches V8's abort off or on, unless the user has set the flag.
 */
export function tolerateFullHeap(isTolerated: boolean): void {
  const flag = 'detect-ineffective-gcs-near-heap-limit';
  const isSetByUser = process.execArgv.some((word) => word.replaceAll('_', '-').includes(flag));
  if (!isSetByUser) setFlagsFromString(isTolerated ? `--no-${flag}` : `--${flag}`);
}

function exposedCollector(): Collector {
  if (globalThis.gc !== undefined) return globalThis.gc;
  setFlagsFromString('--expose-gc');
  const exposed = runInNewContext('gc') as Collector;
  setFlagsFromString('--no-expose-gc');
  return exposed;
}

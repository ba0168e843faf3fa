// A worker in a node's process keeps its runs in that node's memory. While the memory is full, the
// accepted runs go on within a small reserve, which a worker with its whole concurrency could use
// up, or even overrun. So it then takes fewer runs at a time.

import type { Clock, KommanderNode, MemoryStatus } from '../index.ts';

/**
 * A run in a step may hold a few copies of values of 256 KiB, and the reserve is about a twentieth
 * of the limit. So each run needs this many bytes of the limit.
 */
const limitBytesPerRun = 32 * 1_048_576;
/** Milliseconds for which an answer is used again. */
const keptMs = 100;

/** @returns a function that tells how many runs a worker in the node's process may hold now */
export function runCountMaxOn(node: Partial<KommanderNode>, clock: Clock): () => number {
  let [countMax, askedMs] = [Infinity, -Infinity];
  return () => {
    if (clock.monotonicMs() - askedMs < keptMs) return countMax;
    askedMs = clock.monotonicMs();
    countMax = runCountMaxOf(node.status?.({ limit: 0 }).memory);
    return countMax;
  };
}

function runCountMaxOf(memory: MemoryStatus | undefined): number {
  if (!memory?.isRefusing || memory.nearestLimit === 'quota' || !memory.process) return Infinity;
  const { heapLimitBytes, residentLimitBytes } = memory.process;
  return Math.ceil(Math.min(heapLimitBytes, residentLimitBytes) / limitBytesPerRun);
}

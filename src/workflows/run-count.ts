// A worker in a node's process keeps its runs in that node's memory. While the memory is full, the
// accepted runs go on within a small reserve, which a worker with its whole concurrency could use
// up, or even overrun. So once the node has been full, a worker takes fewer runs at a time whenever
// it is nearly full.

import { fullnessMarks } from '../base/thresholds.ts';
import type { Clock, MemoryStatus } from '../index.ts';

/** Every node has this private method. `status` would block while a worker thread is busy. */
interface OwnMethods {
  _memoryStatus?(): Promise<MemoryStatus>;
}

/**
 * A run in a step may hold a few copies of values of 256 KiB, and the reserve is about a twentieth
 * of the limit. So each run needs this many bytes of the limit.
 */
const limitBytesPerRun = 32 * 1_048_576;
/** Milliseconds after an answer before the node is asked again. */
const keptMs = 100;

/** @returns a function that tells how many runs a worker may hold, by the node's last answer */
export function runCountMaxOn(node: object, clock: Clock): () => number {
  let [countMax, nextQuestionMs, hasBeenFull] = [Infinity, -Infinity, false];

  function note({ process, nearestLimit, fullness, isRefusing }: MemoryStatus): void {
    nextQuestionMs = clock.monotonicMs() + keptMs;
    countMax = Infinity;
    if (process === undefined || nearestLimit === 'quota') return;
    hasBeenFull ||= isRefusing;
    if (!hasBeenFull || fullness < fullnessMarks.nearlyFull) return;
    const limitBytes = Math.min(process.heapLimitBytes, process.residentLimitBytes);
    countMax = Math.ceil(limitBytes / limitBytesPerRun);
  }

  return () => {
    if (clock.monotonicMs() >= nextQuestionMs) {
      nextQuestionMs = Infinity;
      // The call fails only if the node's thread has ended.
      (node as OwnMethods)._memoryStatus?.().then(note, () => {});
    }
    return countMax;
  };
}

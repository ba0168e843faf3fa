// A worker in a node's process keeps its runs in that node's memory. While the memory is full, the
// accepted runs go on within a small reserve, which a worker with its whole concurrency could use
// up, or even overrun. So once the node has been full, a worker takes only as many runs as fit into
// half of the room that is left.

import type { Clock, MemoryStatus } from '../index.ts';

/** Every node has this private method. `status` would block while a worker thread is busy. */
interface OwnMethods {
  _memoryStatus?(): Promise<MemoryStatus>;
}

/** A run in a step may hold a few copies of values of 256 KiB. */
const bytesPerRun = 1_048_576;
/** The share of the limit that runs may take on a full node, whose reserve is about a twentieth. */
const shareMin = 1 / 32;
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
    if (!hasBeenFull) return;
    const limitBytes = Math.min(process.heapLimitBytes, process.residentLimitBytes);
    countMax = Math.ceil((Math.max(shareMin, (1 - fullness) / 2) * limitBytes) / bytesPerRun);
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

// A worker in a node's process keeps its runs in that node's memory. While the memory is full, the
// accepted runs go on within a small reserve, which a worker with its whole concurrency could use
// up, or even overrun. So once the node has been full, a worker takes only as many runs as fit into
// half of the room that is left. That holds back no small runs.

import type { Clock, MemoryStatus } from '../index.ts';
import { limits } from './service/state.ts';

/** Every node has this private method. `status` would block while a worker thread is busy. */
interface OwnMethods {
  _memoryStatus?(): Promise<MemoryStatus>;
}

/** The copies of a value in a worker, its writes and the node. */
const copyCount = 4;
/** The share of the limit that runs may take on a full node, whose reserve is about a twentieth. */
const shareMin = 1 / 32;
/** Milliseconds after an answer before the node is asked again. */
const keptMs = 100;

/**
 * @returns a function that tells how many runs of a size a worker may hold, by the node's last
 * answer
 */
export function runCountMaxOn(node: object, clock: Clock): (runSize: number) => number {
  let [roomBytes, nextQuestionMs] = [Infinity, -Infinity];
  let [isFull, hasBeenFull] = [false, false];

  function note({ process, nearestLimit, fullness, isRefusing }: MemoryStatus): void {
    nextQuestionMs = clock.monotonicMs() + keptMs;
    roomBytes = Infinity;
    if (process === undefined || nearestLimit === 'quota') return;
    isFull = isRefusing;
    hasBeenFull ||= isRefusing;
    const limitBytes = Math.min(process.heapLimitBytes, process.residentLimitBytes);
    if (hasBeenFull) roomBytes = Math.max(shareMin, (1 - fullness) / 2) * limitBytes;
  }

  return (runSize) => {
    if (clock.monotonicMs() >= nextQuestionMs) {
      nextQuestionMs = Infinity;
      // The call fails only if the node's thread has ended.
      (node as OwnMethods)._memoryStatus?.().then(note, () => {});
    }
    // A full node cannot afford to learn the size by trying. One write is copied at a time.
    const size = isFull ? limits.batchSize : Math.min(runSize, limits.batchSize);
    return Math.ceil(roomBytes / (copyCount * Math.max(1, size)));
  };
}

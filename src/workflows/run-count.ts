// A worker in a node's process keeps its runs in that node's memory. While the memory is full, the
// accepted runs go on within a small reserve, which a worker with its whole concurrency could use
// up, or even overrun. So once the node has been full, a worker takes only as many runs as fit into
// half of the room that is left. That holds back no small runs. The functions of waiting runs that
// it keeps are second copies of their values, so they get only a small share, and none while full.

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
/** The share of the limit for the waiting runs that a worker keeps. */
const parkedShare = 1 / 16;
/** Milliseconds after an answer before the node is asked again. */
const keptMs = 100;

/** What a worker may hold, for the sake of its node's memory. */
export interface WorkerRoom {
  /** How many runs of this size it may work on now. */
  readonly runCountMax: (runSize: number) => number;
  /** The bytes of the waiting runs whose functions it may keep. */
  readonly parkedSizeMax: () => number;
}

/** The room by the node's last answer. */
export function workerRoomOn(node: object, clock: Clock): WorkerRoom {
  let [roomBytes, parkedBytes, nextQuestionMs] = [Infinity, Infinity, -Infinity];
  let [isFull, hasBeenFull] = [false, false];

  function note({ process, nearestLimit, fullness, isRefusing }: MemoryStatus): void {
    nextQuestionMs = clock.monotonicMs() + keptMs;
    roomBytes = Infinity;
    if (process === undefined || nearestLimit === 'quota') return;
    isFull = isRefusing;
    hasBeenFull ||= isRefusing;
    const limitBytes = Math.min(process.heapLimitBytes, process.residentLimitBytes);
    parkedBytes = isFull ? 0 : parkedShare * limitBytes;
    if (hasBeenFull) roomBytes = Math.max(shareMin, (1 - fullness) / 2) * limitBytes;
  }

  function runCountMax(runSize: number): number {
    if (clock.monotonicMs() >= nextQuestionMs) {
      nextQuestionMs = Infinity;
      // The call fails only if the node's thread has ended.
      (node as OwnMethods)._memoryStatus?.().then(note, () => {});
    }
    // A full node cannot afford to learn the size by trying. One write is copied at a time.
    const size = isFull ? limits.batchSize : Math.min(runSize, limits.batchSize);
    return Math.ceil(roomBytes / (copyCount * Math.max(1, size)));
  }

  return { runCountMax, parkedSizeMax: () => parkedBytes };
}

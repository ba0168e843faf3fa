// When memory counts as full. These are pure rules over a reading; docs/guides/memory.md states the same shares.

import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import type { MemoryLimit, MemoryStatus } from '../api/memory.ts';

/** Shares of a limit. */
export const memoryShares = {
  /** From here on, V8 aborts a process that spends most of its time on collections. */
  heapFull: 0.8,
  /** The same for the heap together with what the state machines may need at once. V8 needs the rest for gaps in its pages. */
  heapWithSpareFull: 0.9,
  residentFull: 0.85,
  /** A state is not restored beyond this. It is above the others, so that a full node starts again. */
  lastSafe: 0.92,
} as const;

/** Values of `fullness`. */
export const fullnessMarks = {
  /** A finding warns from here on. */
  nearlyFull: 0.8,
  /** During a snapshot the lasting use of the heap is an estimate, so a refusal begins only from here on. */
  fullInSnapshot: 1.05,
  /** The refusal of writes ends below this, so that it does not begin and end with every collection. */
  relieved: 0.95,
} as const;

type Figures = Pick<MemoryStatus, 'process' | 'spareHeapBytes'> &
  Partial<Pick<MemoryStatus, 'stateBytes' | 'quotaBytes'>>;

/** The bytes that are used of each known limit, and its size. */
export function usesOf(figures: Figures): Partial<Record<MemoryLimit, readonly [number, number]>> {
  const { process, stateBytes = 0, quotaBytes } = figures;
  return {
    ...(process && {
      heap: [process.heapBytes, process.heapLimitBytes],
      resident: [process.residentBytes, process.residentLimitBytes],
    }),
    ...(quotaBytes !== undefined && { quota: [stateBytes, quotaBytes] }),
  };
}

/** The use of each known limit, as a share of the use at which writes are refused. */
export function fullnessOf(figures: Figures): Partial<Record<MemoryLimit, number>> {
  const { process, spareHeapBytes, stateBytes = 0, quotaBytes } = figures;
  return {
    ...(process && {
      heap: heapNeeded(process.heapBytes, spareHeapBytes) / process.heapLimitBytes,
      resident: process.residentBytes / memoryShares.residentFull / process.residentLimitBytes,
    }),
    ...(quotaBytes !== undefined && { quota: stateBytes / quotaBytes }),
  };
}

/** The smallest limit of the heap at which a node with this use is just full. */
function heapNeeded(heapBytes: number, spareHeapBytes: number): number {
  return Math.max(
    heapBytes / memoryShares.heapFull,
    (heapBytes + spareHeapBytes) / memoryShares.heapWithSpareFull,
  );
}

/** The limit that the process is about to reach, if there is one. @param imminentBytes what it will allocate at once */
export function exhaustedLimit(
  reading: MemoryReading,
  imminentBytes: number,
): 'heap' | 'resident' | undefined {
  const { heapBytes, heapLimitBytes } = reading;
  if (heapBytes >= memoryShares.lastSafe * heapLimitBytes) return 'heap';
  // A large allocation cannot use the gaps in V8's pages, which may take a tenth more.
  const gapBytes = Math.min(heapBytes / 10, imminentBytes / 2);
  if (heapBytes + gapBytes + imminentBytes >= heapLimitBytes) return 'heap';
  if (reading.residentBytes >= memoryShares.lastSafe * reading.residentLimitBytes)
    return 'resident';
  return undefined;
}

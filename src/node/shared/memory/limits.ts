// When memory counts as full. These are pure functions of a memory measurement;
// docs/operate/disks-and-memory.md states the same thresholds. `spareHeapBytes` is the extra heap
// that a snapshot or a growing table may need at once.

import { memoryShares } from '../../../base/thresholds.ts';
import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import type { MemoryLimit, MemoryStatus } from '../api/memory.ts';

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

/** The heap limit at which a node with this use would just count as full. */
function heapNeeded(heapBytes: number, spareHeapBytes: number): number {
  return Math.max(
    heapBytes / memoryShares.heapFull,
    (heapBytes + spareHeapBytes) / memoryShares.heapWithSpareFull,
  );
}

/** The limit that the process reaches, if any, when it allocates `imminentBytes` at once. */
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

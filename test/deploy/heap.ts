// What the recipes promise about the heap.

import assert from 'node:assert/strict';

/** For `node -p`. */
export const heapLimitCode = 'String(v8.getHeapStatistics().heap_size_limit)';

/** The young generation comes on top of the share. */
const youngBytesMax = 192 * 2 ** 20;

/** Fails unless the heap may grow to three quarters of the memory. */
export function checkHeap(heapBytes: number, memoryBytes: number): void {
  const moreBytes = heapBytes - 0.75 * memoryBytes;
  assert.ok(
    moreBytes >= 0 && moreBytes <= youngBytesMax,
    `a heap of ${heapBytes} bytes in ${memoryBytes} bytes of memory`,
  );
}

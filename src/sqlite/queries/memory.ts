// Limits the memory for the rows of a query: the heap must still have space for a second copy of
// them. The node measures that space, so the limit follows from the heap's size and present use.

import { isKommanderError, type KommanderError } from '../../base/errors.ts';

export const memoryLimits = {
  /**
   * The bytes of rows between two checks of the heap, and in one message of a reader (child
   * process).
   */
  pieceBytes: 524_288,
  /**
   * The rows that a call keeps only for its later runs (`replay.ts`). Every run goes through them
   * again, so more would block the event loop again and again.
   */
  keptBytesMax: 268_435_456,
};

/** Throws MEMORY_FULL if the heap cannot take so many more bytes (`Instance.checkHeap`). */
export type CheckHeap = (imminentBytes: number) => void;

/** Returns the MEMORY_FULL error if the heap cannot take `byteCount` more bytes. */
export function memoryShortageOf(
  checkHeap: CheckHeap,
  byteCount: number,
): KommanderError | undefined {
  try {
    checkHeap(byteCount);
    return undefined;
  } catch (error) {
    if (isKommanderError(error, 'MEMORY_FULL')) return error;
    throw error;
  }
}

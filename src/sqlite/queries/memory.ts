// What the rows of a query may take of the node's memory: no more than leaves room for a second
// copy of them. The node measures that room, so it follows from the heap and from what is in it.

import { isKommanderError, type KommanderError } from '../../base/errors.ts';

export const memoryLimits = {
  /** The bytes of rows between two looks at the heap, and in one message of a reader. */
  pieceBytes: 524_288,
  /**
   * The rows that a call keeps only for its later runs. Every run goes through them again, so more
   * would block the event loop again and again.
   */
  keptBytesMax: 268_435_456,
};

/** As `Instance.checkHeap`. */
export type CheckHeap = (imminentBytes: number) => void;

/** The MEMORY_FULL of a node that lacks room for so many further bytes. */
export function shortageOf(checkHeap: CheckHeap, byteCount: number): KommanderError | undefined {
  try {
    checkHeap(byteCount);
    return undefined;
  } catch (error) {
    if (isKommanderError(error, 'MEMORY_FULL')) return error;
    throw error;
  }
}

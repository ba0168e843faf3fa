// Gives a state machine the memory to capture its state. Commands change a state in place, so none
// can be applied while a snapshot or digest reads it. A capture is a quick copy that is read
// instead, so that entries wait only for the copying. It needs more than the headroom that is
// reserved for the machine (`spareHeapBytes`), so it gets only memory that is free beyond that.
// Without that memory, entries wait for the whole snapshot or digest.

import { memoryShares } from '../../../base/thresholds.ts';
import type { CapturePurpose, StateMachine } from '../../../ports/state-machine.ts';
import { isNodeStopped } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { periodicYielder } from '../turns.ts';

/**
 * No entry may be applied until this function and the machine's method for `purpose` have returned.
 *
 * @returns a function that must be called once, when the copy has been read or abandoned
 * @throws what the machine throws
 */
export async function captureState(
  replicas: Replicas,
  machine: StateMachine,
  purpose: CapturePurpose,
): Promise<() => void> {
  const { memoryWatch } = replicas;
  // Half of the free memory is reserved while the machine copies; the other half is for captures
  // that begin meanwhile. Afterwards only the size that the machine last reported stays counted.
  const budgetBytes = Math.floor(freeBytes(replicas) / 2);
  const yieldToEventLoop = periodicYielder(replicas);
  let heldBytes = 0;
  if (budgetBytes <= 0) return () => {};
  memoryWatch.capturedBytes += budgetBytes;
  try {
    for await (const bytes of machine.captureWithin?.(purpose, budgetBytes) ?? []) {
      heldBytes = bytes > 0 ? Math.min(Math.ceil(bytes), budgetBytes) : 0;
      if (isNodeStopped(replicas)) break;
      await yieldToEventLoop();
    }
  } finally {
    memoryWatch.capturedBytes -= budgetBytes;
  }
  memoryWatch.capturedBytes += heldBytes;
  return () => {
    memoryWatch.capturedBytes -= heldBytes;
  };
}

/**
 * The memory available for captures, which may fill each limit up to the share `capturing`. None
 * during a start: no caller waits then, and the states still need the memory.
 */
function freeBytes({ memoryWatch, settings, node }: Replicas): number {
  const { process, spareHeapBytes } = memoryWatch.status;
  if (node.isReplaying) return 0;
  if (settings.memoryGauge === undefined)
    return Number.MAX_SAFE_INTEGER - memoryWatch.capturedBytes;
  if (process === undefined) return 0;
  const { capturing } = memoryShares;
  const leftBytes = Math.min(
    capturing * process.heapLimitBytes - process.heapBytes,
    capturing * process.residentLimitBytes - process.residentBytes,
  );
  return leftBytes - spareHeapBytes - memoryWatch.capturedBytes;
}

// Gives a state machine the memory to capture its state. Commands change a state in place, so none
// can be applied while a snapshot or digest reads it. A capture is a quick copy that is read
// instead, so that entries wait only for the copying. It needs more than the headroom that is
// reserved for the machine (`spareHeapBytes`), so it gets only memory that is free beyond that.
// Without that memory, entries wait for the whole snapshot or digest, and the node warns of that.

import { memoryShares } from '../../../base/thresholds.ts';
import type { CapturePurpose, StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isNodeStopped, nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { periodicYielder } from '../turns.ts';

/** Below either, a capture would not have shortened the wait by much. */
const warnedWaitMsMin = 250;
const warnedBytesMin = 1_048_576;
/** A node warns once in this time, for all its partitions. */
const warningGapMs = 3_600_000;

export interface Capture {
  /** Must be called once, when the copy has been read or abandoned. */
  readonly end: () => void;
  /** Whether the machine has given up because its copy did not fit. */
  readonly lacksMemory: boolean;
}

/**
 * No entry may be applied until this function and the machine's method for `purpose` have returned.
 *
 * @returns undefined during a start: no caller waits then, and the states still need the memory
 * @throws what the machine throws
 */
export async function captureState(
  replicas: Replicas,
  machine: StateMachine,
  purpose: CapturePurpose,
): Promise<Capture | undefined> {
  const { memoryWatch, node } = replicas;
  if (node.isReplaying) return undefined;
  // Half of the free memory is reserved while the machine copies; the other half is for captures
  // that begin meanwhile. Afterwards only the size that the machine last reported stays counted.
  const budgetBytes = Math.max(0, Math.floor(freeBytes(replicas) / 2));
  const yieldToEventLoop = periodicYielder(replicas);
  let heldBytes = 0;
  let lacksMemory = false;
  memoryWatch.capturedBytes += budgetBytes;
  try {
    for await (const bytes of machine.captureWithin?.(purpose, budgetBytes) ?? []) {
      lacksMemory = bytes > budgetBytes;
      heldBytes = bytes > 0 && !lacksMemory ? Math.ceil(bytes) : 0;
      if (isNodeStopped(replicas)) break;
      await yieldToEventLoop();
    }
  } finally {
    memoryWatch.capturedBytes -= budgetBytes;
  }
  memoryWatch.capturedBytes += heldBytes;
  const end = (): void => {
    memoryWatch.capturedBytes -= heldBytes;
  };
  return { end, lacksMemory };
}

/** Called when entries have waited for the whole snapshot of a state whose capture did not fit. */
export function warnOfUncaptured(
  replicas: Replicas,
  fields: { readonly partitionId: PartitionId; readonly waitMs: number; readonly bytes: number },
): void {
  const { memoryWatch } = replicas;
  if (fields.waitMs < warnedWaitMsMin || fields.bytes < warnedBytesMin) return;
  if (nowMs(replicas) < memoryWatch.captureWarningNotBeforeMs) return;
  memoryWatch.captureWarningNotBeforeMs = nowMs(replicas) + warningGapMs;
  const advice =
    'calls waited for the whole snapshot, because the memory had no room for a copy of the state; raise --max-old-space-size and the memory of the process to six times the heap that the states take, or split the partition';
  replicas.observe({
    level: 'warn',
    name: 'checkpoint-lacks-memory',
    fields: { ...fields, advice },
  });
}

/** The memory available for captures, which may fill each limit up to the share `capturing`. */
function freeBytes({ memoryWatch, settings }: Replicas): number {
  const { process, spareHeapBytes } = memoryWatch.status;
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

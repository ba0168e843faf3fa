// A process that runs out of memory while it loads its state is killed without advice. So this file
// checks the memory during the restore of a snapshot, and during the replay of the log at a start,
// and fails with MEMORY_FULL just before it would run out. The error estimates how much memory the
// node needs. "Imminent" bytes are those that are about to be allocated in one piece.

import { KommanderError } from '../../../base/errors.ts';
import { memoryShares } from '../../../base/thresholds.ts';
import { sizeText } from '../../../base/wording.ts';
import type { MemoryReading } from '../../../ports/memory-gauge.ts';
import type { NodeSettings } from '../../shared/index.ts';
import { exhaustedLimit, machinePart, partOf } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { periodicYielder } from '../turns.ts';
import { holdsState, memoryUseOf } from './state-sizes.ts';

const mib = 1_048_576;
/**
 * The estimate includes this much headroom, so that the node takes writes again after its start.
 */
const headroomFactor = 1.2;
/** Stands for the size of an entry while none has been applied. */
const defaultEntryBytes = 128;

/** How much of a snapshot a state machine has read. */
interface RestoreProgress {
  readonly partition: Partition;
  readonly readBytes: number;
  readonly byteLength: number;
}

/**
 * Makes the function that is awaited before each chunk that a state machine restores. The promise
 * rejects with MEMORY_FULL.
 */
export function restorePacing(
  replicas: Replicas,
  partition: Partition,
  { byteLength }: { readonly byteLength: number },
): (readBytes: number) => Promise<void> {
  const yieldToEventLoop = periodicYielder(replicas);
  return async (readBytes) => {
    if (partition.id !== 0) checkFits(replicas, partition, { partition, readBytes, byteLength });
    await yieldToEventLoop();
  };
}

/**
 * How many entries a starting node may apply before it looks at its memory again: one for every two
 * free MiB of its heap, because a short command may add much.
 *
 * @throws MEMORY_FULL
 */
export function replayCountMax(replicas: Replicas, partition: Partition): number {
  const reading = holdsState(partition) ? checkFits(replicas, partition) : undefined;
  if (reading === undefined) return Number.POSITIVE_INFINITY;
  return Math.ceil((reading.heapLimitBytes - reading.heapBytes) / (2 * mib));
}

/**
 * Checks that there is enough memory for the copy that a read or query gives its caller.
 * @throws MEMORY_FULL
 */
export function checkCopyFits(settings: NodeSettings, imminentBytes: number): void {
  const reading = readingOf(settings, imminentBytes);
  const reason = reading && exhaustedLimit(reading, imminentBytes);
  if (reason === undefined) return;
  const { nodeId } = settings;
  throw new KommanderError(
    `a copy of the result does not fit into the memory of node ${nodeId}; return a smaller part of the state`,
    { code: 'MEMORY_FULL', details: { nodeId, reason } },
  );
}

function readingOf(settings: NodeSettings, imminentBytes: number): MemoryReading | undefined {
  const { memoryGuard, memoryGauge, memoryBytesMax } = settings;
  const needs = { spareHeapBytes: imminentBytes, residentLimitBytes: memoryBytesMax || undefined };
  return memoryGuard ? memoryGauge?.read({ ...needs, phase: 'restoring' }) : undefined;
}

/**
 * @returns undefined if the memory is not guarded
 * @throws MEMORY_FULL memory is nearly exhausted. The error estimates the total need by
 * extrapolating from the share of the data that is loaded so far
 */
function checkFits(
  replicas: Replicas,
  partition: Partition,
  restoring?: RestoreProgress,
): MemoryReading | undefined {
  const { nodeId, memoryBytesMax } = replicas.settings;
  const { imminentHeapBytes } = memoryUseOf(partition.machine);
  const reading = readingOf(replicas.settings, imminentHeapBytes);
  if (reading === undefined) return undefined;
  replicas.memoryWatch.firstReading ??= reading;
  const reason = exhaustedLimit(reading, imminentHeapBytes);
  if (reason === undefined) return reading;
  // The first reading shows what the process needs without any state. The growth since then is
  // extrapolated to the data that is not loaded yet. The total must stay below `share` of the
  // limit, because writes are refused from there on.
  const emptyReading = replicas.memoryWatch.firstReading;
  const [emptyBytes, usedBytes, bytesMax, share] =
    reason === 'heap'
      ? [emptyReading.heapBytes, reading.heapBytes, reading.heapLimitBytes, memoryShares.heapFull]
      : [
          emptyReading.residentBytes,
          reading.residentBytes,
          reading.residentLimitBytes,
          memoryShares.residentFull,
        ];
  const remainingBytes =
    Math.max(0, usedBytes - emptyBytes) * (1 / loadedShare(replicas, restoring) - 1);
  const neededMib = Math.ceil(
    (headroomFactor * (usedBytes + remainingBytes + imminentHeapBytes)) / share / mib,
  );
  const neededBytes = neededMib * mib;
  const remedy =
    reason === 'heap'
      ? `start it with --max-old-space-size=${neededMib}, for example in NODE_OPTIONS`
      : `give it that much memory${bytesMax === memoryBytesMax ? ', and raise memoryBytesMax' : ''}`;
  throw new KommanderError(
    `the state of node ${nodeId} does not fit into its ${reason === 'heap' ? 'heap' : 'memory'} of ${sizeText(bytesMax)}: it needs about ${sizeText(neededBytes)}. Nothing is lost; ${remedy}`,
    { code: 'MEMORY_FULL', details: { nodeId, reason, bytesMax, neededBytes } },
  );
}

/** The share of the node's snapshots and committed entries that is in memory, by their bytes. */
function loadedShare(
  { partitions, node: { isReplaying } }: Replicas,
  restoring?: RestoreProgress,
): number {
  const all = [...partitions.values()].filter(holdsState);
  const sum = (figure: (partition: Partition) => number): number =>
    all.reduce((total, partition) => total + figure(partition), 0);
  const appliedCount = sum(({ checkpoints }) => checkpoints.entries);
  const appliedBytes = sum(({ checkpoints }) => checkpoints.bytes);
  const entryBytes = appliedCount === 0 ? defaultEntryBytes : appliedBytes / appliedCount;
  const snapshotBytes = (partition: Partition): number =>
    partition === restoring?.partition
      ? restoring.byteLength
      : (partOf(partition.storage.durableBase, machinePart)?.byteLength ?? 0);
  const restoredBytes = sum((partition) => {
    if (partition === restoring?.partition) return restoring.readBytes;
    return !isReplaying || partition.applyState.machineIndex > 0 ? snapshotBytes(partition) : 0;
  });
  const unappliedCount = sum(({ applyState }) =>
    Math.max(0, applyState.restoreThroughIndex - applyState.lastApplied),
  );
  const doneBytes = restoredBytes + appliedBytes;
  const allBytes = sum(snapshotBytes) + appliedBytes + unappliedCount * entryBytes;
  return doneBytes === 0 ? 1 : Math.min(1, doneBytes / allBytes);
}

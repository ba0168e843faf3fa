// How large the states of a node's replicas are, as their machines tell or their snapshots show.

import type { MemoryUse, StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { hasReplica, type Partition } from '../partition.ts';
import { machinePart, partOf } from '../snapshots/snapshot-descriptor.ts';
import type { MemoryStatus, StateSize } from './api.ts';

type Partitions = ReadonlyMap<PartitionId, Partition>;

/** So many machines may need their spare heap together: as many as write snapshots at a time. */
const sparesMax = 4;

/** Whether the replica runs and keeps a state in memory. A machine with its own store does if it tells its size. */
export function holdsState(partition: Partition): boolean {
  const { id, machine, stopped } = partition;
  if (id === 0 || machine === undefined || stopped !== undefined) return false;
  const isInMemory = machine.appliedIndex === undefined || machine.memoryUse !== undefined;
  return isInMemory && hasReplica(partition);
}

/** About the bytes of a snapshot; undefined if that is not known, or there is no replica with a state machine. */
export function stateBytesOf(partition: Partition): number | undefined {
  if (partition.machine === undefined || !hasReplica(partition)) return undefined;
  return useOf(partition).stateBytes;
}

/** The known sizes, largest first. */
export function stateSizes(partitions: Partitions): StateSize[] {
  const sizes: StateSize[] = [];
  for (const partition of partitions.values()) {
    const bytes = partition.id === 0 ? undefined : stateBytesOf(partition);
    if (bytes !== undefined) sizes.push({ partitionId: partition.id, stateBytes: bytes });
  }
  return sizes.sort((a, b) => b.stateBytes - a.stateBytes);
}

export function stateTotals(
  partitions: Partitions,
): Pick<MemoryStatus, 'stateBytes' | 'spareHeapBytes'> {
  let stateBytes = 0;
  const spares = new Array<number>(sparesMax).fill(0);
  for (const partition of partitions.values()) {
    if (!holdsState(partition)) continue;
    const use = useOf(partition);
    stateBytes += use.stateBytes ?? 0;
    if (use.spareHeapBytes <= (spares[0] ?? 0)) continue;
    spares[0] = use.spareHeapBytes;
    spares.sort((a, b) => a - b);
  }
  return { stateBytes, spareHeapBytes: spares.reduce((sum, bytes) => sum + bytes) };
}

function useOf({ machine, storage }: Partition): Required<MemoryUse> {
  const use = usedBy(machine);
  if (use.stateBytes !== undefined) return use;
  return { ...use, stateBytes: partOf(storage.durableBase, machinePart)?.byteLength };
}

/** What the machine says, as far as that is valid. */
export function usedBy(machine: StateMachine | undefined): Required<MemoryUse> {
  let use: Partial<MemoryUse> | undefined;
  try {
    use = machine?.memoryUse?.();
  } catch {
    // A figure is no reason to stop a replica.
  }
  return {
    stateBytes: asBytes(use?.stateBytes),
    spareHeapBytes: asBytes(use?.spareHeapBytes) ?? 0,
  };
}

function asBytes(figure: unknown): number | undefined {
  const isValid = typeof figure === 'number' && figure >= 0 && figure <= Number.MAX_SAFE_INTEGER;
  return isValid ? Math.round(figure) : undefined;
}

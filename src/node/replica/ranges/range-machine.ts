// Calls the methods by which a state machine gives and takes the state of a range.

import { KommanderError } from '../../../base/errors.ts';
import { type Hashes, hashEnd, keyRange } from '../../../cluster/hash-ranges.ts';
import type { SnapshotData, StateMachine } from '../../../ports/state-machine.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

/** The replicas of this node that give and take a range. */
export interface Sides {
  readonly source: Partition;
  readonly target: Partition;
}

const neededMethods = ['snapshot', 'restore', 'snapshotRange', 'restoreRange'] as const;

/** What the machine lacks for splits and merges, for a message; empty if nothing. */
export function missingMethods(machine: StateMachine | undefined): string {
  const missing = neededMethods.filter((name) => machine?.[name] === undefined);
  return missing.map((name) => `${name}()`).join(' and ');
}

/** Replaces the machine's state within `range`. @throws APPLY_FAILED */
export async function replaceRange(
  replicas: Replicas,
  partition: Partition,
  {
    range,
    data,
    sourceIndex,
  }: { readonly range: Hashes; readonly data?: SnapshotData; readonly sourceIndex?: number },
): Promise<void> {
  try {
    await partition.machine?.restoreRange?.(
      keyRange(range, replicas.cluster.map.keyRouting),
      data,
      sourceIndex,
    );
  } catch (cause) {
    throw machineFailed(partition, 'failed in restoreRange()', cause);
  }
}

/** Gives the target's machine the state that the source's has within `range`. @throws APPLY_FAILED */
export async function copyRange(
  replicas: Replicas,
  { source, target }: Sides,
  { range, sourceIndex }: { readonly range: Hashes; readonly sourceIndex?: number },
): Promise<void> {
  if (target.machine?.copyRange === undefined || source.machine === undefined)
    throw machineFailed(target, 'lacks copyRange(), with which its merge was begun');
  try {
    await target.machine.copyRange(
      keyRange(range, replicas.cluster.map.keyRouting),
      source.machine,
      sourceIndex,
    );
  } catch (cause) {
    throw machineFailed(target, 'failed in copyRange()', cause);
  }
}

export function machineFailed(
  { id: partitionId }: Partition,
  what: string,
  cause?: unknown,
): KommanderError {
  return new KommanderError(
    `the state machine of partition ${partitionId} ${what}, and the replica stopped; fix the state machine, then restart the node`,
    { code: 'APPLY_FAILED', details: { partitionId }, cause },
  );
}

/** Empties the machine of a replica that this node has given up, and tells the application. @throws APPLY_FAILED */
export async function emptyMachine(replicas: Replicas, partition: Partition): Promise<void> {
  partition.ledger = undefined;
  await replaceRange(replicas, partition, { range: { fromHash: 0, endHash: hashEnd } });
  const fields = { partitionId: partition.id, isFinal: !replicas.partitions.has(partition.id) };
  replicas.observe({ level: 'info', name: 'replica-released', fields });
  replicas.events.emit('replicaReleased', fields);
}

// Decides which of the balancer's planned moves may run at the same time; a pure function. A
// partition has one move at a time, in the planned order, and each node takes part in a bounded
// number.

import type { PartitionId } from '../ports/wal.ts';
import type { Move } from './balance-layout.ts';

/** Copies that a leader sends at a time, as the default of `snapshotSendsMax`. */
export const sendsMax = 4;
/** Copies that a node receives at a time. With one, a large partition would hold up all others. */
export const receivesMax = 2;

export interface ScheduledMove {
  readonly move: Move;
  readonly state: 'waiting' | 'running' | 'made' | 'dropped';
}

/** The waiting moves that may begin now. @param queue in the order of planning */
export function startableMoves<Item extends ScheduledMove>(queue: readonly Item[]): Item[] {
  const counts = new Map<string, number>();
  const occupy = (move: Move): void => {
    for (const { key } of slotsOf(move)) counts.set(key, (counts.get(key) ?? 0) + 1);
  };
  for (const { move, state } of queue) if (state === 'running') occupy(move);
  const busyIds = new Set<PartitionId>();
  /** A required move that waits for one of its nodes keeps a place at the other. */
  const reserved = new Set<string>();
  return queue.filter(({ move, state }) => {
    const { partitionId } = move.partition;
    if (busyIds.has(partitionId)) return false;
    busyIds.add(partitionId);
    if (state !== 'waiting') return false;
    const isRequired = move.cause === 'rule';
    const slots = slotsOf(move);
    const hasRoom = slots.every(
      ({ key, max }) => (counts.get(key) ?? 0) + Number(!isRequired && reserved.has(key)) < max,
    );
    if (hasRoom) occupy(move);
    else if (isRequired) for (const { key } of slots) reserved.add(key);
    return hasRoom;
  });
}

/**
 * Moves that copy nothing have the same bounds, but are counted apart, so that no copy delays them.
 */
function slotsOf({ kind, partition, to }: Move): { key: string; max: number }[] {
  const work = kind === 'replica' && to !== undefined ? 'copy' : 'change';
  const sender = { key: `${work} from ${partition.leader}`, max: sendsMax };
  return to === undefined ? [sender] : [sender, { key: `${work} to ${to}`, max: receivesMax }];
}

// Decides how much of this node's memory the runs of workflows may take. The leaders of their
// partitions ask every replica, and tell the service the least (`services/steps/room.ts`).

import { extensible, nothing, whole } from '../../../base/codec.ts';
import type { Room } from '../../../ports/service-steps.ts';
import type { Topic } from '../../peers/index.ts';
import type { MemoryStatus } from '../../shared/index.ts';
import { fullnessOf } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { holdsState, stateBytesOf } from './state-sizes.ts';
import { isShortOfMemory } from './tolerance.ts';

/** Shares of what the states may take. The rest is for signals, inputs and other services. */
const shares = { runs: 3 / 4, unsettled: 1 / 4, unsettledMin: 1 / 32 } as const;
/** States may take about this share of a heap, which also needs room to capture and copy them. */
const heapShare = 1 / 2;
/** On a full heap, runs that begin must end within the reserve, which is about a twentieth. */
const fullHeapShare = 1 / 32;
/** From this fullness on, runs get less, so that those under way do not overrun the reserve. */
const tightFullness = 0.9;
const tightHeapShare = 1 / 8;
/** Stands for the limit of a node that neither measures its memory nor has a quota. */
const usualLimitBytes = 4 * 2 ** 30;

/** Asks a member for the room that it offers to all partitions of the workflows together. */
export const roomTopic: Topic<void, Room, Replicas> = {
  name: 'memory.room',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: extensible<Room>(
    { runBytes: whole, unsettledBytes: whole },
    { runBytes: 0, unsettledBytes: 0 },
  ),
  answer: ownRoomOf,
};

/** The room that this node offers now. */
export function ownRoomOf(replicas: Replicas): Room {
  const { status } = replicas.memoryWatch;
  let otherBytes = 0;
  if (status.quotaBytes !== undefined)
    for (const partition of replicas.partitions.values())
      if (holdsState(partition) && !partition.versionState?.facts.isWorkflows)
        otherBytes += stateBytesOf(replicas, partition) ?? 0;
  return roomFor(status, otherBytes);
}

/** @param otherBytes the part of the quota that other services take */
export function roomFor(status: MemoryStatus, otherBytes: number): Room {
  const { process, quotaBytes = Infinity, isRefusing } = status;
  const limitBytes = process
    ? Math.min(process.heapLimitBytes, process.residentLimitBytes)
    : usualLimitBytes;
  const stateBytes = Math.min(quotaBytes, heapShare * limitBytes);
  const { heap = 0, resident = 0 } = fullnessOf(status);
  const isTight = Math.max(heap, resident) >= tightFullness;
  const unsettledBytes = Math.min(shares.unsettled * stateBytes, (quotaBytes - otherBytes) / 2);
  const shareMax = isShortOfMemory(status) ? fullHeapShare : isTight ? tightHeapShare : 1;
  return {
    runBytes: Math.ceil(Math.min(shares.runs * stateBytes, shareMax * limitBytes)),
    unsettledBytes: Math.ceil(
      Math.max(shares.unsettledMin * stateBytes, isTight || isRefusing ? 0 : unsettledBytes),
    ),
  };
}

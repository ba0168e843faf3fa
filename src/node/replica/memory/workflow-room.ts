// Decides how much of this node's memory the runs of workflows may take. The leaders of their
// partitions ask every replica, and tell the service the least (`services/steps/room.ts`).

import { extensible, nothing, whole } from '../../../base/codec.ts';
import type { Room } from '../../../ports/service-steps.ts';
import type { Topic } from '../../peers/index.ts';
import type { MemoryStatus } from '../../shared/index.ts';
import { fullnessOf } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { isShortOfMemory } from './memory-verdict.ts';
import { holdsState, stateBytesOf } from './state-sizes.ts';

/** Shares of what the states may take. The rest is for signals, inputs and other services. */
const shares = { runs: 3 / 4, unsettled: 1 / 4 } as const;
/** The share of their usual room that unsettled runs keep on a full node. */
const unsettledShareMin = 1 / 8;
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
export function ownRoomOf({ memoryWatch, serviceSteps }: Replicas): Room {
  return roomFor(memoryWatch.status, Math.max(...serviceSteps.unsettledShares));
}

/** The share of their usual room that unsettled runs can have now. */
export function ownUnsettledShareOf(replicas: Replicas): number {
  return unsettledShareOf(replicas.memoryWatch.status, otherBytesOf(replicas));
}

/** Whether the quota is full, and mostly of what will stay, unlike runs that have just ended. */
export function isQuotaTaken(replicas: Replicas): boolean {
  const { isRefusing, nearestLimit, quotaBytes = Infinity } = replicas.memoryWatch.status;
  return isRefusing && nearestLimit === 'quota' && otherBytesOf(replicas) > quotaBytes / 2;
}

/** The part of a quota that other services take, and runs that have begun. */
function otherBytesOf(replicas: Replicas): number {
  if (replicas.memoryWatch.status.quotaBytes === undefined) return 0;
  let bytes = 0;
  for (const partition of replicas.partitions.values()) {
    if (!holdsState(partition)) continue;
    const memory = partition.versionState?.facts._memory;
    bytes += (memory ? memory.room?.begunBytes : stateBytesOf(replicas, partition)) ?? 0;
  }
  return bytes;
}

/** @param otherBytes by `otherBytesOf` */
export function unsettledShareOf(status: MemoryStatus, otherBytes: number): number {
  const { quotaBytes = Infinity, isRefusing } = status;
  if (isRefusing || isTight(status)) return unsettledShareMin;
  const share = (quotaBytes - otherBytes) / 2 / (shares.unsettled * stateBytesIn(status));
  return Math.min(1, Math.max(unsettledShareMin, share));
}

/** @param unsettledShare the share of their usual room that unsettled runs get */
export function roomFor(status: MemoryStatus, unsettledShare: number): Room {
  const stateBytes = stateBytesIn(status);
  const shareMax = isShortOfMemory(status) ? fullHeapShare : isTight(status) ? tightHeapShare : 1;
  return {
    runBytes: Math.ceil(Math.min(shares.runs * stateBytes, shareMax * limitBytesIn(status))),
    unsettledBytes: Math.ceil(unsettledShare * shares.unsettled * stateBytes),
  };
}

function limitBytesIn({ process }: MemoryStatus): number {
  return process ? Math.min(process.heapLimitBytes, process.residentLimitBytes) : usualLimitBytes;
}

/** What all states together may take. */
function stateBytesIn(status: MemoryStatus): number {
  return Math.min(status.quotaBytes ?? Infinity, heapShare * limitBytesIn(status));
}

function isTight(status: MemoryStatus): boolean {
  const { heap = 0, resident = 0 } = fullnessOf(status);
  return Math.max(heap, resident) >= tightFullness;
}

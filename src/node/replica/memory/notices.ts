// A full node sends its peers a notice of its shortage, so that they refuse writes that add data to
// its partitions (`admission.ts`). It repeats the notice, which expires after a while or with the
// connection, so a lost message never keeps writes refused.

import { choice, extensible, flag, list, nothing, optional, whole } from '../../../base/codec.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { callInBackground, connectedIds, isConnected, takesCalls } from '../../peers/index.ts';
import type { MemoryLimit } from '../../shared/index.ts';
import { limitsIn, usesOf } from '../../shared/index.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Shortage } from '../state/memory.ts';
import { holdsState } from './state-sizes.ts';

/**
 * Election timeouts for which a notice stays valid. A full node may pause for several of them while
 * it collects garbage.
 */
export const noticeElectionsMax = 15;

type Notice = Pick<Shortage, 'limit' | 'limitBytes' | 'firstNewId' | 'hasReserve'> & {
  readonly partitionIds: readonly PartitionId[];
};

/** A request without a notice means that the caller is not short of memory any more. */
export const noticeTopic: Topic<Notice | undefined, void, Replicas> = {
  name: 'memory.notice',
  callLimit: 'upkeep',
  request: optional(
    extensible<Notice>(
      {
        limit: choice<MemoryLimit>(['heap', 'resident', 'quota']),
        limitBytes: whole,
        partitionIds: list(whole, 1_048_576),
        firstNewId: whole,
        hasReserve: flag,
      },
      { limit: 'heap', limitBytes: 0, partitionIds: [], firstNewId: 0, hasReserve: false },
    ),
  ),
  response: nothing,
  isReadOnly: true,
  answer: (replicas, notice, from) => noteShortage(replicas, from, notice),
};

/** Called at every tick. Forgets the notices that are old, or whose nodes are gone. */
export function expireNotices(replicas: Replicas): void {
  const { memoryWatch, settings } = replicas;
  const { tickCount } = replicas.node;
  for (const [nodeId, { lastSeenTick }] of memoryWatch.shortages) {
    const isStale = tickCount - lastSeenTick > noticeElectionsMax * settings.electionTicks;
    const isGone = nodeId !== settings.nodeId && !isConnected(replicas.peers, nodeId);
    if (isStale || isGone) memoryWatch.shortages.delete(nodeId);
  }
}

/**
 * Whether a full node repeats its notice: periodically, and when its reserve has changed or it has
 * got a replica. With many partitions, a new replica waits for the periodic measurement.
 */
export function isNoticeDue(
  replicas: Replicas,
  { hasReserve, isPeriodic }: { readonly hasReserve: boolean; readonly isPeriodic: boolean },
): boolean {
  if (!replicas.memoryWatch.status.isRefusing) return false;
  if (isPeriodic) return true;
  const last = replicas.memoryWatch.shortages.get(replicas.settings.nodeId);
  const listed = last?.partitionIds;
  if (last?.hasReserve !== hasReserve) return true;
  if (isCrowded(replicas)) return false;
  return [...replicas.partitions.values()].some(
    (each) => holdsState(each) && !listed?.has(each.id),
  );
}

/** Tells all nodes, this one included, whether this node is full. */
export function announce(replicas: Replicas, hasReserve: boolean): void {
  const { nodeId } = replicas.settings;
  const notice = noticeOf(replicas);
  const request = notice && { ...notice, hasReserve };
  noteShortage(replicas, nodeId, request);
  const limits = limitsIn(replicas);
  for (const peer of connectedIds(replicas.peers)) {
    if (peer === nodeId || !takesCalls(replicas.peers, peer)) continue;
    // The notice is repeated or expires.
    void callInBackground(replicas.peers, peer, { topic: noticeTopic, request, limits });
  }
}

function noticeOf({
  memoryWatch: { status },
  partitions,
  cluster: { map },
}: Replicas): Omit<Notice, 'hasReserve'> | undefined {
  const { nearestLimit: limit, isRefusing } = status;
  if (limit === undefined || !isRefusing) return undefined;
  const partitionIds = [...partitions.values()].filter(holdsState).map(({ id }) => id);
  // The list may lack partitions that this node is about to get: those not created yet, and the
  // target of a running split, which is in the map before it has replicas. `firstNewId` tells the
  // peers from which id on they must work that out themselves.
  const targetIds = map.changes
    .filter(({ kind }) => kind === 'split')
    .map(({ targetId }) => targetId);
  const firstNewId = Math.min(map.nextPartitionId, ...targetIds);
  return { limit, limitBytes: usesOf(status)[limit]?.[1] ?? 0, partitionIds, firstNewId };
}

function noteShortage(replicas: Replicas, nodeId: NodeId, notice: Notice | undefined): void {
  const { shortages } = replicas.memoryWatch;
  if (notice === undefined) shortages.delete(nodeId);
  else
    shortages.set(nodeId, {
      ...notice,
      partitionIds: new Set(notice.partitionIds),
      lastSeenTick: replicas.node.tickCount,
    });
}

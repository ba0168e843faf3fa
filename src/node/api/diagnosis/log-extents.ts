// Tells where the named logs begin and how large they are, on this node or in the whole cluster.

import { extensible, list, nothing, whole } from '../../../base/codec.ts';
import { namedLogsMax } from '../../../cluster/named-logs.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { otherMembers, type Topic, tryInquire } from '../../peers/index.ts';
import { type LogExtent, logExtents } from '../../replica/index.ts';
import type { Api } from '../state/context.ts';

export const extentsTopic: Topic<void, readonly LogExtent[], Api> = {
  name: 'diagnosis.logs',
  callLimit: 'diagnosis',
  request: nothing,
  response: list(
    extensible<LogExtent>(
      { partitionId: whole, firstIndex: whole, bytes: whole },
      { partitionId: 0, firstIndex: 1, bytes: 0 },
    ),
    namedLogsMax,
  ),
  isReadOnly: true,
  answer: ({ replicas }) => logExtents(replicas),
};

/** For each named log, the largest of the replicas whose nodes answer. */
export async function largestExtents(api: Api): Promise<Map<PartitionId, LogExtent>> {
  const peers = api.cluster.map.logIds.size === 0 ? [] : otherMembers(api.peers);
  const call = { topic: extentsTopic, request: undefined };
  const answers = await Promise.all(peers.map((peer) => tryInquire(api.peers, peer, call)));
  const largest = new Map<PartitionId, LogExtent>();
  for (const extent of [...logExtents(api.replicas), ...answers.flatMap((all) => all ?? [])])
    if (extent.bytes > (largest.get(extent.partitionId)?.bytes ?? -1))
      largest.set(extent.partitionId, extent);
  return largest;
}

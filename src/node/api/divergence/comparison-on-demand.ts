// Implements `verify`, which checks whether replicas have diverged: this node asks the leader of
// each partition to compare the digests of its replicas.

import { isKommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { retry, retryOn } from '../../peers/index.ts';
import {
  absenceReason,
  callLeader,
  compareTopic,
  outcomes,
  partitionOf,
  uncompared,
  verifyMsMax,
} from '../../replica/index.ts';
import type { Comparison, Verification, WaitOptions } from '../../shared/index.ts';
import { checkedOptions, checkOpen, limitsOf, restMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

/** Partitions that are compared at a time. */
const concurrencyMax = 4;
const whenLeaderless = retryOn('NO_LEADER', 'NOT_LEADER');

/** `verify` of a node. */
export async function verify(
  api: Api,
  partitionId: PartitionId | undefined,
  rawOptions: WaitOptions | undefined,
): Promise<Verification> {
  const options = checkedOptions(rawOptions);
  checkOpen(api);
  const ids =
    partitionId === undefined
      ? [...api.cluster.map.entries.keys()]
      : [partitionOf(api.replicas, partitionId).id];
  const remainingIds = ids.values();
  const partitions: Comparison[] = [];
  const work = async (): Promise<void> => {
    // A partition that was merged meanwhile is compared as part of its target.
    for (const id of remainingIds)
      if (id === partitionId || api.cluster.map.entries.has(id))
        partitions.push(await verifyOne(api, id, options));
  };
  await Promise.all(Array.from({ length: concurrencyMax }, work));
  const outcome = outcomes.find((each) => partitions.some((one) => one.outcome === each));
  partitions.sort((a, b) => a.partitionId - b.partitionId);
  return { outcome: outcome ?? 'notOffered', partitions };
}

/** @throws INVALID_ARGUMENT, ABORTED, NODE_CLOSED */
export async function verifyOne(
  api: Api,
  partitionId: PartitionId,
  options: WaitOptions,
): Promise<Comparison> {
  const limits = limitsOf(api, options, verifyMsMax);
  const attempt = (): Promise<Comparison> => {
    const request = { partitionId, timeoutMs: restMs(api, limits), isOnlyIfSmall: false };
    const call = { topic: compareTopic, request, limits };
    return callLeader(api.replicas, partitionOf(api.replicas, partitionId), call);
  };
  // A partition without a quorum must not hold up the others for minutes.
  const deadlineMs = Math.min(limits.deadlineMs, limitsOf(api, {}).deadlineMs);
  try {
    return await retry(api.peers, { ...limits, deadlineMs }, whenLeaderless, attempt);
  } catch (error) {
    if (!isKommanderError(error) || error.code === 'ABORTED') throw error;
    checkOpen(api);
    const nodeId = isKommanderError(error, 'PEER_UNAVAILABLE') ? error.details.peer : undefined;
    const absence = error.code === 'NO_LEADER' && absenceReason(api.replicas, partitionId);
    const reason = absence || error.message;
    return { ...uncompared(partitionId), outcome: 'incomplete', skipped: [{ nodeId, reason }] };
  }
}

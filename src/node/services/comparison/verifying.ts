// Comparisons on demand: any node asks the leader of each partition for one.

import { isKommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isUnknownCall, retry, retryOn } from '../../peers/index.ts';
import {
  callLeader,
  compareTopic,
  earlierRelease,
  outcomes,
  partitionOf,
  uncompared,
  verifyMsMax,
} from '../../replica/index.ts';
import type { Comparison, Verification, WaitOptions } from '../../shared/index.ts';
import { checkedOptions, checkOpen, limitsOf, restMs } from '../../shared/index.ts';
import type { Services } from '../state/context.ts';

/** Partitions that are compared at a time. */
const concurrencyMax = 4;
const whenLeaderless = retryOn('NO_LEADER', 'NOT_LEADER');

/** `verify` of a node. */
export async function verify(
  services: Services,
  partitionId: PartitionId | undefined,
  given: WaitOptions | undefined,
): Promise<Verification> {
  const options = checkedOptions(given);
  checkOpen(services);
  const ids =
    partitionId === undefined
      ? [...services.cluster.map.entries.keys()]
      : [partitionOf(services.replicas, partitionId).id];
  const waiting = ids.values();
  const partitions: Comparison[] = [];
  const work = async (): Promise<void> => {
    // A partition that was merged meanwhile is compared as part of its target.
    for (const id of waiting)
      if (id === partitionId || services.cluster.map.entries.has(id))
        partitions.push(await verifyOne(services, id, options));
  };
  await Promise.all(Array.from({ length: concurrencyMax }, work));
  const outcome = outcomes.find((each) => partitions.some((one) => one.outcome === each));
  partitions.sort((a, b) => a.partitionId - b.partitionId);
  return { outcome: outcome ?? 'notOffered', partitions };
}

/** @throws INVALID_ARGUMENT, ABORTED, NODE_CLOSED */
export async function verifyOne(
  services: Services,
  partitionId: PartitionId,
  options: WaitOptions,
): Promise<Comparison> {
  const limits = limitsOf(services, options, verifyMsMax);
  const attempt = (): Promise<Comparison> => {
    const request = { partitionId, timeoutMs: restMs(services, limits), isOnlyIfSmall: false };
    const call = { topic: compareTopic, request, limits };
    return callLeader(services.replicas, partitionOf(services.replicas, partitionId), call);
  };
  // A partition without a quorum must not hold up the others for minutes.
  const deadlineMs = Math.min(limits.deadlineMs, limitsOf(services, {}).deadlineMs);
  try {
    return await retry(services.peers, { ...limits, deadlineMs }, whenLeaderless, attempt);
  } catch (error) {
    if (!isKommanderError(error) || error.code === 'ABORTED') throw error;
    checkOpen(services);
    const nodeId = isKommanderError(error, 'PEER_UNAVAILABLE') ? error.details.peer : undefined;
    const reason = isUnknownCall(error) ? earlierRelease : error.message;
    return { ...uncompared(partitionId), outcome: 'incomplete', skipped: [{ nodeId, reason }] };
  }
}

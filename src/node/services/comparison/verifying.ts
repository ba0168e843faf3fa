// Comparisons on demand: any node asks the leader of each partition for one.

import { choice, flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { memberCountMax } from '../../../cluster/roster.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { persistently } from '../../control/map/committing.ts';
import { type Host, nowMs, partitionOf } from '../../host.ts';
import { callLeader, isUnknownCall, ledPartition, type Topic } from '../../peers/calls.ts';
import { checkedOptions, checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import { compareReplicas, earlierRelease } from '../../replica/comparison/comparing.ts';
import { verdictFields } from '../../replica/comparison/verdicts.ts';
import type { WaitOptions } from '../../shared/api/calls.ts';
import type { Comparison, ComparisonOutcome, Verification } from '../../shared/api/comparison.ts';
import { restMs } from '../routing/remote.ts';

/** The default time for one partition: its replicas read their whole state. */
export const verifyMsMax = 120_000;
/** Partitions that are compared at a time. */
const concurrencyMax = 4;
/** The leader has this share of the caller's time, so that its answer arrives although a replica is slow. */
const leaderShare = 0.9;

const outcomes: readonly ComparisonOutcome[] = ['different', 'incomplete', 'equal', 'notOffered'];
const leaderless: ReadonlySet<string> = new Set(['NO_LEADER', 'NOT_LEADER']);

interface CompareRequest {
  readonly partitionId: PartitionId;
  readonly timeoutMs: number;
  readonly isOnlyIfSmall: boolean;
}

export const compareTopic: Topic<CompareRequest, Comparison> = {
  name: 'comparison.compare',
  request: record<CompareRequest>({ partitionId: whole, timeoutMs: whole, isOnlyIfSmall: flag }),
  response: record<Comparison>({
    ...verdictFields,
    outcome: choice(outcomes),
    skipped: list(record({ nodeId: optional(text), reason: text }), memberCountMax),
  }),
  isReadOnly: true,
  answer(host, { partitionId, timeoutMs, isOnlyIfSmall }) {
    const partition = ledPartition(host, partitionId);
    if (partition.machine?.stateDigest === undefined) return uncompared(partitionId);
    const work = { host, partition, deadlineMs: nowMs(host) + leaderShare * timeoutMs };
    return compareReplicas(work, { kind: isOnlyIfSmall ? 'write' : 'call' });
  },
};

/** `verify` of a node. */
export async function verify(
  host: Host,
  partitionId: PartitionId | undefined,
  given: WaitOptions | undefined,
): Promise<Verification> {
  const options = checkedOptions(given);
  checkOpen(host);
  const ids =
    partitionId === undefined ? [...host.map.entries.keys()] : [partitionOf(host, partitionId).id];
  const waiting = ids.values();
  const partitions: Comparison[] = [];
  const work = async (): Promise<void> => {
    // One that was merged meanwhile is part of another.
    for (const id of waiting)
      if (id === partitionId || host.map.entries.has(id))
        partitions.push(await verifyOne(host, id, options));
  };
  await Promise.all(Array.from({ length: concurrencyMax }, work));
  const outcome = outcomes.find((each) => partitions.some((one) => one.outcome === each));
  partitions.sort((a, b) => a.partitionId - b.partitionId);
  return { outcome: outcome ?? 'notOffered', partitions };
}

/** @throws INVALID_ARGUMENT, ABORTED, NODE_CLOSED */
export async function verifyOne(
  host: Host,
  partitionId: PartitionId,
  options: WaitOptions,
): Promise<Comparison> {
  const limits = limitsOf(host, options, verifyMsMax);
  const attempt = (): Promise<Comparison> => {
    const request = { partitionId, timeoutMs: restMs(host, limits), isOnlyIfSmall: false };
    return callLeader(host, partitionOf(host, partitionId), {
      topic: compareTopic,
      request,
      limits,
    });
  };
  // A partition without a quorum must not hold up the others for minutes.
  const deadlineMs = Math.min(limits.deadlineMs, limitsOf(host, {}).deadlineMs);
  try {
    return await persistently(host, { ...limits, deadlineMs }, attempt, leaderless);
  } catch (error) {
    if (!isKommanderError(error) || error.code === 'ABORTED') throw error;
    checkOpen(host);
    const nodeId = isKommanderError(error, 'PEER_UNAVAILABLE') ? error.details.peer : undefined;
    const reason = isUnknownCall(error) ? earlierRelease : error.message;
    return { ...uncompared(partitionId), outcome: 'incomplete', skipped: [{ nodeId, reason }] };
  }
}

function uncompared(partitionId: PartitionId): Comparison {
  const verdict = { partitionId, index: 0, groups: [], agreedIndex: undefined, path: undefined };
  return { ...verdict, outcome: 'notOffered', skipped: [] };
}

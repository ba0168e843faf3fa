// Writes, queries and transfers of leadership of a node whose replica is missing or lags. It cannot apply an entry itself, so
// the leader does all of the work and sends the result.

import { utf8Text } from '../../../base/bytes.ts';
import {
  block,
  type Codec,
  choice,
  flag,
  list,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { isKommanderError, withoutEffect } from '../../../base/errors.ts';
import { isEverywhere } from '../../../cluster/partition-map.ts';
import type { ReadAnswer } from '../../../ports/calls.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { earlierMember } from '../../control/map/committing.ts';
import { type Host, nowMs } from '../../host.ts';
import { callLeader, ledPartition, type Topic } from '../../peers/calls.ts';
import { peerLacks } from '../../peers/features.ts';
import { checkedRead, checkedWrite, limitsOf, type Write } from '../../replica/calls/arguments.ts';
import { queryHere, type RoutedRead, writeHere } from '../../replica/calls/requests.ts';
import { cannotStore, defersToLeader, mayAskLeader, noteShown } from '../../replica/lag/lagging.ts';
import { submitTransfer } from '../../replica/leadership/leadership.ts';
import { isStaying } from '../../replica/proposals/refusals.ts';
import { awaitedParent } from '../../replica/ranges/splitting.ts';
import type { Freshness } from '../../replica/reads/consistency.ts';
import { hasReplica, type Partition } from '../../replica/state/partition.ts';
import type { CommitResult, ProposalInput } from '../../shared/api/calls.ts';
import {
  type PackedResult,
  packedResult,
  packResult,
  unpackResults,
} from '../../shared/formats/results.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';

export interface Addressed {
  readonly partitionId: PartitionId;
  readonly rangeVersion: number;
  readonly timeoutMs: number;
}
type RemoteWrite = Addressed & { readonly entries: readonly ProposalInput[] };
type RemoteCommit = Pick<CommitResult, 'index' | 'term' | 'timestamp'> & {
  readonly result: readonly PackedResult[];
};
type RemoteQuery = Addressed & { readonly isLocal: boolean; readonly query: Uint8Array };
type TimedQuery = Addressed & Required<Freshness> & { readonly query: Uint8Array };

export const addressed: Readonly<Record<keyof Addressed, Codec<number>>> = {
  partitionId: whole,
  rangeVersion: whole,
  timeoutMs: whole,
};
/** Above the entries of the largest batch. */
const entriesMax = 2_097_152;

/** A replica that is on its way out takes no more: it might never learn the outcome. */
export function isServedHere(host: Host, partition: Partition): boolean {
  if (hasReplica(partition) && isStaying(partition.raft, partition.raft.id)) return true;
  // A node that has got the parent after its split would wait in vain for a placed partition.
  const isComing =
    isEverywhere(host.map, partition.id) && awaitedParent(host, partition) !== undefined;
  return isComing || earlierMember(host) !== undefined;
}

/** Whether a query should go to this node's replica. */
export function isReadHere(host: Host, partition: Partition): boolean {
  return (
    isServedHere(host, partition) &&
    !defersToLeader(host, awaitedParent(host, partition) ?? partition)
  );
}

/**
 * Whether the leader may make a write for a replica that is here. The state of a machine without `query` can be read only in
 * place, so its callers rely on finding their writes there.
 */
export function mayWriteThere({ machine }: Partition): boolean {
  return machine?.query !== undefined;
}

/** Whether a write should go through this node's replica, which must store and apply it before the caller has its result. */
export function isWrittenHere(host: Host, partition: Partition): boolean {
  if (!mayWriteThere(partition)) return isServedHere(host, partition);
  return isReadHere(host, partition) && !(cannotStore(host) && mayAskLeader(host, partition));
}

export async function writeThere(
  host: Host,
  partition: Partition,
  write: Write,
  rangeVersion: number,
): Promise<CommitResult> {
  const entries = write.payloads.map(({ type, data }) => ({ type: utf8Text(type), data }));
  const request = {
    partitionId: partition.id,
    rangeVersion,
    timeoutMs: restMs(host, write),
    entries,
  };
  const commit = await callLeader(host, partition, { topic: writeTopic, request, limits: write });
  noteShown(host, partition, commit.index);
  const results = unpackResults(partition.machine, commit.result, { ...request, ...commit });
  return { ...commit, result: write.isBatch ? results : results[0] };
}

export const writeTopic: Topic<RemoteWrite, RemoteCommit> = {
  name: 'write',
  request: record<RemoteWrite>({
    ...addressed,
    entries: list(record<ProposalInput>({ type: text, data: block }), entriesMax),
  }),
  response: record<RemoteCommit>({
    index: whole,
    term: whole,
    timestamp: whole,
    result: list(packedResult, entriesMax),
  }),
  async answer(host, { partitionId, rangeVersion, timeoutMs, entries }) {
    const partition = ledPartition(host, partitionId);
    const write = checkedWrite(host, entries, { timeoutMs, forward: false });
    // If this replica falls behind, the caller learns at once that the outcome is unknown.
    const movable = { ...write, mayMove: true };
    const commit = await writeHere(host, partition, movable, rangeVersion);
    const results = commit.result as readonly unknown[];
    return { ...commit, result: results.map((each) => packResult(partition.machine, each) ?? '') };
  },
};

export async function queryThere(
  host: Host,
  partition: Partition,
  read: RoutedRead,
  query: Uint8Array,
): Promise<ReadAnswer> {
  const { rangeVersion, consistency, maxStalenessMs } = read;
  const request = {
    partitionId: partition.id,
    rangeVersion,
    timeoutMs: restMs(host, read),
    isLocal: consistency === 'local',
    consistency,
    maxStalenessMs: maxStalenessMs === undefined ? undefined : Math.floor(maxStalenessMs),
    query,
  };
  const isTimed = consistency !== 'linearizable' && consistency !== 'local';
  try {
    const answer = await callLeader<RemoteQuery | TimedQuery, ReadAnswer>(
      host,
      partition,
      (leader) => ({
        // A leader of an earlier release makes a linearizable read instead.
        topic: isTimed && !peerLacks(host, leader, 'leases') ? timedQueryTopic : queryTopic,
        request,
        limits: read,
      }),
    );
    noteShown(host, partition, answer.index);
    return answer;
  } catch (error) {
    throw isKommanderError(error) ? withoutEffect(error) : error;
  }
}

export const queryTopic: Topic<RemoteQuery, ReadAnswer> = {
  name: 'query',
  request: record<RemoteQuery>({ ...addressed, isLocal: flag, query: block }),
  response: record<ReadAnswer>({ index: whole, term: whole, answer: block }),
  answer: (host, { isLocal, ...request }) =>
    answerQuery(host, {
      ...request,
      consistency: isLocal ? 'local' : 'linearizable',
      maxStalenessMs: undefined,
    }),
};

/** For the consistencies that `queryTopic` cannot name. */
export const timedQueryTopic: Topic<TimedQuery, ReadAnswer> = {
  name: 'timed-query',
  request: record<TimedQuery>({
    ...addressed,
    consistency: choice(['lease', 'bounded']),
    maxStalenessMs: optional(whole),
    query: block,
  }),
  response: queryTopic.response,
  answer: answerQuery,
};

function answerQuery(
  host: Host,
  { partitionId, rangeVersion, query, ...options }: TimedQuery,
): Promise<ReadAnswer> {
  const read = { ...checkedRead(host, options), rangeVersion, mayMove: true };
  return queryHere(host, ledPartition(host, partitionId), read, query);
}

interface RemoteTransfer {
  readonly partitionId: PartitionId;
  readonly to: NodeId;
  readonly timeoutMs: number;
}

export async function transferThere(
  host: Host,
  partition: Partition,
  to: NodeId,
  limits: WaitLimits,
): Promise<void> {
  const request = { partitionId: partition.id, to: String(to), timeoutMs: restMs(host, limits) };
  partition.leadership.found = await callLeader(host, partition, {
    topic: transferTopic,
    request,
    limits,
  });
}

export const transferTopic: Topic<RemoteTransfer, NodeId> = {
  name: 'transfer',
  request: record<RemoteTransfer>({ partitionId: whole, to: text, timeoutMs: whole }),
  response: text,
  answer: (host, { partitionId, to, timeoutMs }) =>
    waited(limitsOf(host, { timeoutMs }), (wait) =>
      submitTransfer(host, ledPartition(host, partitionId), to, wait),
    ),
};

export function restMs(host: Host, { deadlineMs }: WaitLimits): number {
  return Math.max(1, Math.floor(deadlineMs - nowMs(host)));
}

// Finds a feed's next page: in this node's log, or else in that of any peer. Committed entries are the same everywhere, so
// the source may change from one page to the next.

import { isKommanderError, KommanderError, withoutEffect } from '../../../base/errors.ts';
import { isMerged, isRetired } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';
import { formingReason } from '../../control/formation/waiting.ts';
import { backOff } from '../../control/map/adoption.ts';
import { type Host, nowMs, partitionOf } from '../../host.ts';
import { callPeer } from '../../peers/calls.ts';
import { obstaclesOf, peerHas } from '../../peers/features.ts';
import { checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import { noteShown } from '../../replica/lag/lagging.ts';
import { lowestHold } from '../../replica/snapshots/retention.ts';
import { isLagging } from '../../replica/state/lag.ts';
import type { Partition } from '../../replica/state/partition.ts';
import type { WaitOptions } from '../../shared/api/calls.ts';
import { gapsOf, originalIndex } from '../../shared/formats/gaps.ts';
import {
  feedLimits,
  type PageAnswer,
  type PageRequest,
  pageTopic,
  servePage,
  storedPage,
  untilApplied,
  withLog,
} from './serving.ts';

export interface Cursor {
  readonly partitionId: PartitionId;
  readonly options: WaitOptions;
  nextIndex: LogIndex;
  /** The peer to ask first: it has served the last page, or leads. */
  peer: NodeId | undefined;
}

/** What the nodes that lack an entry have: where their logs begin. */
interface Lack {
  readonly kind: 'lack';
  readonly firstIndexes: readonly LogIndex[];
}

const searchMsMax = 2_147_483_647;

/** Consecutive entries from the cursor on; none if the partition is idle. @throws as `entries` */
export async function nextPage(host: Host, cursor: Cursor): Promise<readonly Entry[]> {
  const { partitionId, nextIndex: fromIndex } = cursor;
  const { signal, deadlineMs } = limitsOf(host, cursor.options, searchMsMax);
  const electionMs = host.settings.tickMs * host.settings.electionTicks;
  const request = { partitionId, fromIndex, waitMs: feedLimits.waitElections * electionMs };
  const patientUntilMs = nowMs(host) + request.waitMs;
  for (let attempt = 0; ; attempt++) {
    checkPartition(host, partitionId);
    const own = await servePage(host, request, { signal, isPatient: true });
    if (own.kind === 'page') {
      cursor.peer = undefined;
      return own.entries;
    }
    const answer = await askPeers(host, cursor, request, own);
    if (answer.kind === 'page') {
      noteServed(host, partitionId, answer.entries);
      return answer.entries;
    }
    checkPartition(host, partitionId);
    const isPatient = nowMs(host) < patientUntilMs || isHeldHere(host, request);
    checkComing(host, request, firstIndexOf(answer, fromIndex, isPatient));
    const waitMs = Math.min(electionMs, deadlineMs - nowMs(host));
    if (waitMs <= 0) throw noSource(host, partitionId);
    const partition = withLog(host, partitionId);
    if (partition === undefined) await backOff(host, { signal, deadlineMs }, attempt);
    else if (!isServed(partition, fromIndex))
      await untilApplied(host, partition, { waitMs, signal, isPatient: false });
    else {
      // This node's disk is slow, but no peer has the entry. Each read gets twice the time, so few are left hanging.
      const restMs = deadlineMs - nowMs(host);
      const limits = { waitMs: Math.max(0, Math.min(electionMs * 2 ** attempt, restMs)), signal };
      const entries = await storedPage(host, partition, fromIndex, limits);
      if (entries !== undefined) return entries;
    }
  }
}

/** The consumer may answer an entry with a local read. */
function noteServed(host: Host, partitionId: PartitionId, entries: readonly Entry[]): void {
  const partition = host.partitions.get(partitionId);
  if (partition !== undefined && isLagging(partition))
    noteShown(host, partition, entries.at(-1)?.index ?? 0);
}

/** Whether the partition has reached the cursor. A node without a log of it asks its peers. @throws as `entries` */
export async function isReached(host: Host, cursor: Cursor): Promise<boolean> {
  const { partitionId, nextIndex: fromIndex } = cursor;
  const limits = limitsOf(host, cursor.options, searchMsMax);
  const { tickMs, electionTicks } = host.settings;
  const request = {
    partitionId,
    fromIndex,
    waitMs: feedLimits.waitElections * tickMs * electionTicks,
  };
  for (let attempt = 0; nowMs(host) < limits.deadlineMs; attempt++) {
    checkPartition(host, partitionId);
    const lastIndex = withLog(host, partitionId)?.raft.log.lastIndex ?? 0;
    if (lastIndex > 0) return lastIndex >= fromIndex;
    const answer = await askPeers(host, cursor, request, {
      kind: 'missing',
      firstIndex: undefined,
    });
    if (answer.kind === 'page') return answer.entries.length > 0;
    if (answer.firstIndexes.some((index) => index > fromIndex)) return true;
    await backOff(host, limits, attempt);
  }
  throw noSource(host, partitionId);
}

/** @throws NODE_CLOSED, UNKNOWN_PARTITION, and what has stopped this node's replica */
export function checkPartition(host: Host, partitionId: PartitionId): void {
  checkOpen(host);
  if (isMerged(host.map, partitionId)) return;
  const { stopped } = partitionOf(host, partitionId);
  if (stopped !== undefined) throw withoutEffect(stopped);
}

/** The first page that a peer has; otherwise what all answers say. */
async function askPeers(
  host: Host,
  cursor: Cursor,
  waiting: PageRequest,
  own: Extract<PageAnswer, { kind: 'missing' }>,
): Promise<Extract<PageAnswer, { kind: 'page' }> | Lack> {
  const peers = [...host.reachable].filter((peer) => peerHas(host, peer, 'feeds'));
  const firstIndexes = [own.firstIndex];
  while (peers.length > 0) {
    const known = cursor.peer === undefined ? -1 : peers.indexOf(cursor.peer);
    const [peer = ''] = peers.splice(known >= 0 ? known : host.random.below(peers.length), 1);
    // An untried peer must answer at once, so that a dead one is soon told from an idle one.
    const request = known >= 0 ? waiting : { ...waiting, waitMs: 0 };
    const timeoutMs = request.waitMs + waiting.waitMs / 2;
    const limits = limitsOf(host, { ...cursor.options, timeoutMs });
    cursor.peer = undefined;
    try {
      const answer = await callPeer(host, peer, { topic: pageTopic, request, limits });
      if (answer.kind === 'page') {
        cursor.peer = peer;
        return answer;
      }
      firstIndexes.push(answer.firstIndex);
    } catch (error) {
      if (!isKommanderError(error, 'PEER_UNAVAILABLE')) throw error;
    }
  }
  return { kind: 'lack', firstIndexes: firstIndexes.filter((index) => index !== undefined) };
}

/**
 * Where the longest log begins. One that is behind `fromIndex` may catch up when it has a leader again, but one that has
 * missed its removal never does. So in the end, those that have compacted the entry decide.
 */
function firstIndexOf(
  { firstIndexes }: Lack,
  fromIndex: LogIndex,
  isPatient: boolean,
): LogIndex | undefined {
  const later = firstIndexes.filter((index) => index > fromIndex);
  const counted = isPatient || later.length === 0 ? firstIndexes : later;
  return counted.length === 0 ? undefined : Math.min(...counted);
}

/** Whether this node's log has the entry, and a hold keeps it for a consumer. */
function isHeldHere(host: Host, { partitionId, fromIndex }: PageRequest): boolean {
  const partition = withLog(host, partitionId);
  if (partition === undefined || fromIndex > partition.raft.log.lastIndex) return false;
  return (lowestHold(partition)?.fromIndex ?? Infinity) <= fromIndex;
}

/** Throws if waiting will not help. @param storedFirst of the longest log that was found */
function checkComing(host: Host, request: PageRequest, storedFirst: LogIndex | undefined): void {
  const { partitionId } = request;
  const gaps = gapsOf(host.genesis.gaps, partitionId);
  const fromIndex = originalIndex(gaps, request.fromIndex - 1) + 1;
  if (storedFirst !== undefined && request.fromIndex < storedFirst) {
    const firstIndex = originalIndex(gaps, storedFirst - 1) + 1;
    throw new KommanderError(
      `entry ${fromIndex} of partition ${partitionId} is compacted, and the log begins at ${firstIndex}; read the state, then continue from there`,
      { code: 'ENTRIES_COMPACTED', details: { partitionId, fromIndex, firstIndex } },
    );
  }
  if (isRetired(host.map, partitionId)) {
    throw new KommanderError(
      `partition ${partitionId} was merged into another, and its entry ${fromIndex} is not kept; partitionOf tells where its keys are now`,
      { code: 'ENTRIES_COMPACTED', details: { partitionId, fromIndex } },
    );
  }
  const peer = storedFirst === undefined ? obstaclesOf(host, 'feeds')[0]?.nodeId : undefined;
  if (peer === undefined) return;
  throw new KommanderError(
    `no node of this release has partition ${partitionId}, and "${peer}" runs an earlier one; upgrade it`,
    { code: 'UPGRADE_NEEDED', details: { peer } },
  );
}

function isServed({ raft, applying }: Partition, index: LogIndex): boolean {
  return raft.log.compactedIndex < index && index <= applying.lastApplied;
}

function noSource(host: Host, partitionId: PartitionId): KommanderError {
  return new KommanderError(
    formingReason(host) ??
      `this node reaches no replica of partition ${partitionId} that has a leader; continue later, or on another node`,
    { code: 'NO_LEADER', details: { partitionId } },
  );
}

// Commits commands of the partition map in partition 0, and gets its newest version, from any node. Releases whose map
// cannot change would stop at such an entry, so the first one is refused until every member is known to understand it.

import { encode, nothing, record, whole } from '../../../base/codec.ts';
import { isKommanderError, KommanderError, withoutEffect } from '../../../base/errors.ts';
import { type MapCommand, partitionBusy, partitionRefused } from '../../../cluster/map-commands.ts';
import { mapCodec, mapCommandCodec } from '../../../cluster/map-format.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { type Host, nowMs, partitionOf } from '../../host.ts';
import { callLeader, callPeer, ledPartition, type Topic, takesCalls } from '../../peers/calls.ts';
import { holdRefusal, obstaclesOf, peerLacks } from '../../peers/features.ts';
import { checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import { submitProposal } from '../../replica/proposals/proposals.ts';
import { submitRead } from '../../replica/reads/reads.ts';
import { LocalOrigin, systemProposal } from '../../replica/state/proposals.ts';
import type { CommitResult, ReadResult } from '../../shared/api/node.ts';
import { systemTypes } from '../../shared/formats/system-types.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';
import { formingReason } from '../formation/waiting.ts';
import { roundTripLimits, writeLimits } from '../members/leader-calls.ts';
import { adoptMap, pauseAfter } from './adoption.ts';

/** Of the map right after a command. */
export type Committed = Pick<PartitionMap, 'version' | 'nextPartitionId'>;

/**
 * Resolves when the command is committed; this node's map may not have it yet.
 *
 * @throws UNKNOWN_PARTITION, PARTITION_REFUSED, PARTITION_BUSY, NO_LEADER nothing was changed
 * @throws the errors of a write whose outcome is unknown
 */
export function commitMap(host: Host, request: MapCommand, limits: WaitLimits): Promise<Committed> {
  return persistently(host, limits, () => {
    const call = { topic: commitTopic, request, limits: writeLimits({ host, limits }) };
    return callLeader(host, partitionOf(host, 0), call);
  });
}

export const commitTopic: Topic<MapCommand, Committed> = {
  name: 'commit-map',
  isUpkeep: true,
  request: mapCommandCodec,
  response: record<Committed>({ version: whole, nextPartitionId: whole }),
  async answer(host, command) {
    const system = ledPartition(host, 0);
    checkMapUpgraded(host);
    const { result } = await waited<CommitResult>(limitsOf(host, {}), (wait) => {
      const data = encode(mapCommandCodec, command);
      submitProposal(
        host,
        system,
        systemProposal(systemTypes.map, data, new LocalOrigin(wait), false),
      );
    });
    if (isKommanderError(result)) throw result;
    return result as PartitionMap;
  },
};

/** A connected member whose release keeps the map from changing. */
export function earlierMember(host: Host): NodeId | undefined {
  if (host.map.version > 0) return undefined;
  return [...host.reachable].find((peer) => peerLacks(host, peer, 'map'));
}

/** @throws PARTITION_REFUSED a member runs an earlier release */
export function checkNoEarlierMember(host: Host): void {
  const peer = earlierMember(host);
  if (peer !== undefined)
    throw partitionRefused(0, `"${peer}" runs an earlier version: upgrade all nodes first`);
}

function checkMapUpgraded(host: Host): void {
  if (host.map.version > 0) return;
  checkNoEarlierMember(host);
  const hold = holdRefusal(host, 'map');
  if (hold !== undefined) throw partitionRefused(0, hold);
  const unknown = obstaclesOf(host, 'map').map(({ nodeId }) => nodeId);
  if (unknown.length === 0) return;
  const reason = `${unknown.join(', ')} may run an earlier version: for the first change, start all nodes, or remove those that are gone`;
  throw partitionBusy(0, reason);
}

/** Waits until this node knows every change of the map that was committed before. @throws NO_LEADER, ABORTED, NODE_CLOSED */
export async function refreshMap(host: Host, limits: WaitLimits): Promise<void> {
  await persistently(host, limits, async () => {
    if (earlierMember(host) !== undefined) return;
    const system = partitionOf(host, 0);
    const call = { request: undefined, limits: roundTripLimits({ host, limits }) };
    try {
      const version = await callLeader(host, system, { ...call, topic: mapVersionTopic });
      if (host.map.version >= version) return;
      const peer = system.leadership.found ?? host.settings.nodeId;
      adoptMap(host, await callPeer(host, peer, { ...call, topic: mapTopic }));
      if (host.map.version < version) throw noMap(host, `"${peer}" is behind`);
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      throw error.retryable && error.code !== 'ABORTED'
        ? noMap(host, error.code)
        : withoutEffect(error);
    }
  });
}

function noMap(host: Host, reason: string): KommanderError {
  return new KommanderError(
    formingReason(host) ??
      `no leader of partition 0 confirmed the partition map in time (${reason}); a majority of its voters must run`,
    { code: 'NO_LEADER', details: { partitionId: 0 } },
  );
}

export const mapVersionTopic: Topic<void, number> = {
  name: 'map-version',
  isUpkeep: true,
  request: nothing,
  response: whole,
  async answer(host) {
    const system = ledPartition(host, 0);
    await waited<ReadResult>(limitsOf(host, {}), (wait) => submitRead(host, system, wait));
    return host.map.version;
  },
};

export const mapTopic: Topic<void, PartitionMap> = {
  name: 'map',
  isUpkeep: true,
  request: nothing,
  response: mapCodec,
  answer: (host) => host.map,
};

/** Gets the map from a peer that has told of a newer one, if there is any. */
export async function fetchMap(host: Host): Promise<void> {
  const { mapWork } = host;
  const ahead = [...mapWork.peerVersions].filter(
    ([peer, version]) => version > host.map.version && takesCalls(host, peer),
  );
  if (mapWork.isFetching || ahead.length === 0) return;
  const [peer = ''] = ahead[host.random.below(ahead.length)] ?? [];
  mapWork.isFetching = true;
  try {
    const limits = roundTripLimits({ host, limits: limitsOf(host, {}) });
    const map = await callPeer(host, peer, { topic: mapTopic, request: undefined, limits });
    if (host.state === 'running') adoptMap(host, map);
  } catch (error) {
    const level = isKommanderError(error) ? 'debug' : 'error';
    host.observe({ level, name: 'map-not-fetched', fields: { peer, error } });
  } finally {
    mapWork.isFetching = false;
  }
}

/** Errors after which another attempt may find the right node or the right partition. */
const misses: ReadonlySet<string> = new Set([
  'PARTITION_MOVED',
  'NO_REPLICA',
  'NO_LEADER',
  'NOT_LEADER',
  'PROPOSAL_DROPPED',
  'PROPOSAL_LOST',
  'PEER_UNAVAILABLE',
]);

/**
 * Repeats `attempt` until the deadline, as long as it misses without any effect.
 *
 * @throws the error of the last attempt, also when `queuedEntriesMax` callers are pausing; ABORTED, NODE_CLOSED
 */
export async function persistently<Result>(
  host: Host,
  limits: WaitLimits,
  attempt: () => Promise<Result>,
  retried: ReadonlySet<string> = misses,
): Promise<Result> {
  for (let count = 0; ; ) {
    checkOpen(host);
    const { version } = host.map;
    try {
      return await attempt();
    } catch (error) {
      if (!isKommanderError(error) || error.mayHaveCommitted || !retried.has(error.code))
        throw error;
      if (host.mapWork.sleepers.size >= host.settings.queuedEntriesMax) throw error;
      limits.trace?.attemptFailed(error);
      count = await pauseAfter(host, limits, { error, version, count });
      if (nowMs(host) >= limits.deadlineMs) throw error;
    }
  }
}

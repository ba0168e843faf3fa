// Spreads two things that a continuous backup must know of all members, even of absent ones:
//
// - Each member's retention period (`keep`). The longest counts, and nothing is deleted while one
//   is unknown or ambiguous.
// - When each partition's state was last repaired. A repair changes a state outside the log, so the
//   backup's base (its full copy of the partition) must be replaced.
//
// The shipper, the node that writes the backup, exchanges them with every running member, and every
// node stores them. Each fact has a timestamp, and of two facts on one subject the later stays.

import { hash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Base } from '../backup/format.ts';
import {
  type Codec,
  decode,
  encode,
  extensible,
  list,
  nothing,
  optional,
  record,
  text,
  versioned,
  whole,
} from '../base/codec.ts';
import { memberCountMax } from '../base/node-limits.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import { isRetired } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { roundTripLimits } from '../node/control/index.ts';
import { connectedIds, type Topic, tryCallPeer } from '../node/peers/index.ts';
import { scheduleTurn, storeMeta } from '../node/replica/index.ts';
import { decodeMetadata, limitsOf, metaKeys, nowMs } from '../node/shared/index.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { Continuous, MemberKeep, Repair, Survey } from './state.ts';
import { backupsOf } from './state.ts';

const surveyCodec: Codec<Survey> = record<Survey>({
  keeps: list(
    record<MemberKeep>({ nodeId: text, keepMs: optional(whole), timestamp: whole }),
    memberCountMax,
  ),
  // The sources of merges stay until a node has learned of their end.
  repairs: list(record<Repair>({ partitionId: whole, timestamp: whole }), 2 * partitionCountMax),
});
const storedCodec = versioned(1, surveyCodec);
const emptySurvey: Survey = { keeps: [], repairs: [] };

/** What a node has stored; nothing at its first start. @throws WAL_CORRUPT */
export function decodeSurvey(meta: ReadonlyMap<string, Uint8Array>): Survey {
  const bytes = meta.get(metaKeys.backupSurvey);
  if (bytes === undefined) return emptySurvey;
  return decodeMetadata('the survey of the backup', () => decode(storedCodec, bytes));
}

/** The peer RPC by which the shipper and a member tell each other what they know. */
export const surveyTopic: Topic<Survey, Survey, Api> = {
  name: 'backup-survey',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: surveyCodec,
  response: surveyCodec,
  answer(api, told) {
    const { continuousBackup } = backupsOf(api);
    // Without the option `backup`, a member asks for no period.
    if (continuousBackup === undefined) return withOwnKeep(api, told, 0);
    learn(api, continuousBackup, told);
    return toldSurvey(api, continuousBackup);
  },
};

interface SurveyDigest {
  readonly digest: string | undefined;
}

/** The peer RPC that asks for the digest of a member's survey. Without `backup` it has none. */
export const surveyDigestTopic: Topic<void, SurveyDigest, Api> = {
  name: 'backup-survey-digest',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: extensible<SurveyDigest>({ digest: optional(text) }, { digest: undefined }),
  answer(api) {
    const { continuousBackup } = backupsOf(api);
    if (continuousBackup === undefined) return { digest: undefined };
    // The stored survey may have the period from before a restart.
    learn(api, continuousBackup, emptySurvey);
    return { digest: digestOf(toldSurvey(api, continuousBackup)) };
  },
};

/** Exchanges the survey with all running members. */
export async function surveyMembers(api: Api, continuous: Continuous): Promise<void> {
  const { control, peers } = api;
  learn(api, continuous, emptySurvey);
  const request = toldSurvey(api, continuous);
  // Repairs stay as long as their partitions, so they are sent only to a member that differs.
  const digest = request.repairs.length > 0 ? digestOf(request) : undefined;
  const limits = () => roundTripLimits({ control, limits: limitsOf(api, {}) });
  const differs = async (peer: NodeId): Promise<boolean> => {
    const call = { topic: surveyDigestTopic, request: undefined, limits: limits() };
    const answer = await tryCallPeer(peers, peer, call);
    return answer !== undefined && answer.digest !== digest;
  };
  const exchange = async (peer: NodeId): Promise<Survey | undefined> =>
    digest === undefined || (await differs(peer))
      ? await tryCallPeer(peers, peer, { topic: surveyTopic, request, limits: limits() })
      : undefined;
  for (const answer of await Promise.all(connectedIds(peers).map(exchange)))
    if (answer !== undefined) learn(api, continuous, answer);
}

function digestOf({ keeps, repairs }: Survey): string {
  const sorted = {
    keeps: keeps.toSorted((a, b) => (a.nodeId < b.nodeId ? -1 : 1)),
    repairs: repairs.toSorted((a, b) => a.partitionId - b.partitionId),
  };
  return hash('sha256', encode(surveyCodec, sorted), 'base64');
}

/**
 * The retention period of each member that has the option `backup`. It is infinite if it is
 * ambiguous, and undefined if it is unknown.
 */
export function memberKeeps(api: Api, continuous: Continuous): Map<NodeId, number | undefined> {
  const { keeps } = withOwnKeep(api, continuous.survey, ownKeepMs(continuous));
  const known = new Map(keeps.map(({ nodeId, keepMs = Infinity }) => [nodeId, keepMs]));
  const nodeIds = [...api.peers.replicaIds.keys()].filter((nodeId) => known.get(nodeId) !== 0);
  return new Map(nodeIds.map((nodeId) => [nodeId, known.get(nodeId)]));
}

/** Notes since when each member's period is unknown. A member may have joined just now. */
export function noteUnknownKeeps(api: Api, continuous: Continuous): void {
  const sinceMs = new Map<NodeId, number>();
  for (const [nodeId, keepMs] of memberKeeps(api, continuous))
    if (keepMs === undefined)
      sinceMs.set(nodeId, continuous.unknownKeepsSinceMs.get(nodeId) ?? nowMs(api));
  continuous.unknownKeepsSinceMs = sinceMs;
}

/** The period by which the backup deletes; infinite while that of some member is in doubt. */
export function longestKeepMs(api: Api, continuous: Continuous): number {
  const periodsMs = [...memberKeeps(api, continuous).values()].map((ms) => ms ?? Infinity);
  return Math.max(ownKeepMs(continuous) ?? Infinity, ...periodsMs);
}

/** Makes the partition's base outdated. */
export function noteRepair(api: Api, continuous: Continuous, partitionId: PartitionId): void {
  const timestamp = timestampAfter(api, repairTimestamp(continuous.survey, partitionId));
  learn(api, continuous, { keeps: [], repairs: [{ partitionId, timestamp }] });
}

/**
 * Notes a repair when a partition's replicas are found to differ, because the base may be from the
 * minority, and when they no longer differ, whatever has ended that.
 */
export function noteDivergences(api: Api, continuous: Continuous): void {
  const { divergedIds } = continuous;
  for (const [partitionId, { difference }] of api.replicas.comparisons.replicas) {
    if (divergedIds.has(partitionId) === (difference !== undefined)) continue;
    if (!divergedIds.delete(partitionId)) divergedIds.add(partitionId);
    noteRepair(api, continuous, partitionId);
  }
}

/**
 * The part of a base's name that tells the replica from which it is copied, and the last repair
 * before. It must be made before the copy is taken.
 */
export function sourceTag(
  api: Api,
  continuous: Continuous,
  { partitionId, nodeId }: { readonly partitionId: PartitionId; readonly nodeId: NodeId },
): string {
  const timestamp = repairTimestamp(toldSurvey(api, continuous), partitionId);
  return `from-${api.peers.replicaIds.get(nodeId) ?? 0}-r${timestamp.toString(36)}-`;
}

/**
 * Whether the partition was repaired since the base was copied, or the base's source was readmitted
 * or removed, which discards its state too. The first format of a base's name has no source.
 */
export function isOutdated(api: Api, continuous: Continuous, { name, partitionId }: Base): boolean {
  const [, replicaId, repair = '0'] = /-from-(\d+)-r([\da-z]+)-/.exec(name) ?? [];
  if (replicaId !== undefined && !api.peers.nodeIds.has(Number(replicaId))) return true;
  if (api.rebuildingIds.has(partitionId)) return false;
  return Number.parseInt(repair, 36) < repairTimestamp(continuous.survey, partitionId);
}

export function repairTimestamp({ repairs }: Survey, partitionId: PartitionId): Timestamp {
  return repairs.find((repair) => repair.partitionId === partitionId)?.timestamp ?? 0;
}

/** Leaves out the repairs that are still under way here: a copy could have the former state. */
function toldSurvey({ rebuildingIds }: Api, { survey }: Continuous): Survey {
  const repairs = survey.repairs.filter(({ partitionId }) => !rebuildingIds.has(partitionId));
  return { keeps: survey.keeps, repairs };
}

function learn(api: Api, continuous: Continuous, told: Survey): void {
  const { survey } = continuous;
  const keeps = latestOf([...survey.keeps, ...told.keeps], ({ nodeId }) => nodeId);
  const repairs = latestOf([...survey.repairs, ...told.repairs], ({ partitionId }) => partitionId);
  const merged = {
    keeps: keeps.filter(({ nodeId }) => api.peers.replicaIds.has(nodeId)),
    repairs: repairs.filter(({ partitionId }) => !isRetired(api.cluster.map, partitionId)),
  };
  continuous.survey = withOwnKeep(api, merged, ownKeepMs(continuous));
  if (isDeepStrictEqual(continuous.survey, survey)) return;
  storeMeta(api.replicas, metaKeys.backupSurvey, encode(storedCodec, continuous.survey));
  scheduleTurn(api.replicas);
}

function latestOf<Fact extends { readonly timestamp: Timestamp }>(
  facts: readonly Fact[],
  subjectOf: (fact: Fact) => unknown,
): Fact[] {
  return [...Map.groupBy(facts, subjectOf).values()].map((each) =>
    each.reduce((latest, fact) => (fact.timestamp > latest.timestamp ? fact : latest)),
  );
}

/** Corrects what the survey says of this node, with a timestamp that replaces the old fact. */
function withOwnKeep(api: Api, survey: Survey, keepMs: number | undefined): Survey {
  const { nodeId } = api.settings;
  const former = survey.keeps.find((each) => each.nodeId === nodeId);
  if (former !== undefined && former.keepMs === keepMs) return survey;
  const own = { nodeId, keepMs, timestamp: timestampAfter(api, former?.timestamp ?? 0) };
  return { ...survey, keeps: [...survey.keeps.filter((each) => each !== former), own] };
}

function ownKeepMs({ settings }: Continuous): number | undefined {
  return settings.keepAmbiguity === undefined ? Math.ceil(settings.keepMs) : undefined;
}

function timestampAfter({ time }: Api, former: Timestamp): Timestamp {
  return Math.max(time.hybridClock.now(), former + 1);
}

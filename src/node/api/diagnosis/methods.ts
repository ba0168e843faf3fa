// The methods by which a node says what is wrong. Each collects reports (the `Facts`), and runs the
// rules of `rules.ts` on them, which give findings: problems, each with its evidence and the next
// step. `explain` asks all members, about the cluster or one partition. `overview` adds a row for
// each node, partition and service. `report` uses only what this node knows.

import { invalidArgument } from '../../../base/errors.ts';
import { hashEnd, hashOfKey, partitionOfHash } from '../../../cluster/hash-ranges.ts';
import { logFields, machineField, partitionsOfSpace } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { shownMember } from '../../control/index.ts';
import { readPeerClocks } from '../../peers/index.ts';
import { checkedKey, type LogExtent, partitionOf } from '../../replica/index.ts';
import type {
  DiagnosisMethods,
  ExplainOptions,
  Explanation,
  Finding,
  NodeOverview,
  PartitionOverview,
  ReplicaReport,
} from '../../shared/index.ts';
import { badArgument, checkOpen, clusterIdOf, spaceOfName } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { explainPartition } from './answers.ts';
import { bestReplica, type Facts, lagOf, leaderAmong } from './facts.ts';
import { collectFacts, ownFacts } from './member-facts.ts';
import { findingsAbout, findingsOf, uncappedFindingsOf, withPartitionIdsCapped } from './rules.ts';
import { serviceRows } from './service-rows.ts';
import { versionsById } from './version-rules.ts';

export function diagnosisMethods(api: Api): DiagnosisMethods {
  const { nodeId } = api.settings;
  let collecting: Promise<Facts> | undefined;
  /** Callers that ask about the whole cluster at the same time share the work. */
  const collect = (partitionId?: PartitionId): Promise<Facts> => {
    if (api.node.failure === undefined) checkOpen(api);
    if (partitionId !== undefined) return collectFacts(api, partitionId);
    collecting ??= collectFacts(api).finally(() => {
      collecting = undefined;
    });
    return collecting;
  };
  return {
    async explain(options = {}) {
      const partitionId = requestedPartitionId(api, options);
      const facts = await collect(partitionId);
      const reportedBy = facts.reports.map((report) => report.nodeId).sort();
      if (partitionId === undefined)
        return { nodeId, reportedBy, findings: findingsOf(facts), ...leadersOf(facts) };
      const findings = findingsAbout(facts, partitionId);
      return {
        nodeId,
        reportedBy,
        findings,
        partition: {
          ...explainPartition(facts, partitionId),
          ...machineField(api.cluster.map, partitionId),
        },
      };
    },
    async overview() {
      const facts = await collect();
      const extents = largestExtents(facts);
      const versions = versionsById(facts);
      // A node that its peers refuse has only the partition map with which the cluster was formed.
      const partitions = facts.ownReport.state === 'refused' ? [] : [...facts.partitions];
      // A finding shows a limited number of partition ids, but every row must point to its
      // findings. So the rows are made from the full lists.
      const findings = uncappedFindingsOf(facts);
      const findingIndexesOf = findingIndexesById(findings);
      const rows = serviceRows(facts);
      return {
        nodeId,
        clusterId: clusterIdOf(api.cluster.genesis),
        findings: findings.map(withPartitionIdsCapped),
        nodes: nodeRows(api, facts),
        partitions: partitions.map(([id, replicas]) => ({
          ...partitionRow(id, replicas),
          ...machineField(api.cluster.map, id),
          ...logFields(api.cluster.map, id),
          ...extentFields(extents.get(id)),
          ...(versions.has(id) && { machineVersion: versions.get(id) }),
          ...(findingIndexesOf.has(id) && { findingIndexes: findingIndexesOf.get(id) }),
          stateBytes: facts.stateSizes?.get(id),
        })),
        ...(rows.length > 0 && { services: rows }),
        ...(facts.backup && { backup: facts.backup }),
      };
    },
    report: () => ownReport(api),
  };
}

export function ownReport(api: Api): ReturnType<DiagnosisMethods['report']> {
  void readPeerClocks(api.peers);
  const facts = ownFacts(api);
  return { ...facts.ownReport, findings: findingsOf(facts) };
}

function requestedPartitionId(api: Api, options: ExplainOptions): PartitionId | undefined {
  if (typeof options !== 'object' || options === null) throw badArgument('options', options);
  const { partitionId, key, machine } = options;
  if (key === undefined && machine === undefined)
    return partitionId === undefined ? undefined : partitionOf(api.replicas, partitionId).id;
  if (partitionId !== undefined)
    throw invalidArgument('key', 'name a partition or a key, not both');
  const { map } = api.cluster;
  // Each machine has a hash space: its own block of `hashEnd` key hashes in the partition map.
  const space = machine === undefined ? 0 : spaceOfName(api.settings, map, machine);
  if (space === undefined) throw badArgument('machine', `"${machine}" has no partitions`);
  if (key === undefined && partitionsOfSpace(map, space).length > 1)
    throw badArgument('key', `"${machine}" has several partitions; give one of its keys too`);
  const hash = key === undefined ? 0 : hashOfKey(checkedKey(key), map.keyRouting);
  return partitionOfHash(map.ranges, space * hashEnd + hash);
}

function leadersOf({ ownReport, partitions }: Facts): Pick<Explanation, 'leaders'> {
  if (ownReport.state !== 'running') return {};
  const knownCount = [...partitions.values()].filter(leaderAmong).length;
  return { leaders: { knownCount, partitionCount: partitions.size } };
}

function findingIndexesById(findings: readonly Finding[]): Map<PartitionId, number[]> {
  const indexes = new Map<PartitionId, number[]>();
  for (const [at, { partitionIds = [] }] of findings.entries())
    for (const id of partitionIds) indexes.set(id, [...(indexes.get(id) ?? []), at]);
  return indexes;
}

function nodeRows(api: Api, { ownReport, reports, missingReports }: Facts): NodeOverview[] {
  return api.cluster.roster.members.map(shownMember).map(({ nodeId, endpoint, phase }) => {
    const connection = ownReport.connections.find(({ peer }) => peer === nodeId);
    const report = reports.find((each) => each.nodeId === nodeId);
    return {
      nodeId,
      endpoint:
        nodeId === ownReport.nodeId
          ? api.control.gossip.endpoint
          : (connection?.endpoint ?? endpoint),
      // The map has the zones only where the balancer runs.
      zone: report?.zone ?? api.cluster.map.sites.find((site) => site.nodeId === nodeId)?.zone,
      phase,
      report,
      absence: report === undefined ? (missingReports.get(nodeId) ?? 'not-connected') : undefined,
      silentMs: connection?.silentMs ?? 0,
    };
  });
}

/** For each named log, the largest of its replicas. */
function largestExtents({ logExtents = [] }: Facts): Map<PartitionId, LogExtent> {
  const largest = new Map<PartitionId, LogExtent>();
  for (const extent of logExtents)
    if (extent.bytes > (largest.get(extent.partitionId)?.bytes ?? -1))
      largest.set(extent.partitionId, extent);
  return largest;
}

function extentFields(extent: LogExtent | undefined): Partial<PartitionOverview> {
  return extent === undefined ? {} : { firstIndex: extent.firstIndex, logBytes: extent.bytes };
}

function partitionRow(
  partitionId: PartitionId,
  replicas: readonly ReplicaReport[],
): PartitionOverview {
  const best: Partial<ReplicaReport> = bestReplica(replicas) ?? {};
  const { term = 0, voters = [], learners = [], commitIndex = 0, behind = [], log } = best;
  const isLeader = best.nodeId !== undefined && best.leader === best.nodeId;
  const [slowest] = behind
    .filter(({ matchIndex }) => matchIndex < commitIndex)
    .sort((a, b) => a.matchIndex - b.matchIndex);
  // Without a leader, each replica tells its own position. A silent one may lack all entries.
  const positionOf = (nodeId: NodeId): number =>
    replicas.find((each) => each.nodeId === nodeId)?.commitIndex ?? 0;
  const lowestIndex = isLeader
    ? (slowest?.matchIndex ?? commitIndex)
    : Math.min(commitIndex, ...[...voters, ...learners].map(positionOf));
  const isLagUnknown = !isLeader || lagOf(commitIndex, lowestIndex) === undefined;
  return {
    partitionId,
    leader: leaderAmong(replicas),
    term,
    voters,
    ...(best.votersOutgoing?.length ? { votersOutgoing: best.votersOutgoing } : {}),
    learners,
    commitIndex,
    isAsleep: best.isAsleep ?? false,
    lagEntries: commitIndex - lowestIndex,
    ...(isLagUnknown && { isLagUnknown }),
    laggingNode: slowest?.nodeId,
    logEntries: log?.entries ?? 0,
    bytesSinceCheckpoint: log?.bytesSinceCheckpoint ?? 0,
    keptBy: log?.keptBy,
  };
}

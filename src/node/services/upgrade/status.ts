// Collects the status of an upgrade from all members. Those of earlier releases give no reports: they are judged by their
// connections, and by what leaders say about them.

import { isKommanderError } from '../../../base/errors.ts';
import { partitionIdsOf } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { findMembers } from '../../control/members/leader-calls.ts';
import { type Host, nowMs, partitionOf } from '../../host.ts';
import { callPeer } from '../../peers/calls.ts';
import {
  featureNames,
  features,
  isAvailable,
  neededGeneration,
  obstaclesOf,
  peerLacks,
  usedFeatures,
} from '../../peers/features.ts';
import { checkedOptions, checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import type { WaitOptions } from '../../shared/api/calls.ts';
import type {
  FeatureName,
  FeatureStatus,
  NodeRelease,
  UpgradeStatus,
  WayBack,
} from '../../shared/api/upgrade.ts';
import type { WaitLimits } from '../../shared/wait.ts';
import { hasContact } from '../diagnosis/history.ts';
import { type UpgradeReport, upgradeTopic } from './report.ts';
import { type Group, judgeRestart, type Member } from './restart.ts';

type Asked = Member & { readonly report: UpgradeReport | undefined };

/** Leaders that are asked for their voters at a time. */
const questionsMax = 64;

/** See `UpgradeMethods`. */
export async function upgradeStatus(host: Host, options?: WaitOptions): Promise<UpgradeStatus> {
  checkOpen(host);
  const limits = limitsOf(host, checkedOptions(options));
  const asked = await Promise.all(
    [...host.replicaIds].map(async ([nodeId, replicaId]): Promise<Asked> => {
      const report = await askReport(host, nodeId, limits);
      const contact = report ? 'reported' : contactOf(host, nodeId);
      return { nodeId, replicaId, report, contact, unreached: report?.unreached };
    }),
  );
  const groups = groupsOf(partitionIdsOf(host.map), asked);
  await askUnreported(host, groups, limits);
  checkOpen(host);
  host.releases.hasLedger ||= asked.some(({ report }) => report?.hasLedger);
  const members = new Map(asked.map((each) => [each.replicaId, each]));
  return {
    nodes: asked.map((each) => ({
      ...releaseOf(host, each),
      restart: judgeRestart(each, members, groups),
    })),
    features: featureNames.map((name) => featureStatus(host, name)),
    wayBack: wayBackOf(host, asked, groups),
  };
}

/** Takes half of the time, and gives half of that to the node's reads. */
async function askReport(
  host: Host,
  nodeId: NodeId,
  { deadlineMs, signal }: WaitLimits,
): Promise<UpgradeReport | undefined> {
  if (peerLacks(host, nodeId, 'reports')) return undefined;
  const halfMs = Math.max(1, (deadlineMs - nowMs(host)) / 2);
  const limits = { deadlineMs: nowMs(host) + halfMs, signal };
  const call = { topic: upgradeTopic, request: Math.ceil(halfMs / 2), limits };
  return callPeer(host, nodeId, call).catch(unanswered);
}

function unanswered(error: unknown): undefined {
  if (!isKommanderError(error) || error.code === 'ABORTED') throw error;
  return undefined;
}

function contactOf(host: Host, peer: NodeId): Member['contact'] {
  return hasContact(host, peer) && peerLacks(host, peer, 'reports') ? 'connected' : 'none';
}

function groupsOf(partitionIds: readonly PartitionId[], asked: readonly Asked[]): Group[] {
  const byPartition = new Map<PartitionId, Group['reports']>(
    partitionIds.map((id) => [id, new Map()]),
  );
  for (const { replicaId, report } of asked) {
    for (const each of report?.replicas ?? [])
      byPartition.get(each.partitionId)?.set(replicaId, each);
  }
  return [...byPartition].map(([partitionId, reports]) => {
    const [newest] = [...reports.values()].sort((one, other) => other.confIndex - one.confIndex);
    return { partitionId, members: newest, reports };
  });
}

/** Gets the voters of the partitions that only nodes of earlier releases have. */
async function askUnreported(host: Host, groups: Group[], limits: WaitLimits): Promise<void> {
  const unreported = groups.filter(({ members }) => members === undefined);
  const ask = async (group: Group): Promise<void> => {
    const partition = partitionOf(host, group.partitionId);
    const found = await findMembers({ host, limits, isChanging: false }, partition);
    // The answer names neither outgoing voters nor lost replicas.
    if (found.isJoint || found.readmitting.length > 0) return;
    const voters = found.voters.flatMap((nodeId) => host.replicaIds.get(nodeId) ?? []);
    group.members = { voters, votersOutgoing: [] };
  };
  while (unreported.length > 0 && nowMs(host) < limits.deadlineMs)
    await Promise.all(
      unreported.splice(0, questionsMax).map((each) => ask(each).catch(unanswered)),
    );
}

function releaseOf(host: Host, { nodeId, contact, report }: Asked): Omit<NodeRelease, 'restart'> {
  const { own, peers } = host.releases;
  const { generation, holdGeneration } =
    (nodeId === host.settings.nodeId ? own : peers.get(nodeId)) ?? {};
  return {
    nodeId,
    isUp: contact !== 'none',
    version: report?.version,
    generation,
    holdGeneration: holdGeneration === generation ? undefined : holdGeneration,
  };
}

function featureStatus(host: Host, name: FeatureName): FeatureStatus {
  const { title, generation, stored } = features[name];
  const isUsed = stored?.isUsed?.(host) === true;
  const heldBackBy = obstaclesOf(host, name).filter(
    ({ reason }) => !isUsed || reason !== 'unheard',
  );
  const unused = isAvailable(host, name) ? 'available' : 'heldBack';
  const state = isUsed ? 'inUse' : unused;
  const endsWayBack = stored?.isSetAtGenesis ? state === 'inUse' : stored?.isUsed !== undefined;
  return { name, title, generation, endsWayBack, state, heldBackBy };
}

function wayBackOf(host: Host, asked: readonly Asked[], groups: readonly Group[]): WayBack {
  const generation = neededGeneration(host);
  const isLast = Object.values(features).every(
    (each) => each.stored?.isSetAtGenesis || !each.stored?.isUsed || each.generation <= generation,
  );
  const isSeen = ({ reports }: Group): boolean =>
    [...reports.values()].some((each) => each.isCurrent);
  return {
    generation,
    endedBy: usedFeatures(host),
    isCertain: isLast || groups.every(isSeen),
    waitsFor: asked.flatMap(({ nodeId, report }) => (report?.isChanging ? nodeId : [])),
  };
}

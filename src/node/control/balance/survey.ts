// Builds the balancer's view of the cluster (a survey) from the nodes' reports, on the leader of
// partition 0. A `Watch` keeps what only shows over several reports: the load of partitions, and
// which nodes are slow or lost. A sample is the change of counters between two reports. A
// partition's `loadLevel` is roughly its load in multiples of the mean, and it `isFixed` while it
// cannot be moved.

import type { Layout, LedPartition } from '../../../cluster/balance-layout.ts';
import { surplusVoter } from '../../../cluster/host-roles.ts';
import {
  averaged,
  type Delays,
  goodHealth,
  isDiskLagging,
  lagOf,
  nextHealth,
  nextHeats,
} from '../../../cluster/load.ts';
import { lastingMembers } from '../../../cluster/member-plan.ts';
import { changeOf, machineField } from '../../../cluster/partition-map.ts';
import { demandOf, lostAfterTimeouts, type PlacedNode } from '../../../cluster/placement.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { ledPartition, membersOf, returningNodes } from '../../replica/index.ts';
import type { BalanceStep } from '../../shared/index.ts';
import { backgroundOperation } from '../operation.ts';
import type {
  LeaderReport,
  Meters,
  QueuedMove,
  Watch,
  WatchedPartition,
} from '../state/balance.ts';
import type { Control } from '../state/context.ts';
import { partitionsKept } from './leader-tasks.ts';
import { policyOf } from './policy.ts';
import { collectReports, nowElections, placedNodes, type Reports } from './reports.ts';

/** The shortest samples, in election timeouts. */
export const sampleElectionsMin = { partition: 0.5, node: 2 } as const;

export interface Survey extends Layout {
  readonly watch: Watch;
  /** The queue of moves when the nodes were asked. */
  readonly queued: readonly QueuedMove[];
  /** The partitions for which a leader has answered. */
  readonly ledIds: ReadonlySet<PartitionId>;
  /** The voters of partition 0. */
  readonly systemVoters: readonly PlacedNode[];
  /** Takes the vote in partition 0 from a node whose host has another one. */
  readonly demotion: (BalanceStep & { readonly from: NodeId }) | undefined;
}

/** @throws NOT_LEADER */
export function watchOf(control: Control): Watch {
  const term = ledPartition(control.replicas, 0).raft.currentTerm;
  if (control.balance.watch?.term !== term)
    control.balance.watch = {
      term,
      nodes: new Map(),
      partitions: new Map(),
      sampledAt: -Infinity,
      recentSteps: [],
      queue: new Set(),
      basis: undefined,
    };
  return control.balance.watch;
}

/** @throws NOT_LEADER */
export async function survey(control: Control): Promise<Survey> {
  const askedAt = nowElections(control);
  const queued = [...watchOf(control).queue];
  const reports = await collectReports(control, backgroundOperation(control).limits, true);
  watchNodes(control, watchOf(control), reports);
  const keptIds = await partitionsKept(control, watchOf(control), reports);
  const watch = watchOf(control);
  for (const id of watch.partitions.keys())
    if (!control.cluster.map.entries.has(id)) watch.partitions.delete(id);
  const ledIds = watchPartitions(watch, reports, askedAt);
  const system = membersOf(control.replicas, ledPartition(control.replicas, 0));
  const nodes = placedNodes(control, reports, system).map((node) =>
    withHealth(watch, node, askedAt),
  );
  const partitions = ledPartitions(control, { watch, ledIds, nodes }, keptIds);
  const systemVoters = nodes.filter(({ nodeId }) => system.voters.includes(nodeId));
  const isSteady = system.readmitting.length === 0 && !system.isJoint;
  const demotion = isSteady ? demotionOf(control, systemVoters) : undefined;
  return { watch, queued, ledIds, nodes, partitions, systemVoters, demotion };
}

function demotionOf(control: Control, voters: readonly PlacedNode[]): Survey['demotion'] {
  const from = surplusVoter(voters, control.settings.nodeId);
  if (from === undefined) return undefined;
  const reason = `the host of ${from} has another voter`;
  return { kind: 'replica', partitionId: 0, from, to: undefined, reason };
}

function watchNodes(control: Control, watch: Watch, reports: Reports): void {
  const now = nowElections(control);
  for (const nodeId of watch.nodes.keys())
    if (!control.peers.replicaIds.has(nodeId)) watch.nodes.delete(nodeId);
  for (const nodeId of control.peers.replicaIds.keys()) {
    const node = watch.nodes.get(nodeId) ?? {
      lastSeenAt: now,
      meters: undefined,
      health: goodHealth,
      diskHealth: goodHealth,
    };
    if (reports.has(nodeId)) node.lastSeenAt = now;
    watch.nodes.set(nodeId, node);
  }
  if (now - watch.sampledAt < sampleElectionsMin.node) return;
  watch.sampledAt = now;
  const samples = new Map<NodeId, Delays>();
  for (const [nodeId, node] of watch.nodes) {
    const meters = reports.get(nodeId)?.meters;
    if (meters === undefined) continue;
    if (node.meters?.startId === meters.startId)
      samples.set(nodeId, delaysOf(control, node.meters, meters));
    node.meters = meters;
  }
  for (const [nodeId, node] of watch.nodes) {
    if (!samples.has(nodeId)) continue;
    const slowComponent = lagOf(samples, nodeId);
    const wasSlow = now < node.health.slowUntil;
    node.health = nextHealth(node.health, slowComponent !== undefined, now);
    node.diskHealth = nextHealth(node.diskHealth, isDiskLagging(samples, nodeId), now);
    if (!wasSlow && now < node.health.slowUntil)
      control.observe({
        level: 'warn',
        name: 'node-slow',
        fields: { peer: nodeId, part: slowComponent },
      });
  }
}

function delaysOf(control: Control, before: Meters, after: Meters): Delays {
  const mean = (ms: number, count: number): number | undefined =>
    count > 0 ? ms / count / control.settings.electionMs : undefined;
  return {
    disk: mean(after.syncMs - before.syncMs, after.syncCount - before.syncCount),
    eventLoop: mean(after.latenessMs - before.latenessMs, after.tickCount - before.tickCount),
  };
}

function withHealth(watch: Watch, node: PlacedNode, now: number): PlacedNode {
  const {
    lastSeenAt = now,
    health = goodHealth,
    passedOverUntil = now,
  } = watch.nodes.get(node.nodeId) ?? {};
  const isSlow = node.state === 'healthy' && now < health.slowUntil;
  return {
    ...node,
    state: isSlow ? 'slow' : node.state,
    isLost: now - lastSeenAt >= lostAfterTimeouts,
    isPassedOver: now < passedOverUntil,
  };
}

/** @returns the partitions that were reported */
function watchPartitions({ partitions }: Watch, reports: Reports, now: number): Set<PartitionId> {
  const ledIds = new Set<PartitionId>();
  for (const [leader, { led }] of reports) {
    for (const report of led) {
      const watched = partitions.get(report.partitionId) ?? firstSeen(leader, report, now);
      if (report.term < watched.report.term) continue;
      watched.leader = leader;
      watched.report = report;
      if (watched.recentlyLeft.length > 0)
        watched.recentlyLeft = watched.recentlyLeft.filter(({ until }) => now < until);
      sample(watched, now);
      partitions.set(report.partitionId, watched);
      ledIds.add(report.partitionId);
    }
  }
  const all = [...partitions.values()];
  const heats = nextHeats(all);
  for (const [at, watched] of all.entries()) watched.loadLevel = heats[at] ?? 0;
  return ledIds;
}

function firstSeen(leader: NodeId, report: LeaderReport, sampledAt: number): WatchedPartition {
  return {
    leader,
    report,
    sampleStart: report,
    sampledAt,
    rates: undefined,
    loadLevel: 0,
    recentlyLeft: [],
    failure: undefined,
  };
}

function sample(watched: WatchedPartition, now: number): void {
  const { report, sampleStart } = watched;
  const elections = now - watched.sampledAt;
  if (report.term === sampleStart.term) {
    if (elections < sampleElectionsMin.partition) return;
    const rate = (sum: 'writes' | 'bytes'): number =>
      Math.max(0, report[sum] - sampleStart[sum]) / elections;
    const rates = { writes: rate('writes'), bytes: rate('bytes') };
    watched.rates = averaged(watched.rates, rates, elections);
  }
  watched.sampleStart = report;
  watched.sampledAt = now;
}

/**
 * The partitions as the planner needs them. One without a leader counts towards the nodes of its
 * last report.
 */
function ledPartitions(
  control: Control,
  { watch, ledIds, nodes }: Pick<Survey, 'watch' | 'ledIds' | 'nodes'>,
  keptIds: ReadonlySet<PartitionId>,
): LedPartition[] {
  const isLost = (nodeId: NodeId): boolean =>
    nodes.some((node) => node.nodeId === nodeId && node.isLost);
  const policy = policyOf(control);
  const namesOf = (replicas: readonly ReplicaId[]): NodeId[] =>
    replicas.map((id) => control.peers.nodeIds.get(id)).filter((nodeId) => nodeId !== undefined);
  const partitions: LedPartition[] = [];
  for (const { partitionId, placement } of control.cluster.map.entries.values()) {
    const watched = watch.partitions.get(partitionId);
    if (watched === undefined) continue;
    const { report, leader, loadLevel, recentlyLeft } = watched;
    const named = { voters: namesOf(report.voters), learners: namesOf(report.learners) };
    // A node that returns with an empty disk is readmitted under a new replica id. Its old id,
    // which maps to no node, stays in the partition until the new replica has caught up.
    const hasFormerReplica =
      named.voters.length < report.voters.length || named.learners.length < report.learners.length;
    const returning = hasFormerReplica ? returningNodes(control.replicas, report) : [];
    // A partition is not moved during a readmission. But the readmission of a node that is lost
    // (long unreachable) never ends, so that node is replaced like any lost voter.
    const isReadmitting = hasFormerReplica && !returning.some(isLost);
    const { voters, learners } = hasFormerReplica ? lastingMembers({ ...named, returning }) : named;
    const isChanging = report.isJoint || changeOf(control.cluster.map, partitionId) !== undefined;
    const isFixed = isReadmitting || isChanging || !ledIds.has(partitionId);
    const { replicationFactor, labels } = demandOf(policy, placement);
    partitions.push({
      partitionId,
      ...machineField(control.cluster.map, partitionId),
      replicationFactor,
      labels,
      voters,
      learners,
      leader,
      loadLevel,
      recentlyLeft,
      isFixed,
      keepsLeader: keptIds.has(partitionId),
    });
  }
  return partitions;
}

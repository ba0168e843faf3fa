// Checks progress without healing. At a random moment of a membership change, a split or a merge, a
// node dies and stays down. Every partition whose configurations can all spare that node must elect
// a leader, leave its joint configuration, and commit its whole log.

import type { Random } from '../../../base/random.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import { Lane } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isJoint } from '../../../raft/membership.ts';
import { startStream } from '../clients/streams.ts';
import { injectFault } from '../faults/faults.ts';
import { hasQuorumAmong } from '../faults/trials/health.ts';
import type { FaultKind } from '../plan/fault-kinds.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { endProcess } from '../processes/node-processes.ts';
import { ViolationError } from '../records/violation.ts';
import {
  type Host,
  hostOf,
  leaderOf,
  type MomentListener,
  openProcesses,
  partitionIds,
  raftOf,
  type World,
} from '../world.ts';
import { run } from './end-of-faults.ts';
import { becomesHealthy, beginQuietTrial, healthyProcesses } from './failover.ts';

const changeKinds: readonly FaultKind[] = [
  'membership',
  'replace',
  'setRole',
  'moveReplicas',
  'splitRange',
  'mergeRanges',
];
const lossesPerRun = 3;
/** Election timeouts: for a change to begin, and for a healthy majority to make progress. */
const beginElections = 3;
const progressElections = 30;
/** After so many timeouts, a partition that has no healthy majority is not waited for. */
const patienceElections = 6;

/** @throws ViolationError */
export async function expectProgressInChanges(world: World): Promise<void> {
  const { seed, profile, electionMs } = world.settings;
  const random = randomStreamOf(seed, 'losses');
  const kinds = changeKinds.filter((kind) => (profile.weights[kind] ?? 0) > 0);
  for (let number = 0; number < lossesPerRun && kinds.length > 0; number++) {
    const kind = oneOf(random, kinds);
    beginQuietTrial(world, [kind]);
    if (!(await becomesHealthy(world))) return;
    let victim: Host | undefined;
    const neededIds = new Set<PartitionId>();
    let skipCount = random.below(kind === 'splitRange' || kind === 'mergeRanges' ? 8 : 2);
    const listener: MomentListener = (_, partitionId, nodeId) => {
      startStream(world, random, partitionId);
      if (skipCount-- > 0) return;
      world.faultPointListeners.delete(listener);
      const leader = leaderOf(world, partitionId)?.host ?? hostOf(world, nodeId);
      victim = random.below(3) > 0 ? leader : oneOf(random, openProcesses(world)).host;
      killSoon(world, random, victim, neededIds);
    };
    world.faultPointListeners.add(listener);
    injectFault(world, { number, atMs: world.time.monotonicMs(), kind, random });
    for (let count = 0; count < beginElections && victim === undefined; count++)
      await run(world, electionMs);
    world.faultPointListeners.delete(listener);
    if (victim === undefined) continue;
    await run(world, electionMs);
    await expectProgressWithout(world, victim, neededIds);
  }
}

/**
 * Each peer loses the victim's entries, and then its heartbeats, at a moment of its own.
 * @param neededIds gets the partitions that cannot spare the victim, which may be the only node
 * that knows their newest configuration
 */
function killSoon(world: World, random: Random, victim: Host, neededIds: Set<PartitionId>): void {
  const { time, network, settings } = world;
  const lifeMs = random.unit() * oneOf(random, [0.01, 0.1, 0.5]) * settings.electionMs;
  for (const peer of world.hosts.keys()) {
    const entriesMs = random.unit() * lifeMs * oneOf(random, [0.1, 1]);
    time.setTimer(entriesMs, () =>
      network.setLaneFault(victim.nodeId, peer, { kind: 'lost', lane: Lane.bulk }),
    );
    if (random.below(3) === 0)
      time.setTimer(entriesMs, () => network.setLink(victim.nodeId, peer, 'silent'));
  }
  time.setTimer(lifeMs, () => {
    const others = openProcesses(world).filter(({ host }) => host !== victim);
    for (const id of [0, ...partitionIds(world)])
      if (raftOf(victim.nodeProcess, id) !== undefined && !hasQuorumAmong(world, others, id))
        neededIds.add(id);
    keepDown(world, victim);
  });
}

/** An earlier fault may have planned a restart. */
function keepDown(world: World, { nodeProcess }: Host): void {
  if (nodeProcess !== undefined) endProcess(world, nodeProcess, 'kill');
}

async function expectProgressWithout(
  world: World,
  victim: Host,
  neededIds: ReadonlySet<PartitionId>,
): Promise<void> {
  world.log.record('lost-in-change', { nodeId: victim.nodeId });
  world.coverage.lostInChange += 1;
  const doneIds = new Set(neededIds);
  const goals = new Map<PartitionId, number>();
  const waitedCounts = new Map<PartitionId, number>();
  for (let count = 0; count < patienceElections || waitedCounts.size > 0; count++) {
    keepDown(world, victim);
    const healthy = healthyProcesses(world, undefined);
    const waitingIds = [0, ...partitionIds(world)].filter((id) => !doneIds.has(id));
    if (waitingIds.length === 0) return;
    const before = new Map(waitedCounts);
    waitedCounts.clear();
    for (const id of waitingIds) {
      const leader = raftOf(leaderOf(world, id), id);
      if (leader !== undefined)
        goals.set(id, Math.min(goals.get(id) ?? Infinity, leader.log.lastIndex));
      const hasCommitted = leader !== undefined && leader.log.commitIndex >= (goals.get(id) ?? 0);
      if (hasCommitted && !isJoint(leader.confState)) doneIds.add(id);
      else if (neededIds.has(0) && awaitsEndOfSplit(world, id)) doneIds.add(id);
      else if (hasQuorumAmong(world, healthy, id)) waitedCounts.set(id, (before.get(id) ?? 0) + 1);
      if ((waitedCounts.get(id) ?? 0) <= progressElections) continue;
      throw new ViolationError(
        'Liveness: a partition goes on without a node that every configuration can spare',
        `${victim.nodeId} is down, and for ${progressElections} election timeouts ${leader === undefined ? 'there was no leader' : 'the leader has not committed its log'}`,
        id,
      );
    }
    await run(world, world.settings.electionMs);
  }
}

/**
 * Whether a replica needs a snapshot of a split's source. It takes none before partition 0 has
 * ended the split (`isTooEarly`), so the source then depends on that partition's quorum.
 */
function awaitsEndOfSplit(world: World, id: PartitionId): boolean {
  const leader = leaderOf(world, id);
  const change = leader?.layers && changeOf(leader.layers.replicas.cluster.map, id);
  if (change?.kind !== 'split' || change.sourceId !== id) return false;
  const peers = raftOf(leader, id)?.progress.values() ?? [];
  return [...peers].some(({ state }) => state === 'snapshot');
}

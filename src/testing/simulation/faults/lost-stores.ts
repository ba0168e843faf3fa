// A node restarts with its log, but without the stores of its state machines. It loses only those
// that the cluster can give back.

import type { Random } from '../../../base/random.ts';
import { hasSoundState, type Partition } from '../../../node/replica/state/partition.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { decodeConfChange } from '../../../raft/conf-change.ts';
import { changedConfState } from '../../../raft/membership.ts';
import { EntryKind, payloadOf, type ReplicaId } from '../../../raft/types.ts';
import { oneOf } from '../plan/options.ts';
import { restartProcess } from '../processes/node-processes.ts';
import { leaderOf, type NodeProcess, openProcesses, type World } from '../world.ts';

export function loseStores(world: World, random: Random): void {
  const running = openProcesses(world);
  if (running.length === 0) return;
  const victim = oneOf(random, running);
  const { machineStores, nodeId } = victim.host;
  const others = running.filter((each) => each !== victim);
  const lostIds = [...machineStores.keys()].filter((id) => isExpendable(world, id, others));
  if (lostIds.length === 0) return;
  restartProcess(world, victim, 'kill', random.below(world.settings.electionMs));
  for (const id of lostIds) machineStores.delete(id);
  world.log.record('stores-lost', { nodeId }, { partitionIds: lostIds.join() });
  world.coverage.storeLost += 1;
}

/**
 * Whether another voter has the state. While the members are changing, two must have it, because
 * the leader may have counted on the victim already.
 */
function isExpendable(
  world: World,
  partitionId: PartitionId,
  others: readonly NodeProcess[],
): boolean {
  const replicaOn = (each: NodeProcess | undefined): Partition | undefined =>
    each?.layers?.replicas.partitions.get(partitionId);
  const leader = replicaOn(leaderOf(world, partitionId));
  if (leader === undefined) return false;
  const voters = lastingVoters(leader);
  const holders = others.filter((each) => {
    const replica = replicaOn(each);
    if (replica === undefined || !hasSoundState(replica)) return false;
    const isCurrent = replica.applyState.lastApplied >= leader.raft.log.compactedIndex;
    return isCurrent && voters.includes(replica.raft.id);
  });
  const isChanging = leader.raft.pendingConfChangeIndex > leader.applyState.lastApplied;
  return holders.length >= (isChanging ? 2 : 1);
}

/** The voters that stay once the leader has applied its log. */
function lastingVoters({ raft: { confState, confIndex, log } }: Partition): readonly ReplicaId[] {
  const change = log.tail.find(
    ({ kind, index }) => kind === EntryKind.confChange && index > confIndex,
  );
  if (change === undefined) return confState.voters;
  const { voters } = changedConfState(confState, decodeConfChange(payloadOf(change)));
  return confState.voters.filter((id) => voters.includes(id));
}

// Sums and maxima over the replicas of a node, in one pass. The totals stand in for series per
// partition, of which there would be too many.

import type { NodeId } from '../../../ports/transport.ts';
import type { Partition } from '../../replica/index.ts';
import { hasReplica, isLeading, leaderNode, logKeeper } from '../../replica/index.ts';
import { confirmedIndex } from '../diagnosis/replica-report.ts';
import type { Api } from '../state/context.ts';

type ReplicaState = 'leader' | 'follower' | 'leaderless' | 'stopped';

export interface ReplicaTotals {
  readonly byState: Record<ReplicaState, number>;
  /** The stored entries, by the reason for which they are kept. */
  readonly logEntries: Map<string, number>;
  /** The most committed entries that a peer lacks in one partition that this node leads. */
  readonly lagEntries: Map<NodeId, number>;
  sleepingCount: number;
  pendingEntries: number;
  unappliedEntries: number;
}

export function replicaTotals(api: Api): ReplicaTotals {
  const totals: ReplicaTotals = {
    byState: { leader: 0, follower: 0, leaderless: 0, stopped: 0 },
    logEntries: new Map(),
    lagEntries: new Map(),
    sleepingCount: 0,
    pendingEntries: 0,
    unappliedEntries: 0,
  };
  // A refused node has no replicas yet, only the list of first members.
  if (api.node.state === 'refused') return totals;
  for (const partition of api.replicas.partitions.values())
    if (hasReplica(partition)) addReplica(api, partition, totals);
  return totals;
}

function addReplica(api: Api, partition: Partition, totals: ReplicaTotals): void {
  const { log, progress } = partition.raft;
  const { logEntries, lagEntries } = totals;
  const state = stateOf(api, partition);
  const { reason } = logKeeper(api.replicas, partition);
  totals.byState[state] += 1;
  if (partition.quiescence.sleep !== undefined) totals.sleepingCount += 1;
  totals.pendingEntries += partition.proposals.entries;
  totals.unappliedEntries += Math.max(0, log.commitIndex - partition.applyState.lastApplied);
  logEntries.set(reason, (logEntries.get(reason) ?? 0) + log.lastIndex - log.compactedIndex);
  if (state !== 'leader') return;
  for (const replicaId of progress.keys()) {
    const peer = api.peers.nodeIds.get(replicaId);
    if (peer === undefined) continue;
    const lag = log.commitIndex - confirmedIndex(api, partition, { nodeId: peer, replicaId });
    lagEntries.set(peer, Math.max(lagEntries.get(peer) ?? 0, lag));
  }
}

function stateOf(api: Api, partition: Partition): ReplicaState {
  if (partition.stopError !== undefined) return 'stopped';
  if (isLeading(api.replicas, partition)) return 'leader';
  return leaderNode(api.replicas, partition) === undefined ? 'leaderless' : 'follower';
}

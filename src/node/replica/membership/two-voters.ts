// Warns of partitions with two voters. Their quorum is both of them, so they survive no failure,
// although they look redundant.

import { twoVotersAdvice, twoVotersIn } from '../../../base/wording.ts';
import { isJoint } from '../../../raft/membership.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica } from '../state/partition.ts';

/** Partitions that the event names. */
const namedMax = 16;

/**
 * The check waits for an election timeout without changes: the way from one voter to three, and a
 * replayed log, pass through two.
 */
export function noteVotersChanged(replicas: Replicas): void {
  replicas.voterCheck.dueTick = replicas.node.tickCount + replicas.settings.electionTicks;
}

/**
 * Called at every tick. The node warns once, and again only after a check has found no partition
 * with two voters.
 */
export function checkVoters(replicas: Replicas): void {
  const { voterCheck } = replicas;
  if (voterCheck.dueTick === undefined || replicas.node.tickCount < voterCheck.dueTick) return;
  voterCheck.dueTick = undefined;
  const partitionIds: number[] = [];
  for (const partition of replicas.partitions.values()) {
    const { confState } = partition.raft;
    if (hasReplica(partition) && confState.voters.length === 2 && !isJoint(confState))
      partitionIds.push(partition.id);
  }
  const text = twoVotersIn(partitionIds);
  if (text !== undefined && !voterCheck.hasWarned) {
    const advice = `${text}. ${twoVotersAdvice}`;
    const fields = { partitionIds: partitionIds.slice(0, namedMax), advice };
    replicas.observe({ level: 'warn', name: 'two-voters', fields });
  }
  voterCheck.hasWarned = text !== undefined;
}

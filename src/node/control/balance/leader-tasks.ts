// Finds the partitions that stay with a slow leader, because a leader task of the recipes runs on
// them. A move would abort the task, and if the task is what makes its node slow, the next leader
// would be slow in its turn. A slow disk is not the task's doing, so it is a reason to move.

import { list, nothing, whole } from '../../../base/codec.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Topic, tryCallPeer } from '../../peers/index.ts';
import { limitsIn } from '../../shared/index.ts';
import type { Watch } from '../state/balance.ts';
import type { Control } from '../state/context.ts';
import { nowElections, type Reports } from './reports.ts';

export const leaderTasksTopic: Topic<void, readonly PartitionId[], Control> = {
  name: 'leader-tasks',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: list(whole, partitionCountMax),
  answer: ({ replicas }) => [...replicas.lag.leaderTaskCounts.keys()],
};

/** Asks the slow nodes. One that does not answer keeps all its partitions in this round. */
export async function partitionsKept(
  control: Control,
  watch: Watch,
  reports: Reports,
): Promise<Set<PartitionId>> {
  const now = nowElections(control);
  const limits = limitsIn(control, control.settings.electionMs);
  const call = { topic: leaderTasksTopic, request: undefined, limits };
  const keptOn = async (nodeId: NodeId): Promise<readonly PartitionId[]> => {
    const { health, diskHealth } = watch.nodes.get(nodeId) ?? {};
    const { led = [], slowElections = 0, isDiskFull } = reports.get(nodeId) ?? {};
    const isSlow = slowElections > 0 || now < (health?.slowUntil ?? now);
    const isDiskBad = isDiskFull || now < (diskHealth?.slowUntil ?? now);
    if (!isSlow || isDiskBad || led.length === 0) return [];
    const withTasks = await tryCallPeer(control.peers, nodeId, call);
    return led
      .map(({ partitionId }) => partitionId)
      .filter((id) => withTasks?.includes(id) ?? true);
  };
  return new Set((await Promise.all([...reports.keys()].map(keptOn))).flat());
}

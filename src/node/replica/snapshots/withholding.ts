// A leader in doubt would replace a state that is only behind with one that is wrong. So it leaves
// the snapshot to its successor. If it finds none in time, it sends its own, because the partition
// may have no quorum without the receiver, and then no comparison could end the doubt.

import type { NodeId } from '../../../ports/transport.ts';
import type { Replicas } from '../state/context.ts';
import { isInDoubt, type Partition } from '../state/partition.ts';

/** Election timeouts for which a leader in doubt withholds its snapshot. */
export const doubtElections = 10;

/** Whether the transfer to the peer must wait, even if it has begun before the doubt. */
export function isWithheld({ settings }: Replicas, partition: Partition, peer: NodeId): boolean {
  const ticks = partition.outcomes?.suspectedDivergence?.withheldTicks.get(peer) ?? 0;
  return isInDoubt(partition) && ticks < doubtElections * settings.electionTicks;
}

/** Whether the transfer to the peer must wait in this tick, which is then counted. */
export function tryWithhold(replicas: Replicas, partition: Partition, peer: NodeId): boolean {
  if (!isWithheld(replicas, partition, peer)) return false;
  const ticks = partition.outcomes?.suspectedDivergence?.withheldTicks;
  ticks?.set(peer, (ticks.get(peer) ?? 0) + 1);
  return true;
}

/** Called when the peer has all of a snapshot. If it needs another one, the wait begins again. */
export function forgetWithheld({ outcomes }: Partition, peer: NodeId): void {
  outcomes?.suspectedDivergence?.withheldTicks.delete(peer);
}

/** Called while a trusted replica leads. If this one wins a later election, it waits again. */
export function noteSuccessor({ outcomes }: Partition): void {
  outcomes?.suspectedDivergence?.withheldTicks.clear();
}

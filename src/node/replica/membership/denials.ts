// Notices a replica that has lost part of its log: it rejects an append at an index that it has
// acknowledged to this leader (a denial). Its disk lost synced writes, or its directory was
// replaced by an image. It may have forgotten votes as well, so the directory is not used any more.

import type { NodeId } from '../../../ports/transport.ts';
import { type PeerMessage, Role } from '../../../raft/types.ts';
import type { Shared } from '../../shared/index.ts';
import type { Partition } from '../state/partition.ts';

/**
 * Ticks with a denial, and no acknowledgement between them, until the replica is treated as having
 * lost entries. Late answers from before the acknowledgement look like denials, and many of them
 * may come at once.
 */
const denialsMax = 8;

/**
 * Counts denials, and returns whether the peer has forgotten entries. Called for each message of a
 * peer before the core handles it.
 */
export function showsLostLog(
  shared: Shared,
  { raft, membership: { denials } }: Partition,
  from: NodeId,
  message: PeerMessage,
): boolean {
  if (message.type !== 'appendEntriesResponse') return false;
  if (!message.rejected) {
    if (denials.size > 0) denials.delete(from);
    return false;
  }
  const progress = raft.progress.get(message.from);
  if (raft.role !== Role.leader || message.term !== raft.currentTerm || progress === undefined)
    return false;
  const isDenial =
    progress.state === 'probe' &&
    progress.nextIndex === message.index + 1 &&
    progress.matchIndex === message.index;
  if (!isDenial) return false;
  const last = denials.get(from);
  if (last?.tick === shared.node.tickCount) return false;
  const count = (last?.count ?? 0) + 1;
  denials.set(from, { count, tick: shared.node.tickCount });
  if (count < denialsMax) return false;
  denials.delete(from);
  return true;
}

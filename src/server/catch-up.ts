// Whether the replicas of a server have caught up since its start. Knowing a leader is not enough for a rolling update: if the
// next node stops while this one lags, writes wait for it. One linearizable read per replica is the proof. Later lag does not
// count, or a load balancer would take the nodes of a busy cluster out of service.

import { isKommanderError } from '../base/errors.ts';
import type { KommanderNode } from '../index.ts';
import type { Clock } from '../ports/clock.ts';
import type { PartitionId } from '../ports/wal.ts';

/** Partitions that are looked at, and read, at a time. */
export const catchUpReadsMax = 256;
/** Milliseconds after each such page. */
const pauseMs = 50;

export interface CatchUp {
  /** The partitions that are not known to have caught up. It only shrinks. */
  readonly behind: ReadonlySet<PartitionId>;
  /** Resolves when none is left, or the node has stopped. Rejects only on a bug. */
  readonly ended: Promise<void>;
}

/** Follows the partitions that `node` has now. */
export function startCatchUp(node: KommanderNode, clock: Clock): CatchUp {
  const behind = new Set(node.partitionIds());
  async function follow(): Promise<void> {
    let fromPartition = 0;
    while (behind.size > 0) {
      const page = node.status({ fromPartition, limit: catchUpReadsMax });
      if (['closing', 'closed', 'failed', 'removed'].includes(page.state)) return;
      const awaited = page.state === 'running' ? page.partitions : [];
      await Promise.all(
        awaited.map(async ({ partitionId, hasReplica, leader }) => {
          // A read without a leader would take the place of a client's in the queue of elections.
          if (!behind.has(partitionId) || (hasReplica && leader === undefined)) return;
          if (!hasReplica || (await tryRead(node, partitionId))) behind.delete(partitionId);
        }),
      );
      fromPartition = page.nextPartition ?? 0;
      if (fromPartition === 0) forgetRemoved(node, behind);
      await new Promise<void>((resolve) => clock.setTimer(pauseMs, resolve));
    }
  }
  return { behind, ended: follow() };
}

function forgetRemoved(node: KommanderNode, behind: Set<PartitionId>): void {
  const present = new Set(node.partitionIds());
  for (const partitionId of behind) if (!present.has(partitionId)) behind.delete(partitionId);
}

async function tryRead(node: KommanderNode, partitionId: PartitionId): Promise<boolean> {
  try {
    await node.read(partitionId);
    return true;
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return false;
  }
}

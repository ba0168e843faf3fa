// Ends the work of the replicas when their node closes.

import { endSnapshotTransfers } from '../snapshots/pieces.ts';
import { endSnapshotReceives } from '../snapshots/receiving.ts';
import type { Replicas } from '../state/context.ts';

/**
 * Ends transfers, which resume after the next start, and abandons unfinished snapshots.
 */
export async function endSnapshots(replicas: Replicas): Promise<void> {
  endSnapshotTransfers(replicas);
  const receiving = [...replicas.snapshots.receives.values()].map(
    ({ snapshots }) => snapshots.receiving,
  );
  endSnapshotReceives(replicas);
  await Promise.allSettled([...replicas.snapshots.work, ...receiving]);
}

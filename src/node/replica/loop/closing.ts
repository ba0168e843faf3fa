// Ends the work of the replicas when their node closes.

import { endTransfers } from '../snapshots/receiving.ts';
import type { Replicas } from '../state/context.ts';

/** Ends transfers, which resume after the next start, and abandons unfinished snapshots. */
export async function endSnapshots(replicas: Replicas): Promise<void> {
  const receiving = [...replicas.snapshots.receives.values()].map(
    ({ snapshots }) => snapshots.pendingReceive,
  );
  endTransfers(replicas);
  await Promise.allSettled([...replicas.snapshots.pendingWork, ...receiving]);
}

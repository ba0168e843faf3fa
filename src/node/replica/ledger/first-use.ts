// Decides whether a partition may get its first entry of the ledger, at which earlier releases would stop.

import { KommanderError } from '../../../base/errors.ts';
import { holdRefusal, obstaclesOf } from '../../peers/features.ts';
import type { Replicas } from '../state/context.ts';
import { reviewLevel } from '../storage/cluster-level.ts';

/** @throws UPGRADE_NEEDED */
export function checkSessionsAvailable(replicas: Replicas): void {
  // The member that held it back may have been removed.
  if (replicas.peers.releases.clusterLevel === 0) reviewLevel(replicas, 0);
  const obstacles = obstaclesOf(replicas.peers, 'sessions');
  const obstacle = obstacles.find(({ reason }) => reason !== 'unheard') ?? obstacles[0];
  if (obstacle === undefined) return;
  const { nodeId: peer, reason } = obstacle;
  const reasons = {
    earlierRelease: `"${peer}" runs an earlier version: upgrade all nodes first`,
    unheard: `"${peer}" may run an earlier version: start that node once, or remove it`,
    hold: holdRefusal(replicas.peers, 'sessions'),
  };
  throw new KommanderError(
    `sessions and tickets are not available, and nothing was written; ${reasons[reason]}`,
    { code: 'UPGRADE_NEEDED', details: { peer } },
  );
}

/** Whether a refusal may end without an operator. */
export function maySessionsCome(replicas: Replicas): boolean {
  return obstaclesOf(replicas.peers, 'sessions').every(({ reason }) => reason === 'unheard');
}

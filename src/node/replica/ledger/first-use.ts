// Decides whether a partition may get its first entry of the ledger, at which earlier releases would stop.

import { KommanderError } from '../../../base/errors.ts';
import { reviewLevel } from '../../control/formation/releases.ts';
import type { Host } from '../../host.ts';
import { holdRefusal, obstaclesOf } from '../../peers/features.ts';

/** @throws UPGRADE_NEEDED */
export function checkSessionsAvailable(host: Host): void {
  // The member that held it back may have been removed.
  if (host.releases.clusterLevel === 0) reviewLevel(host, 0);
  const obstacles = obstaclesOf(host, 'sessions');
  const obstacle = obstacles.find(({ reason }) => reason !== 'unheard') ?? obstacles[0];
  if (obstacle === undefined) return;
  const { nodeId: peer, reason } = obstacle;
  const reasons = {
    earlierRelease: `"${peer}" runs an earlier version: upgrade all nodes first`,
    unheard: `"${peer}" may run an earlier version: start that node once, or remove it`,
    hold: holdRefusal(host, 'sessions'),
  };
  throw new KommanderError(
    `sessions and tickets are not available, and nothing was written; ${reasons[reason]}`,
    { code: 'UPGRADE_NEEDED', details: { peer } },
  );
}

/** Whether a refusal may end without an operator. */
export function maySessionsCome(host: Host): boolean {
  return obstaclesOf(host, 'sessions').every(({ reason }) => reason === 'unheard');
}

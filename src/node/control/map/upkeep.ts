// What the partition map needs as time passes: it spreads to all nodes, its changes are driven, and data that this node
// no longer needs goes.

import { type Host, partitionOf } from '../../host.ts';
import { isFollowing } from '../../replica/lag/lagging.ts';
import { repeatCampaigns } from '../../replica/ranges/first-leader.ts';
import { stopStrandedLenders } from '../../replica/ranges/loans.ts';
import { storeRanges } from '../../replica/ranges/storing.ts';
import { sendGenesis } from '../formation/genesis-message.ts';
import { fetchMap } from './committing.ts';
import { driveChanges } from './driving.ts';
import { dropRetired, releaseStrays } from './releasing.ts';

/** Called at every tick. */
export function tickMap(host: Host): void {
  if (host.state !== 'running') return;
  const isRound = host.tickCount % host.settings.electionTicks === 0;
  if (isRound) void fetchMap(host);
  else followMap(host);
  repeatCampaigns(host);
  driveChanges(host);
  dropRetired(host);
  storeRanges(host, isRound);
  if (!isRound) return;
  repeatVersion(host);
  stopStrandedLenders(host);
  releaseStrays(host);
}

/** Fetches a newer map. A replica of partition 0 that follows a leader gets the same from its log, in far fewer bytes. */
export function followMap(host: Host): void {
  if (host.state === 'running' && !isFollowing(host, partitionOf(host, 0))) void fetchMap(host);
}

function repeatVersion(host: Host): void {
  for (const peer of host.reachable) {
    const version = host.mapWork.peerVersions.get(peer) ?? 0;
    const isUnheard = !host.rosterWork.peerVersions.has(peer);
    if (isUnheard || version < host.map.version) sendGenesis(host, peer, { wantsAnswer: true });
  }
}

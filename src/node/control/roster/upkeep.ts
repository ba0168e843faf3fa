// What the roster needs as time passes: lost messages are repeated, connections follow the members, and a node that was
// removed stops.

import type { Host } from '../../host.ts';
import { isWriterBusy } from '../../replica/storage/queue.ts';
import { connectMissing } from '../formation/endpoints.ts';
import { sendGenesis } from '../formation/genesis-message.ts';
import { disconnectRemoved, nodeRemoved } from './adoption.ts';
import { lookAround } from './lookups.ts';
import { advanceOwnEntry, afterMove } from './own-entry.ts';

/** Called at every tick. */
export function tickRoster(host: Host): void {
  const { tickCount, settings } = host;
  endRemoved(host);
  if (host.state === 'closing' || host.state === 'failed') return;
  if (tickCount % Math.ceil(settings.electionTicks / 4) === 0 && host.state === 'running')
    advanceOwnEntry(host);
  if (tickCount % settings.electionTicks !== 0) return;
  connectMissing(host);
  repeatRoster(host);
  if (tickCount % (2 * settings.electionTicks) === 0) lookAround(host);
}

function endRemoved(host: Host): void {
  for (const [nodeId, tick] of host.rosterWork.removedAtTicks) {
    const isDue = host.tickCount - tick >= host.settings.electionTicks;
    if (nodeId !== host.settings.nodeId) {
      if (isDue) disconnectRemoved(host, nodeId);
      continue;
    }
    // With the roster on its disk, the next start ends at once.
    const isStored = host.writer.meta.size === 0 && !isWriterBusy(host);
    if ((isStored || isDue) && host.state !== 'closing') host.loop.failNode(nodeRemoved(nodeId));
  }
}

function repeatRoster(host: Host): void {
  // To commit a move, this node needs answers from peers, which must know of the move to send them.
  const hasMoved = afterMove(host, host.roster) !== undefined;
  for (const peer of host.reachable) {
    const version = host.rosterWork.peerVersions.get(peer) ?? 0;
    if (version !== 'earlierRelease' && (hasMoved || version < host.roster.version))
      sendGenesis(host, peer, { wantsAnswer: true });
  }
}

// What the roster needs as time passes: lost messages are repeated, connections follow the members, and a node that was
// removed stops.

import { peerLacks } from '../../peers/features.ts';
import { connectedPeers } from '../../peers/table.ts';
import { isMetaStored } from '../../replica/storage/queue.ts';
import { advanceOwnEntry, afterMove } from '../joining/own-entry.ts';
import type { Control } from '../state/context.ts';
import { connectMissing } from './endpoints.ts';
import { lookAround } from './lookups.ts';
import { disconnectRemoved, nodeRemoved } from './roster.ts';
import { sendGenesis } from './sending.ts';

/** Called at every tick. */
export function tickRoster(control: Control): void {
  const { tickCount } = control.node;
  const { settings } = control;
  endRemoved(control);
  if (control.node.state === 'closing' || control.node.state === 'failed') return;
  if (tickCount % Math.ceil(settings.electionTicks / 4) === 0 && control.node.state === 'running')
    advanceOwnEntry(control);
  if (tickCount % settings.electionTicks !== 0) return;
  connectMissing(control);
  repeatRoster(control);
  if (tickCount % (2 * settings.electionTicks) === 0) lookAround(control);
}

function endRemoved(control: Control): void {
  for (const [nodeId, tick] of control.rosterWork.removedAtTicks) {
    const isDue = control.node.tickCount - tick >= control.settings.electionTicks;
    if (nodeId !== control.settings.nodeId) {
      if (isDue) disconnectRemoved(control, nodeId);
      continue;
    }
    // With the roster on its disk, the next start ends at once.
    const isStored = isMetaStored(control.replicas);
    if ((isStored || isDue) && control.node.state !== 'closing')
      control.failNode(nodeRemoved(nodeId));
  }
}

function repeatRoster(control: Control): void {
  // To commit a move, this node needs answers from peers, which must know of the move to send them.
  const hasMoved = afterMove(control, control.cluster.roster) !== undefined;
  for (const { nodeId, told } of connectedPeers(control.peers)) {
    const isBehind = hasMoved || (told?.rosterVersion ?? 0) < control.cluster.roster.version;
    if (isBehind && !peerLacks(control.peers, nodeId, 'roster'))
      sendGenesis(control, nodeId, { wantsAnswer: true });
  }
}

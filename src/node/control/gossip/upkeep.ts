// What gossip does at every tick: it repeats its messages, and keeps the connections up to date.

import { isMetaStored } from '../../replica/index.ts';
import type { Control } from '../state/context.ts';
import { connectMissing } from './endpoints.ts';
import { storeLastEndpoints } from './last-endpoints.ts';
import { probeEndpoints } from './lookups.ts';
import { disconnectRemoved, nodeRemoved } from './roster.ts';
import { repeatGossip } from './sending.ts';

/** Called at every tick. */
export function tickGossip(control: Control): void {
  const { node, settings } = control;
  endRemoved(control);
  if (node.state === 'failed') return;
  repeatGossip(control);
  if (settings.hasDiscovery) storeLastEndpoints(control);
  if (node.state === 'closing' || node.tickCount % settings.electionTicks !== 0) return;
  connectMissing(control);
  if (node.tickCount % (2 * settings.electionTicks) === 0) probeEndpoints(control);
}

/**
 * Disconnects removed peers once they have had time to hear of their removal, and stops this node
 * if it was removed.
 */
function endRemoved(control: Control): void {
  for (const [nodeId, tick] of control.gossip.removedAtTicks) {
    const isDue = control.node.tickCount - tick >= control.settings.electionTicks;
    if (nodeId !== control.settings.nodeId) {
      if (isDue) disconnectRemoved(control, nodeId);
      continue;
    }
    // Once the roster is on the disk, the next start of this node fails at once.
    const isStored = isMetaStored(control.replicas);
    if ((isStored || isDue) && control.node.state !== 'closing')
      control.failNode(nodeRemoved(nodeId));
  }
}

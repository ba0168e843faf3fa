// Stops the whole node after a failure. Waiting callers get an error, and the cause is logged.

import type { KommanderError } from '../base/errors.ts';
import type { Host } from './host.ts';
import { failCalls } from './peers/index.ts';
import { failCallers } from './replica/index.ts';
import { enterState } from './shared/index.ts';

/** Stops the node: its callers get an error, and it stops sending, so that others take over. */
export function failNode(host: Host, error: KommanderError): void {
  if (host.node.state === 'failed' || host.node.state === 'closed') return;
  enterState(host.node, 'failed', error);
  const isRemoval = error.code === 'NODE_REMOVED';
  if (isRemoval)
    host.observe({ level: 'warn', name: 'node-removed', fields: { reason: error.message } });
  else host.observe({ level: 'error', name: 'node-failed', fields: { error } });
  host.stopTimer();
  failCalls(host.peers);
  for (const partition of host.replicas.partitions.values()) {
    if (!isRemoval) host.events.emit('replicationError', { partitionId: partition.id, error });
    failCallers(host.replicas, partition, error);
  }
  if (isRemoval) host.events.emit('removed', { version: host.cluster.roster.version });
  // Closing the transport makes the followers elect a new leader after an election timeout. The
  // delay lets the last messages out.
  host.settings.clock.setTimer(host.settings.tickMs, () => {
    host.peers.transport.close().catch((cause: unknown) => {
      host.observe({ level: 'error', name: 'transport-close-failed', fields: { error: cause } });
    });
  });
}

/** The cluster does not know this empty directory: callers fail until the node is readmitted. */
export function refuseNode(host: Host, error: KommanderError): void {
  if (host.node.state !== 'forming') return;
  enterState(host.node, 'refused', error);
  host.observe({ level: 'error', name: 'node-refused', fields: { error } });
  for (const partition of host.replicas.partitions.values())
    failCallers(host.replicas, partition, error);
}

// Stops the whole node after a failure. Waiting callers get an error, and the cause is logged.

import type { KommanderError } from '../base/errors.ts';
import type { Layers } from './layers.ts';
import { failCalls } from './peers/index.ts';
import { failCallers } from './replica/index.ts';
import { enterState } from './shared/index.ts';

/** Stops the node: its callers get an error, and it stops sending, so that others take over. */
export function failNode(layers: Layers, error: KommanderError): void {
  if (layers.node.state === 'failed' || layers.node.state === 'closed') return;
  enterState(layers.node, 'failed', error);
  const isRemoval = error.code === 'NODE_REMOVED';
  if (isRemoval)
    layers.observe({ level: 'warn', name: 'node-removed', fields: { reason: error.message } });
  else layers.observe({ level: 'error', name: 'node-failed', fields: { error } });
  layers.stopTimer();
  layers.replicas.stores.failStart?.(error);
  failCalls(layers.peers);
  for (const partition of layers.replicas.partitions.values()) {
    if (!isRemoval) layers.events.emit('replicationError', { partitionId: partition.id, error });
    failCallers(layers.replicas, partition, error);
  }
  layers.lifecycle.fail();
  if (isRemoval) layers.events.emit('removed', { version: layers.cluster.roster.version });
  // Closing the transport makes the followers elect a new leader after an election timeout. The
  // delay lets the last messages out.
  layers.settings.clock.setTimer(layers.settings.tickMs, () => {
    layers.peers.transport.close().catch((cause: unknown) => {
      layers.observe({ level: 'error', name: 'transport-close-failed', fields: { error: cause } });
    });
  });
}

/** The cluster does not know this empty directory: callers fail until the node is readmitted. */
export function refuseNode(layers: Layers, error: KommanderError): void {
  if (layers.node.state !== 'forming') return;
  enterState(layers.node, 'refused', error);
  layers.observe({ level: 'error', name: 'node-refused', fields: { error } });
  for (const partition of layers.replicas.partitions.values())
    failCallers(layers.replicas, partition, error);
}

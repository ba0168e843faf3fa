// Opens a node that serves the key-value store and the recipes (locks, queues and the like) on its
// HTTP port. It starts the store's background work: automatic splits and merges, and the deletion
// of the keys of expired leases.

import { type NodeBehindPort, openBehindPort } from '../../http/port.ts';
import { openNode } from '../../index.ts';
import { recipeMachine } from '../../recipes/index.ts';
import { startResizing } from '../../resizing/resizing.ts';
import { systemClock as clock } from '../../time/system-clock.ts';
import { defaultPartitionCount } from '../options/cluster.ts';
import type { ServeOptions } from '../options/serve.ts';
import { startSweeping } from './leases/expired-keys.ts';
import { resizedKeys } from './resizing.ts';
import type { KeyStore } from './routes/state.ts';
import { surveySizes } from './store/key-partitions.ts';
import { watchedMachines } from './watch/machines.ts';
import { Watches } from './watch/watches.ts';

/** As `openBehindPort`. */
export async function openKeyStore(
  port: Pick<NodeBehindPort<KeyStore>, 'api' | 'start' | 'options'>,
  options: ServeOptions,
): ReturnType<typeof openBehindPort> {
  const { machines, stateMachine, listeners } = watchedMachines(options.watchHistoryBytes);
  const { node, lifecycle } = await openBehindPort({
    ...port,
    open: openNode,
    options: {
      ...port.options,
      stateMachine,
      machines: { recipes: recipeMachine },
      machinesOnDemand: true,
      listeners: { ...listeners, ...port.options.listeners },
    },
    dependenciesFor: (opened) => ({
      machines,
      watches: new Watches(opened, clock, options.watchesMax),
      keyCounts: {
        of: (partitionId) => machines.get(partitionId)?.keyCount,
        survey: (partitionIds, signal) => surveySizes(opened, partitionIds, signal),
      },
    }),
  });
  const closing = new AbortController();
  const { logger: observer = () => {} } = port.options;
  const partitionsMin = options.partitionsMin ?? options.partitions ?? defaultPartitionCount;
  const limits = { ...options, partitionsMin };
  const context = { node, machines, limits, clock, observer, signal: closing.signal };
  startResizing({ ...context, machine: resizedKeys(context) });
  startSweeping(context);
  lifecycle.attach({ stop: () => closing.abort() });
  return { node, lifecycle };
}

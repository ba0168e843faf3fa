// Attaches services to a node in this thread: it relays their messages, and gets their methods.

import { isMerged } from '../cluster/partition-map.ts';
import { awaitEntry, routeAt } from '../node/api/index.ts';
import { awaitMachinePartitions } from '../node/control/index.ts';
import type { Layers } from '../node/layers.ts';
import { answerTopics } from '../node/peers/index.ts';
import { awaitSwitch, deliveredIndex, partitionOf } from '../node/replica/index.ts';
import type { KommanderNode } from '../node/shared/index.ts';
import { nameOfMachine } from '../node/shared/index.ts';
import { directOf } from '../node-services/calls/direct.ts';
import { keysByMachine } from '../node-services/calls/machine-keys.ts';
import type { Owner } from '../node-services/calls/typed-handles.ts';
import { awaitMessages, messagesTopic } from '../node-services/messages/delivery-wait.ts';
import { relayMessages, tickRelays } from '../node-services/messages/relay.ts';

/** Must be called before the node applies its log. */
export function attachServices({ api, peers, lifecycle }: Layers): void {
  answerTopics(peers, api, [messagesTopic]);
  api.onServiceApplied = (partition) => {
    if (!api.cluster.genesis.isReadOnly) relayMessages(api, partition);
  };
  lifecycle.attach({ tick: () => tickRelays(api) });
}

/** What the typed handles (`service`, `subscribe` and others) use of a node in this thread. */
export function ownerOf(layers: Layers, node: KommanderNode): Owner {
  const machineOf: Owner['machineOf'] = (id) => partitionOf(layers.replicas, id).machine;
  return {
    node,
    directCalls: directOf(layers.api),
    machineOf,
    isMerged: (partitionId) => isMerged(layers.cluster.map, partitionId),
    indexOf: (partitionId) => deliveredIndex(partitionOf(layers.replicas, partitionId)),
    timeMs: () => Math.floor(layers.time.steadyClock.wallMs()),
    timing: { clock: layers.settings.clock, attemptMs: layers.settings.proposalTimeoutMs },
    lifecycle: layers.lifecycle,
    parts: new Map(),
    metering: layers,
    awaitEntry: (...given) => awaitEntry(layers.api, ...given),
    awaitSwitch: (call, options) => awaitSwitch(layers.replicas, call, options),
    awaitMessages: (machine, command, options) =>
      awaitMessages(
        layers.api,
        { ...command, machine: nameOfMachine(layers.settings, machine) },
        options,
      ),
    keysOf: keysByMachine({
      settings: layers.settings,
      map: () => layers.cluster.map,
      machineOf,
      routeAt: (hash) => routeAt(layers.api, hash),
      awaitPartitions: (name, options) => awaitMachinePartitions(layers.control, name, options),
    }),
  };
}

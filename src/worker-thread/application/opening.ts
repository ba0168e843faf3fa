// Opens and closes a node with the option `worker`. The node then runs in a thread of its own,
// while the state machines, listeners, logger and discovery stay in the application's thread, where
// this file runs. It starts the node's thread, and serves that thread's calls to them over a
// channel. The application gets a proxy that has the methods of a node.

import { partitionIdsOf } from '../../cluster/partition-map.ts';
import { fieldsOfMachines } from '../../node/added-fields.ts';
import { closeStores } from '../../node/replica/machine-store/store-home.ts';
import type { KommanderNode, NodeEvents } from '../../node/shared/api/node.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { eventHub } from '../../node/shared/events.ts';
import { Life } from '../../node/shared/life.ts';
import { checkOptions } from '../../node/shared/options.ts';
import type { ApplicationHandlers } from '../protocol.ts';
import { redirectAdapters } from './adapters.ts';
import { Machines } from './machines.ts';
import { nodeProxy, type ProxyParts } from './node.ts';
import { openTelemetry } from './telemetry.ts';
import { Thread } from './thread.ts';
import { View } from './view.ts';

/**
 * The messages from the node's thread that are handled only once the node is open. Nothing is lost
 * if one arrives earlier.
 */
type Later = 'mapChanged' | 'duration';

/** As `openNode`. */
export async function openInWorker(options: NodeOptions): Promise<KommanderNode> {
  const settings = checkOptions({ ...options, worker: false });
  const { logger, clock } = settings;
  const { discovery } = options;
  const events = eventHub(logger);
  for (const [name, listener] of Object.entries(settings.listeners))
    events.on(name as keyof NodeEvents, listener as never);
  const thread = new Thread(options, fieldsOfMachines(settings));
  const { channel } = thread;
  const machines = new Machines(settings, events, {
    onBug: (bug) => channel.tell('applyBug', bug),
    onIncident: (incident) => channel.tell('incident', incident),
  });
  events.onEntryFailed = ({ partitionId, index }) =>
    channel.tell('entryFailed', partitionId, index);
  settings.storeHome.onTrouble = (...given) => channel.tell('storeTrouble', ...given);
  // Holds what must end together with the node, such as its HTTP port.
  const lifecycle = new Life(close);
  channel.serve<Exclude<keyof ApplicationHandlers, Later>>({
    ...machines.handlers(channel),
    ping() {},
    stopped: () => lifecycle.fail(),
    event: (name, event) => events.emit(name, event),
    log: logger,
    openDiscovery: async (self) =>
      discovery?.open((nodes) => channel.tell('discovered', nodes), {
        self,
        clock,
        observer: logger,
        _noteFailure: (failure) => channel.tell('registryFailure', failure),
      }),
    closeDiscovery: async () => discovery?.close(),
  });
  // The node's thread has its own copies of the log store and the transport, so calls on the
  // application's objects are passed on to those. That must work before `open` has finished: a node
  // that waits for its cluster may need other credentials to be admitted.
  const restoreAdapters = redirectAdapters(thread, options);
  const picture = await channel.call('open').catch(async (error: unknown) => {
    restoreAdapters();
    await Promise.allSettled([thread.end(), (async () => discovery?.close())()]);
    await closeStores(settings.storeHome);
    throw error;
  });

  // The view answers the node's synchronous getters. `cachedState` is a copy of the node's status,
  // metrics and partition map, from which they answer once the thread has ended.
  const view = new View(thread, picture);
  const observation = openTelemetry(settings, thread, view);
  const { telemetry, metering, sendMeters } = observation;
  channel.serve<Later>({
    mapChanged() {
      view.isMapStale = true;
    },
    duration: (name, durationMs) => telemetry.instruments?.record(name, durationMs),
  });
  void thread.failure.then((error) => {
    observation.close();
    lifecycle.fail();
    logger({ level: 'error', name: 'node-failed', fields: { error } });
    for (const partitionId of partitionIdsOf(view.map()))
      events.emit('replicationError', { partitionId, error });
  });
  async function close(): Promise<void> {
    try {
      sendMeters();
      await closeThread({ thread, view }, options);
    } finally {
      observation.close();
      restoreAdapters();
      await closeStores(settings.storeHome);
    }
  }
  return nodeProxy({
    settings,
    thread,
    view,
    machines,
    events,
    telemetry,
    metering,
    sendMeters,
    lifecycle,
  });
}

async function closeThread(
  { thread, view }: Pick<ProxyParts, 'thread' | 'view'>,
  { discovery }: NodeOptions,
): Promise<void> {
  const [closed] = await Promise.allSettled([thread.call('close', [])]);
  const [picture] = await Promise.allSettled([thread.channel.call('picture')]);
  const ending = thread.end();
  if (picture.status === 'rejected') {
    // The thread has failed, and its failure was already reported.
    await Promise.all([ending, discovery?.close()]);
    return;
  }
  view.cachedState = picture.value;
  // A thread whose disk hangs may never end.
  if (closed.status === 'rejected') throw closed.reason;
  await ending;
}

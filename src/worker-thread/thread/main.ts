// The program of the thread in which a node runs with the option `worker`. It opens an ordinary
// node. The state machines, discovery, listeners and logger stay in the application's thread, so
// the node gets stand-ins, which forward its calls over a channel. The log store and the transport
// are made again here, from their modules and options. In the other direction, this file serves the
// application's calls to the node (`ThreadHandlers` in `protocol.ts`).

import { workerData } from 'node:worker_threads';
import { must } from '../../base/assert.ts';
import { invalidOption } from '../../base/errors.ts';
import { noteBug } from '../../node/api/diagnosis/bugs.ts';
import { noteIncident } from '../../node/api/diagnosis/incidents.ts';
import type { Layers } from '../../node/layers.ts';
import { lacksQuorum } from '../../node/replica/leadership/quorum.ts';
import type { LogHold } from '../../node/shared/api/log.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import type { Authenticate } from '../../ports/authenticate.ts';
import type { BackupOptions } from '../../ports/backup-store.ts';
import type { DiscoveredNode, Discovery } from '../../ports/discovery.ts';
import type { Observer } from '../../ports/observer.ts';
import type { Transport } from '../../ports/transport.ts';
import type { Wal } from '../../ports/wal.ts';
import { nodeOf, openLayers } from '../../whole-node/node.ts';
import { Channel } from '../channel.ts';
import type {
  AdapterName,
  ChannelToApplication,
  Picture,
  SentAuthenticate,
  SentOptions,
  ThreadHandlers,
  ThreadStart,
} from '../protocol.ts';
import { callHandlers } from './calls.ts';
import { StandIns } from './machines.ts';
import { newsHandlers, shareTime } from './news.ts';
import { Notices } from './notices.ts';
import { type TransportHandlers, transportHandlers } from './transport.ts';
import { watchApplication } from './watchdog.ts';

/** The handlers that are served before the node is open. */
type Early =
  | keyof TransportHandlers
  | 'open'
  | 'discovered'
  | 'registryFailure'
  | 'stats'
  | 'applyBug'
  | 'entryFailed'
  | 'incident'
  | 'storeTrouble';

const { end, leaderNews, timeOffsetMs, options } = workerData as ThreadStart;
// The channel sends its messages in batches. A batch leaves after the promises of this turn, but
// before the log store may block the thread in an fsync.
const channel: ChannelToApplication = new Channel(
  end,
  (flush) => void Promise.resolve(flush).then((run) => process.nextTick(run)),
);
const notices = new Notices(channel);
const standIns = new StandIns(channel);
let discovered: ((nodes: readonly DiscoveredNode[]) => void) | undefined;
let noteFailure: ((failure: string | undefined) => void) | undefined;
let adapters: { readonly wal: Wal; readonly transport: Transport } | undefined;

process.once('exit', () => channel.close(new Error('the thread has ended')));
channel.serve<'open' | 'discovered' | 'registryFailure' | 'stats' | keyof TransportHandlers>({
  open,
  discovered: (nodes) => discovered?.(nodes),
  registryFailure: (failure) => noteFailure?.(failure),
  stats: (name) => (adapters?.[name] as { stats(): unknown } | undefined)?.stats(),
  ...transportHandlers(() => adapters?.transport),
});

async function open(): Promise<Picture> {
  adapters = {
    wal: await adapterOf<Wal>('wal'),
    transport: await adapterOf<Transport>('transport'),
  };
  await standIns.gauge.refresh();
  const layers = await openLayers(
    {
      ...options.plain,
      ...adapters,
      memoryGauge: standIns.gauge,
      backup: options.backup && backupOf(options.backup),
      ...(options.discovery && { discovery: discoveryOf(options.discovery) }),
      ...standIns.factories(options),
      ...savedIndexOptions(options),
      ...(options.hasLogger && { logger: (event) => notices.log(event) }),
    },
    // The node that network clients call. It asks the real machine whether it accepts a write.
    (built) => standIns.withAcceptsCheck(nodeOf(built)),
    undefined,
    (built) => {
      for (const name of options.eventNames) notices.listen(built, name, true);
      standIns.attach(built);
      built.lifecycle.attach({ stop: () => channel.tell('stopped') });
      channel.serve<'applyBug' | 'entryFailed' | 'incident' | 'storeTrouble'>({
        incident: (incident) => noteIncident(built.api, incident),
        entryFailed: (partitionId, index) => built.events.onEntryFailed?.({ partitionId, index }),
        applyBug: (bug) => noteBug(built.api, bug),
        storeTrouble: (...given) => built.settings.storeHome.onTrouble?.(...given),
      });
    },
  );
  const node = nodeOf(layers);
  channel.serve<Exclude<keyof ThreadHandlers, Early>>({
    ...callHandlers({ channel, layers, node, standIns }),
    // Tells the application when its copies of the partition map and the leaders are out of date.
    ...newsHandlers(channel, layers, leaderNews),
    ...holdHandlers(node),
    ask: (name, given): unknown => Reflect.apply(node[name], node, given),
    lacksQuorum: (...given) => lacksQuorum(layers.replicas, ...given),
    picture: () => pictureOf(layers, node),
    listen: (name, isWanted) => notices.listen(layers, name, isWanted),
    wantDurations: (isWanted) => notices.wantDurations(layers, isWanted),
    serviceMeters(meters) {
      layers.meters.services = meters;
    },
  });
  // Registers the application's listeners again, behind those of `newsHandlers`, so that they find
  // the copies of map and leaders up to date.
  for (const name of options.eventNames) {
    notices.listen(layers, name, false);
    notices.listen(layers, name, true);
  }
  shareTime(layers, timeOffsetMs);
  // Hands the leaderships over if the application's thread stays blocked.
  void watchApplication(channel, layers);
  return pictureOf(layers, node);
}

async function adapterOf<Adapter>(name: AdapterName): Promise<Adapter> {
  const { module, factory, options: given, logger: callbackId, hook } = options[name];
  const exported = (await import(module).catch((error: unknown) => {
    throw invalidOption(name, `is made by ${module}, which does not load: ${String(error)}`);
  })) as Record<string, ((given: object) => Adapter) | undefined>;
  const make = exported[factory];
  if (typeof make !== 'function')
    throw invalidOption(name, `is made by ${factory}(), which ${module} must export`);
  const logger: Observer = (event) => notices.log(event, callbackId);
  return make({
    ...given,
    ...(callbackId !== undefined && { logger }),
    ...(hook && { authenticate: authenticateOf(hook) }),
  });
}

function authenticateOf({ authenticate, authorize }: SentAuthenticate): Authenticate {
  return async (credentials) => {
    const verdict = await channel.call(authenticate, credentials);
    if (typeof verdict !== 'number') return verdict === true;
    return async (call) => (await channel.call(authorize, verdict, call)) === true;
  };
}

function backupOf({ plain, credentials }: NonNullable<SentOptions['backup']>): BackupOptions {
  if (credentials === undefined) return plain;
  const ask = async () => must(await channel.call(credentials), 'the function stays registered');
  return { ...plain, credentials: ask };
}

function savedIndexOptions({ savedIndex }: SentOptions): Partial<NodeOptions> {
  if (savedIndex === undefined) return {};
  return {
    savedIndex: (partitionId) => channel.call(savedIndex, partitionId) as Promise<number>,
    // The option demands these. The application's own get their events through `notices`.
    listeners: { entryRestored() {}, entryReplicated() {} },
  };
}

function discoveryOf(known: SentOptions['discovery']): Discovery {
  return {
    ...known,
    open(changed, { self, _noteFailure }) {
      noteFailure = _noteFailure;
      discovered = changed;
      return channel.call('openDiscovery', self);
    },
    close() {
      discovered = undefined;
      return channel.call('closeDiscovery');
    },
  };
}

/** `node.retain` returns an object that keeps log entries. The application gets an id for it. */
function holdHandlers(
  node: KommanderNode,
): Pick<ThreadHandlers, 'retain' | 'moveHold' | 'endHold'> {
  const holds = new Map<number, LogHold>();
  let lastId = 0;
  return {
    retain(...given) {
      holds.set(++lastId, node.retain(...given));
      return lastId;
    },
    moveHold: (id, fromIndex) =>
      must(holds.get(id), 'a released hold is not moved').moveTo(fromIndex),
    endHold(id) {
      holds.get(id)?.release();
      holds.delete(id);
    },
  };
}

/** A copy from which the application's proxy can still answer after this thread has ended. */
function pictureOf({ cluster: { map } }: Layers, node: KommanderNode): Picture {
  return {
    map,
    status: node.status(),
    metrics: node.metrics(),
    report: node.report(),
    partitionMap: node.partitionMap(),
  };
}

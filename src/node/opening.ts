// Opens a node. It reads the store, and if that is empty, accepts the listed members or finds a cluster. It opens the
// partitions and applies the entries that were already committed. Then it connects to its peers.

import { must } from '../base/assert.ts';
import { utf8Bytes } from '../base/bytes.ts';
import { invalidOption } from '../base/errors.ts';
import { type Random, seededRandom } from '../base/random.ts';
import { hashOfBytes } from '../cluster/hash-ranges.ts';
import type { Timer, Timestamp } from '../ports/clock.ts';
import type { Discovery } from '../ports/discovery.ts';
import type { Wal, WalContents, WalEvents } from '../ports/wal.ts';
import { nodeCalls } from './calls.ts';
import {
  type FirstState,
  firstStateOf,
  storedPartitions,
} from './control/formation/first-state.ts';
import { releasesMetadata, storedReleases } from './control/formation/releases.ts';
import { encodeStarts, nextStart, storedStarts } from './control/formation/starts.ts';
import { findStarts } from './control/formation/untimed-starts.ts';
import { noteRetired } from './control/map/adoption.ts';
import { followMap } from './control/map/upkeep.ts';
import { checkJoinOption } from './control/roster/lookups.ts';
import { newControl } from './control/state/context.ts';
import { applySystemEntry, proposeGenesis } from './control/system-machine.ts';
import { controlTopics } from './control/topics.ts';
import { failNode, refuseNode } from './failing.ts';
import type { Host } from './host.ts';
import { type CoreTrace, openAdded, openStored, stopReplica } from './opening-partitions.ts';
import { checkOwnStores } from './own-stores.ts';
import { answerTopics, failUnsentCalls } from './peers/calls.ts';
import { newPeers, type Peers } from './peers/context.ts';
import { ownReplicaId } from './peers/members.ts';
import { Outbox } from './peers/outbox.ts';
import { attachHost, enterCluster, newPresence, type Presence } from './presence.ts';
import { restoreAll } from './replaying.ts';
import { stopPartition } from './replica/failure.ts';
import { runTurn } from './replica/loop/ready-loop.ts';
import { measureMemory } from './replica/memory/measuring.ts';
import { failUnsent } from './replica/proposals/forwarded.ts';
import { baseDescriptor } from './replica/snapshots/stored.ts';
import { newReplicas, type Replicas } from './replica/state/context.ts';
import { storedPromises } from './replica/state/reads.ts';
import { partitionWrite } from './replica/storage/queue.ts';
import { replicaTopics } from './replica/topics.ts';
import { scheduleTurn } from './replica/turns.ts';
import { noteUnwatched } from './services/diagnosis/history.ts';
import { followProviders } from './services/metrics/open-telemetry.ts';
import { newServices } from './services/state/context.ts';
import { serviceTopics } from './services/topics.ts';
import { guardedTransport, guardedWal } from './shared/adapters.ts';
import type { KommanderNode, NodeListeners } from './shared/api/node.ts';
import type { NodeOptions } from './shared/api/options.ts';
import type { Shared } from './shared/context.ts';
import { type EventHub, eventHub } from './shared/events.ts';
import {
  clusterIdOf,
  membersMetadata,
  replicaIdsOf,
  storedMap,
} from './shared/formats/genesis-record.ts';
import { decodeNumber, encodeNumber, metaKeys } from './shared/formats/meta.ts';
import { checkFixedNodes, checkOptions, type NodeSettings } from './shared/options.ts';
import { newTelemetry } from './shared/telemetry/probes.ts';
import { storedTime, writeMark } from './shared/time/marks.ts';
import { newTimekeeping } from './shared/time/state.ts';
import { startTimer } from './ticker.ts';

export type { CoreTrace };

/**
 * @param faceOf makes the public interface, which handles calls from client programs
 * @param onBuilt is called before anything is restored
 */
export async function openHost(
  given: NodeOptions,
  faceOf: (host: Host) => KommanderNode,
  trace?: CoreTrace,
  onBuilt?: (host: Host) => void,
): Promise<Host> {
  const settings = checkOptions(given);
  checkFrames(settings, given.transport.frameBytesMax);
  const options = {
    discovery: given.discovery ?? noDiscovery,
    wal: guardedWal(given.wal, settings.logger),
    transport: guardedTransport(given.transport, settings.logger),
  };
  const members = settings.members ?? checkFixedNodes(options.discovery);
  const opened = new Set<Closable>([options.discovery]);
  let built: Host | undefined;
  const damages: Parameters<WalEvents['damaged']>[] = [];
  const processHold = settings.clock.keepAlive?.();
  try {
    const contents = await options.wal.open({
      damaged(partitionId, error) {
        if (built !== undefined) stopReplica(built, partitionId, error);
        else damages.push([partitionId, error]);
      },
      cut: (end) => settings.logger({ level: 'warn', name: 'log-end-cut', fields: { ...end } }),
    });
    opened.add(options.wal);
    const presence = newPresence(settings, options);
    const { wal } = options;
    let first = firstStateOf(settings, members, contents);
    if ('nonce' in first) {
      opened.add(options.transport);
      first = await enterCluster(presence, { wal, pledge: first, random: randomOf(settings) });
    }
    const host = await buildHost(presence, wal, { first, contents, trace, processHold });
    built = host;
    onBuilt?.(host);
    for (const damage of damages) stopReplica(host, ...damage);
    await restoreAll(host);
    checkOwnStores(host);
    measureMemory(host.replicas, true);
    opened.add(options.transport);
    const calls = nodeCalls(host, faceOf(host));
    await attachHost(presence, host, { calls, endpoints: first.endpoints });
    // Peers may have completed this node's admission while it was opening.
    if (host.cluster.genesis.isComplete && host.node.state === 'forming')
      host.node.state = 'running';
    startTimer(host);
    followProviders(host.services);
    if (presence.newcomer === undefined) checkJoinOption(host.control);
    else reportJoined(host);
    return host;
  } catch (error) {
    // Turns and frames in progress check the state and stop.
    if (built !== undefined) built.node.state = 'closed';
    await releaseAll([...opened]);
    processHold?.cancel();
    throw error;
  }
}

/** For a node that gets all endpoints from the option `join` and the roster. */
const noDiscovery: Discovery = { open: async () => {}, close: async () => {} };

function reportJoined(host: Host): void {
  const fields = {
    clusterId: clusterIdOf(host.cluster.genesis),
    replicaId: ownReplicaId(host.peers),
  };
  host.observe({ level: 'info', name: 'cluster-joined', fields });
}

interface Closable {
  close(): Promise<void>;
}

/**
 * Closes what was opened. Errors are ignored here: the caller gets the one that ended the opening.
 */
async function releaseAll(opened: readonly Closable[]): Promise<void> {
  await Promise.allSettled(opened.map(async (part) => part.close()));
}

/**
 * Space in a frame for everything but the data: types, timestamps, lengths and the frame's own fields.
 */
const frameOverheadBytes = 65_536;

/** Checks that an append fits into a frame. Otherwise it would be dropped on every attempt. */
function checkFrames(settings: NodeSettings, frameBytesMax: number | undefined): void {
  if (frameBytesMax === undefined) return;
  for (const option of ['entryBytesMax', 'appendBytesMax'] as const) {
    if (settings[option] + frameOverheadBytes <= frameBytesMax) continue;
    const most = frameBytesMax - frameOverheadBytes;
    throw invalidOption(option, `is ${settings[option]}; the limit of this transport is ${most}`);
  }
}

async function buildHost(
  presence: Presence,
  wal: Wal,
  known: {
    readonly first: FirstState;
    readonly contents: WalContents;
    readonly trace: CoreTrace | undefined;
    readonly processHold: Timer | undefined;
  },
): Promise<Host> {
  const { settings, transport, discovery } = presence;
  const { first, contents, trace, processHold } = known;
  const { genesis, roster } = first;
  const map = storedMap(genesis, contents.meta);
  const replicaIds = replicaIdsOf(genesis, roster);
  const incarnation = decodeNumber(contents.meta.get(metaKeys.incarnation)) + 1;
  const stored = storedPartitions(genesis, map, contents);
  const time = newTimekeeping(settings.clock, storedTime(contents.meta, snapshotsFloor(contents)));
  const markMeta = new Map<string, Uint8Array | undefined>();
  // Request ids start above those of earlier starts, whose responses may still arrive.
  const firstRequestId = writeMark(time, markMeta);
  const { startId } = presence.identity;
  const starts = findStarts(contents.meta);
  const ownStart = nextStart(starts.own, contents.meta, {
    nodeId: settings.nodeId,
    nonce: must(genesis.admissions.get(settings.nodeId), 'a node knows its own nonce').nonce,
    incarnation,
    startId,
    syncedAt: 0,
  });
  const releases = storedReleases({ settings, genesis, roster, starts }, contents.meta);
  await wal.write({
    writes: stored
      .filter(({ isNew }) => isNew)
      .map(({ partition }) =>
        partitionWrite(partition.partitionId, {
          hardState: partition.hardState,
          base: partition.base,
        }),
      ),
    meta: new Map<string, Uint8Array | undefined>([
      ...membersMetadata(first),
      ...releasesMetadata(releases),
      [metaKeys.pledge, undefined],
      [metaKeys.nodeId, utf8Bytes(settings.nodeId)],
      [metaKeys.incarnation, encodeNumber(incarnation)],
      ...starts.changes,
      [starts.keys.own, encodeStarts([ownStart])],
      ...markMeta,
    ]),
    sync: true,
  });
  const random = randomOf(settings);
  const events = eventHub(settings.logger);
  attach(events, settings.listeners);
  const shared: Shared = {
    settings,
    node: {
      state: 'forming',
      failure: undefined,
      isReplaying: false,
      isDrained: false,
      incarnation,
      startId,
      startedAt: firstRequestId,
      nextRequestId: firstRequestId,
      tickCount: 0,
      timerDueMs: 0,
      timerLatenessMsMax: 0,
    },
    cluster: { genesis, roster, map },
    time,
    random,
    observe: settings.logger,
    events,
    ...newTelemetry(),
    warnedOptions: new Set(),
    failNode: (error) => failNode(host, error),
  };
  const peers: Peers = newPeers(shared, {
    transport,
    outbox: new Outbox({
      transport,
      clock: time.hybrid,
      notSent: (peer, items) => {
        failUnsent(replicas, peer, items);
        failUnsentCalls(peers, items);
      },
    }),
    scheduleFlush: () => scheduleTurn(replicas),
    replicaIds,
    releases,
    starts: storedStarts(starts.members),
  });
  const replicas: Replicas = newReplicas(shared, {
    peers,
    wal,
    promises: storedPromises(settings.clock, contents.meta),
    loop: {
      runTurn: () => runTurn(replicas),
      stopPartition: (partition, cause) => stopPartition(replicas, partition, cause),
    },
    owner: {
      openPartition: (partition) => openAdded(host, partition, trace),
      applySystemEntry: (partition, entry, type) =>
        applySystemEntry(control, partition, entry, type),
      onTermBegun: (partition) => proposeGenesis(control, partition),
      onSystemLagging: () => followMap(control),
      onUnwatched: (partition) => noteUnwatched(services, partition),
    },
  });
  const control = newControl(shared, {
    peers,
    replicas,
    ownStart,
    refuseNode: (error) => refuseNode(host, error),
  });
  const services = newServices(shared, control);
  const host: Host = {
    ...shared,
    peers,
    replicas,
    control,
    services,
    discovery,
    stopTimer: () => {},
    processHold,
    closing: undefined,
  };
  answerTopics(peers, replicas, replicaTopics);
  answerTopics(peers, control, controlTopics);
  answerTopics(peers, services, serviceTopics);
  for (const { partition } of stored) openStored(host, partition, trace);
  noteRetired(host.control);
  return host;
}

/** The highest timestamp in the stored snapshots. */
function snapshotsFloor({ partitions }: WalContents): Timestamp {
  let floor = 0;
  for (const { partitionId, base } of partitions) {
    floor = Math.max(floor, baseDescriptor(partitionId, base)?.clock ?? 0);
  }
  return floor;
}

/**
 * Seeds each node's random numbers differently, even with equal seeds in the options: otherwise all nodes would
 * campaign at the same time (hazard 5).
 */
function randomOf({ seed, nodeId }: NodeSettings): Random {
  const drawn = seededRandom(seed).below(0x20_0000);
  return seededRandom(drawn * 0x1_0000_0000 + hashOfBytes(utf8Bytes(nodeId)));
}

function attach(events: EventHub, listeners: NodeListeners): void {
  for (const [name, listener] of Object.entries(listeners)) {
    events.on(name as keyof NodeListeners, listener as never);
  }
}

// Opens a node. It reads the store, and if that is empty, accepts the listed members or finds a cluster. It opens the
// partitions and applies the entries that were already committed. Then it connects to its peers.

import { must } from '../base/assert.ts';
import { utf8Bytes } from '../base/bytes.ts';
import { invalidOption, isKommanderError } from '../base/errors.ts';
import { type Random, seededRandom } from '../base/random.ts';
import { hashOfBytes } from '../cluster/hash-ranges.ts';
import type { Timer, Timestamp } from '../ports/clock.ts';
import type { Discovery } from '../ports/discovery.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId, StoredPartition, Wal, WalContents, WalEvents } from '../ports/wal.ts';
import { storageReady } from '../raft/raft.ts';
import type { TraceEvent } from '../raft/trace.ts';
import { hybridClock } from '../time/hybrid-clock.ts';
import { guardedTransport, guardedWal } from './adapters.ts';
import type { KommanderNode, NodeListeners, NodeOptions } from './api.ts';
import { systemMachine } from './apply/system-entries.ts';
import { nodeCalls } from './calls.ts';
import { type EventHub, eventHub } from './events.ts';
import { failNode, refuseNode, stopPartition } from './failure.ts';
import { type FirstState, firstStateOf, storedPartitions } from './formation/first-state.ts';
import { clusterIdOf, membersMetadata, replicaIdsOf } from './formation/genesis-record.ts';
import { encodeStarts, nextStart, storedStarts } from './formation/starts.ts';
import { type Host, ownReplicaId } from './host.ts';
import { runTurn } from './loop/ready-loop.ts';
import { startTimer } from './loop/ticker.ts';
import { decodeNumber, encodeNumber, metaKeys } from './meta.ts';
import { checkFixedNodes, checkOptions, type NodeSettings } from './options.ts';
import { Outbox } from './outbox.ts';
import { openPartition, type Partition } from './partition.ts';
import { attachHost, enterCluster, newPresence, type Presence } from './presence.ts';
import { failUnsent } from './proposals/forwarded.ts';
import { checkJoinOption } from './roster/lookups.ts';
import { newRosterWork } from './roster/state.ts';
import { restoreBase } from './snapshots/restoring.ts';
import { wantSnapshot } from './snapshots/snapshots.ts';
import { baseDescriptor, openSnapshots } from './snapshots/stored-snapshots.ts';
import { newCheckpointSchedule, newNodeSnapshots } from './snapshots/transfers.ts';
import { newStorageWriter } from './storage/requests.ts';
import { partitionWrite } from './storage/storage-queue.ts';
import { guard, markDirty } from './turns.ts';

/** Largest lead of a peer's clock whose timestamps are still accepted. */
const driftMsMax = 60_000;

/** Receives the trace events of the cores. */
export type CoreTrace = (partitionId: PartitionId, event: TraceEvent) => void;

/** @param faceOf makes the public interface, which handles calls from client programs */
export async function openHost(
  given: NodeOptions,
  faceOf: (host: Host) => KommanderNode,
  trace?: CoreTrace,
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
    for (const damage of damages) stopReplica(host, ...damage);
    await restoreAll(host, contents);
    opened.add(options.transport);
    const calls = nodeCalls(host, faceOf(host));
    await attachHost(presence, host, { calls, endpoints: first.endpoints });
    // Peers may have completed this node's admission while it was opening.
    if (host.genesis.isComplete && host.state === 'forming') host.state = 'running';
    startTimer(host);
    if (presence.newcomer === undefined) checkJoinOption(host);
    else reportJoined(host);
    return host;
  } catch (error) {
    // Turns and frames in progress check the state and stop.
    if (built !== undefined) built.state = 'closed';
    await releaseAll([...opened]);
    processHold?.cancel();
    throw error;
  }
}

/** For a node that gets all endpoints from the option `join` and the roster. */
const noDiscovery: Discovery = { open: async () => {}, close: async () => {} };

function reportJoined(host: Host): void {
  const fields = { clusterId: clusterIdOf(host.genesis), replicaId: ownReplicaId(host) };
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
  const { transport, discovery } = presence;
  const { first, contents, trace, processHold } = known;
  const { genesis, roster } = first;
  const settings = { ...presence.settings, partitions: genesis.record.ranges.length };
  const replicaIds = replicaIdsOf(genesis, roster);
  const incarnation = decodeNumber(contents.meta.get(metaKeys.incarnation)) + 1;
  const stored = storedPartitions(genesis, contents);
  const clock = hybridClock({
    clock: settings.clock,
    driftMsMax,
    floor: clockFloorOf(contents),
  });
  // Request ids start above those of earlier starts, whose responses may still arrive.
  const firstRequestId = clock.now();
  const { startId } = presence.identity;
  const ownStart = nextStart(contents.meta, {
    nodeId: settings.nodeId,
    nonce: must(genesis.admissions.get(settings.nodeId), 'a node knows its own nonce').nonce,
    incarnation,
    startId,
    syncedAt: 0,
  });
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
      [metaKeys.pledge, undefined],
      [metaKeys.nodeId, utf8Bytes(settings.nodeId)],
      [metaKeys.incarnation, encodeNumber(incarnation)],
      [metaKeys.ownStarts, encodeStarts([ownStart])],
      [metaKeys.clockFloor, encodeNumber(firstRequestId)],
    ]),
    sync: true,
  });
  const random = randomOf(settings);
  const events = eventHub(settings.logger);
  attach(events, settings.listeners);
  const partitions = new Map<PartitionId, Partition>();
  const host: Host = {
    settings,
    hybridClock: clock,
    random,
    wal,
    transport,
    discovery,
    observe: settings.logger,
    events,
    genesis,
    incarnation,
    startId,
    ownStart,
    replicaIds,
    nodeIds: new Map([...replicaIds].map(([nodeId, replicaId]) => [replicaId, nodeId])),
    partitions,
    system: genesis.record,
    isSystemKnown: false,
    roster,
    rosterWork: newRosterWork(),
    state: 'forming',
    isDrained: false,
    failure: undefined,
    endpoint: settings.listen,
    reachable: new Set(),
    endpoints: new Map(),
    discovered: [],
    addresses: new Map(),
    starts: storedStarts(contents.meta.get(metaKeys.starts)),
    dirty: new Set(),
    toApply: new Set(),
    isTurnScheduled: false,
    loop: {
      runTurn: () => runTurn(host),
      stopPartition: (partition, cause) => stopPartition(host, partition, cause),
      failNode: (error) => failNode(host, error),
      refuseNode: (error) => refuseNode(host, error),
    },
    outbox: new Outbox({
      transport,
      clock,
      notSent: (peer, items) => failUnsent(host, peer, items),
    }),
    writer: newStorageWriter(),
    snapshots: newNodeSnapshots(settings.clock.monotonicMs()),
    isBackingUp: false,
    checkpoints: newCheckpointSchedule(),
    startedAt: firstRequestId,
    nextRequestId: firstRequestId,
    tickCount: 0,
    crashReportCount: 0,
    timerDueMs: 0,
    timerLatenessMsMax: 0,
    stopTimer: () => {},
    processHold,
    closing: undefined,
  };
  for (const { partition } of stored) {
    partitions.set(partition.partitionId, openOne(host, partition, trace));
  }
  return host;
}

/**
 * The highest timestamp that may already be in use, in log entries or snapshots. New ones must be higher.
 */
function clockFloorOf({ meta, partitions }: WalContents): Timestamp {
  let floor = decodeNumber(meta.get(metaKeys.clockFloor));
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

function openOne(host: Host, stored: StoredPartition, trace: CoreTrace | undefined): Partition {
  const { partitionId, base } = stored;
  const machine = machineFor(host, partitionId);
  if (machine !== undefined && base.index > 0 && baseDescriptor(partitionId, base) === undefined) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId}, but its log was written without one and starts after entry ${base.index}: the earlier entries are lost`,
    );
  }
  return openPartition({
    stored,
    descriptor: baseDescriptor(partitionId, stored.base),
    replicaId: ownReplicaId(host),
    settings: host.settings,
    wal: host.wal,
    machine,
    firstReadContext: host.nextRequestId,
    seed: host.random.below(0x7fff_ffff),
    trace: trace === undefined ? undefined : (event) => trace(partitionId, event),
    pageLoaded: () => withPartition(host, partitionId, (partition) => storageReady(partition.raft)),
    snapshotMissed: () => {
      const partition = host.partitions.get(partitionId);
      if (partition !== undefined) wantSnapshot(host, partition, 'peer');
    },
    pageFailed: (error) => stopReplica(host, partitionId, error),
  });
}

/** Stops a replica whose stored log cannot be read. */
function stopReplica(host: Host, partitionId: PartitionId, error: unknown): void {
  withPartition(host, partitionId, (partition) => host.loop.stopPartition(partition, error));
}

function withPartition(
  host: Host,
  partitionId: PartitionId,
  call: (partition: Partition) => void,
): void {
  const partition = host.partitions.get(partitionId);
  if (partition === undefined) return;
  guard(host, partition, () => call(partition));
  markDirty(host, partition);
}

function machineFor(host: Host, partitionId: PartitionId): StateMachine | undefined {
  if (partitionId === 0) return systemMachine(host);
  const machine = host.settings.stateMachine?.(partitionId);
  if (machine !== undefined && typeof machine?.apply !== 'function') {
    throw invalidOption(
      'stateMachine',
      `did not return a state machine for partition ${partitionId}: it must return an object with apply(), not a promise`,
    );
  }
  if (machine?.snapshot !== undefined && machine.restore === undefined) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId} with snapshot() but without restore(): its state would be lost at a restart`,
    );
  }
  const isHalf = machine?.snapshot === undefined || machine.restore === undefined;
  if (machine?.appliedIndex !== undefined && isHalf) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId} with appliedIndex() but without snapshot() and restore(): new replicas, and those far behind, could not get its state`,
    );
  }
  return machine;
}

function attach(events: EventHub, listeners: NodeListeners): void {
  for (const [name, listener] of Object.entries(listeners)) {
    events.on(name as keyof NodeListeners, listener as never);
  }
}

/** Restores every state machine from its snapshot and the committed entries after it. */
async function restoreAll(host: Host, contents: WalContents): Promise<void> {
  await openSnapshots(host);
  const bases = new Map(contents.partitions.map(({ partitionId, base }) => [partitionId, base]));
  for (const partition of host.partitions.values()) {
    host.events.emit('restoreStarted', { partitionId: partition.id });
    const base = bases.get(partition.id);
    const descriptor = base === undefined ? undefined : baseDescriptor(partition.id, base);
    await restoreBase(host, partition, descriptor);
    if (partition.applying.isRestored) {
      const { lastApplied } = partition.applying;
      host.events.emit('restoreFinished', { partitionId: partition.id, lastApplied });
    } else {
      await restored(host, partition);
    }
  }
}

/**
 * Restores one partition at a time: this reads the store sequentially and limits the memory in use.
 */
function restored(host: Host, partition: Partition): Promise<void> {
  // It stopped while other partitions were being restored.
  if (partition.stopped !== undefined) return Promise.reject(reasonOf(partition.stopped));
  return new Promise((resolve, reject) => {
    const finished = ({ partitionId }: { readonly partitionId: PartitionId }): void => {
      if (partitionId === partition.id) settle(resolve);
    };
    const failed = (event: { readonly partitionId: PartitionId; readonly error: Error }): void => {
      if (event.partitionId === partition.id) settle(() => reject(reasonOf(event.error)));
    };
    const settle = (end: () => void): void => {
      host.events.off('restoreFinished', finished);
      host.events.off('replicationError', failed);
      end();
    };
    host.events.on('restoreFinished', finished);
    host.events.on('replicationError', failed);
    markDirty(host, partition);
  });
}

/** The original error, which tells the caller of `openNode` more than REPLICA_STOPPED. */
function reasonOf(error: Error): Error {
  const isWrapped = isKommanderError(error, 'REPLICA_STOPPED');
  return isWrapped && isKommanderError(error.cause) ? error.cause : error;
}

// The processes of a simulated cluster: how they start, what they report, and how they end. A host
// is a disk that outlives its processes. A process runs a real node on that disk, with a simulated
// network and a clock of its own.
//
// A node may fail only for a reason that the simulation has given it, such as a failing disk or the
// data loss noted in `host.expectedLoss`. It is then restarted, or its host is given up, as an
// administrator would do. Any other failure is a violation, which ends the run.
//
// `world.coverage` counts the situations that the run has reached. `world.fleet` exists in runs
// whose nodes change, and `world.ranges` in runs whose partitions change.

import { isKommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { staticDiscovery } from '../../../discovery/static.ts';
import type { ObservedEvent } from '../../../ports/observer.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isJoint } from '../../../raft/membership.ts';
import type { TraceEvent } from '../../../raft/trace.ts';
import { Role } from '../../../raft/types.ts';
import { nodeOf, openLayers } from '../../../whole-node/node.ts';
import { checkComparisonEvent } from '../checks/comparison.ts';
import { checkRemoved } from '../checks/fleet.ts';
import { checkLogStart, noteMembersAt } from '../checks/log-start.ts';
import { siteOptions } from '../checks/placement.ts';
import { checkMaps } from '../checks/ranges.ts';
import { countShortcut, noteMade } from '../checks/shortcuts.ts';
import type { CoverageState } from '../plan/coverage.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { drawnPriority } from '../plan/regions.ts';
import { drawnThresholds, drawnWindow } from '../plan/thresholds.ts';
import type { CrashKind } from '../platform/disk.ts';
import { crashMachineStore } from '../platform/machine-store.ts';
import { processClock } from '../platform/process-clock.ts';
import { newDurableView, watchedWal } from '../records/durable-view.ts';
import { groupVoters } from '../records/machine-group.ts';
import { checkDurableQuorum } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import {
  announceFaultPoint,
  type Host,
  type NodeProcess,
  openProcesses,
  raftOf,
  type World,
} from '../world.ts';
import { delayedWal } from './delayed-wal.ts';
import { entranceOptions } from './entrances.ts';
import { logListeners, noteMembers, noteSkipToCheckpoint } from './log-listeners.ts';
import { machineOptions } from './machines.ts';
import { releaseOptions } from './releases.ts';
import { skipIfOrdered, tryOrderSkip } from './skip-operator.ts';

/** Begins a process on a host that has none. */
export function startProcess(world: World, host: Host): void {
  if (host.nodeProcess !== undefined || host.isLost) return;
  host.processCount += 1;
  const { promise: end, resolve: onEnded } = Promise.withResolvers<void>();
  const clock = processClock({
    time: world.time,
    onActivity: () => world.activeProcesses.add(nodeProcess),
    wallOffsetMs: host.wallOffsetMs,
    rate: unevenClock(world, host)?.rate ?? host.rate,
  });
  const nodeProcess: NodeProcess = {
    host,
    number: host.processCount,
    clock,
    machines: new Map(),
    machineNames: new Map(),
    logs: new Map(),
    failedMachines: new Set(),
    watches: new Map(),
    stalls: new Map(),
    sleepingPartitions: new Set(),
    restoredIndexes: new Map(),
    madeMessages: new WeakSet(),
    appendEnds: new Map(),
    end,
    onEnded,
    diskFailuresBefore: host.disk.failureCount,
    diskRefusalsBefore: host.disk.refusedCount,
    isRemoved: false,
    layers: undefined,
    node: undefined,
  };
  host.nodeProcess = nodeProcess;
  world.log.record('open', { nodeId: host.nodeId }, { nodeProcess: nodeProcess.number });
  openProcess(world, nodeProcess).catch((error: unknown) => {
    if (!clock.isDead) noteOpenFailed(world, nodeProcess, error);
  });
}

/** The clock rate and tick of a host's newest process, if the profile has uneven clocks. */
function unevenClock({ settings }: World, { nodeId, processCount }: Host) {
  if (settings.profile.hasUnevenClocks !== true) return undefined;
  const random = randomStreamOf(settings.seed, `clock ${nodeId} ${processCount}`);
  const { tickMs = 50 } = settings.nodeSettings;
  return {
    rate: oneOf(random, [0.95, 1.05]),
    settings: { tickMs: Math.max(5, Math.floor(tickMs / oneOf(random, [1, 1, 1, 2, 5]))) },
  };
}

async function openProcess(world: World, nodeProcess: NodeProcess): Promise<void> {
  const { host, clock } = nodeProcess;
  const { nodeId, disk } = host;
  if (host.entryToSkip !== undefined) await skipIfOrdered(nodeProcess);
  const hasMachines = world.settings.machines !== 'none';
  const modelOptions = world.activeModel?.nodeOptions(nodeId) ?? {};
  const transport = world.network.transport(nodeId, clock);
  const layers = await openLayers(
    {
      nodeId,
      listen: host.endpoint,
      ...(world.fleet === undefined
        ? { members: world.members, discovery: staticDiscovery(world.members) }
        : entranceOptions(world, nodeProcess)),
      partitions: world.settings.partitions,
      wal: delayedWal(world, nodeProcess, watchedWal(disk.wal(clock), host.durableView)),
      transport,
      ...(world.settings.profile.hasReleases && releaseOptions(world, nodeProcess, transport)),
      ...(hasMachines && machineOptions(world, nodeProcess)),
      clock,
      seed: randomStreamOf(world.settings.seed, `node ${nodeId} ${nodeProcess.number}`).below(
        0x7fff_ffff,
      ),
      logger: (event) => onLogEvent(world, nodeProcess, event),
      ...siteOptions(world, nodeId),
      ...(world.settings.keepsVoters && { voters: groupVoters }),
      ...(world.settings.profile.hasRegions && {
        electionPriority: drawnPriority(world.settings, nodeId),
      }),
      ...world.settings.nodeSettings,
      ...unevenClock(world, host)?.settings,
      ...modelOptions,
      ...(!hasMachines && { listeners: logListeners(world, nodeProcess, modelOptions) }),
    },
    nodeOf,
    (partitionId, event) => onTraceEvent(world, nodeProcess, partitionId, event),
    ({ replicas }) =>
      Object.assign(replicas, {
        thresholds: {
          ...drawnThresholds(world.settings.seed),
          ...(world.settings.profile.hasSpikes && drawnWindow(world.settings.seed)),
        },
        onShortcut: countShortcut.bind(undefined, world, nodeProcess),
      }),
  );
  world.storeHomes.push(layers.settings.storeHome);
  if (clock.isDead) return;
  if (disk.takeTornFound()) world.coverage.tornTail += 1;
  nodeProcess.layers = layers;
  nodeProcess.node = nodeOf(layers);
  world.activeModel?.onOpened(nodeProcess);
}

/** Handles a node that has not opened: retries, gives the host up, or reports a violation. */
function noteOpenFailed(world: World, nodeProcess: NodeProcess, error: unknown): void {
  const { host } = nodeProcess;
  const { nodeId } = host;
  world.log.record('open-failed', { nodeId }, { error: String(error) });
  endProcess(world, nodeProcess, 'kill');
  if (isKommanderError(error, 'WAL_CORRUPT') && host.expectedLoss === 'damaged') {
    world.coverage.damageFound += 1;
    loseHost(world, host);
    return;
  }
  if (isKommanderError(error, 'NODE_REMOVED')) {
    world.coverage.removedNotOpened += 1;
    retireHost(world, host);
    return;
  }
  const isWaiting = isKommanderError(error, 'NODE_WIPED') && host.expectedLoss === 'readmission';
  if (isWaiting || isKommanderError(error, 'JOIN_TIMEOUT')) {
    world.coverage.joinRepeated += 1;
    startLater(world, host, world.random.below(500));
    return;
  }
  if (world.activeModel?.expectsRefusal?.(nodeId, error) === true) {
    startLater(world, host, world.random.below(500));
    return;
  }
  if (isInjectedCorruption(host, error)) {
    loseCorruptedHost(world, host);
    return;
  }
  if (isKommanderError(error, 'WAL_FAILED') && hasDiskFailed(nodeProcess)) {
    afterDiskFailure(world, host);
    return;
  }
  if (
    isKommanderError(error, 'DISK_FULL') &&
    host.disk.refusedCount > nodeProcess.diskRefusalsBefore
  ) {
    world.coverage.openRefused += 1;
    startLater(world, host, 100 + world.random.below(2_000));
    return;
  }
  const cause = error instanceof Error ? error.cause : undefined;
  if (cause instanceof ViolationError) {
    world.violation ??= cause;
    return;
  }
  const isExpected = nodeProcess.failedMachines.size > 0 || tryOrderSkip(world, nodeProcess, error);
  if (isKommanderError(error, 'APPLY_FAILED') && isExpected) {
    afterMachineFailure(world, host);
    return;
  }
  const because = cause instanceof Error ? `\n${cause.stack ?? cause.message}` : '';
  world.violation ??= new ViolationError(
    'A node always opens on its own disk',
    `${nodeId} did not: ${String(error)}${because}`,
    undefined,
    error,
  );
}

/** Ends a process at once. */
export function endProcess(world: World, nodeProcess: NodeProcess, kind: CrashKind): void {
  const { host, clock } = nodeProcess;
  if (host.nodeProcess !== nodeProcess) return;
  const { nodeId } = host;
  const partitions = [...(nodeProcess.layers?.replicas.partitions.values() ?? [])];
  if (partitions.some(({ raft }) => isJoint(raft.confState))) world.coverage.jointAtCrash += 1;
  if (partitions.some(({ keyRange }) => keyRange.isChanging)) world.coverage.crashInStep += 1;
  if (nodeProcess.sleepingPartitions.size > 0) world.coverage.crashAsleep += 1;
  clock.kill();
  host.nodeProcess = undefined;
  host.endedAtMs = world.time.monotonicMs();
  world.network.onProcessEnd(nodeId, kind);
  const fate = host.disk.crash(kind);
  const random = randomStreamOf(world.settings.seed, `stores ${nodeId} ${nodeProcess.number}`);
  for (const store of host.machineStores.values()) crashMachineStore(store, random, kind);
  // Unsynced batches count only if the next start finds them.
  host.durableView.unsynced = [];
  if (fate === 'lost' || fate === 'torn') world.coverage.unsyncedLost += 1;
  if (fate === 'kept' && kind === 'power') world.coverage.unsyncedKept += 1;
  nodeProcess.onEnded();
  world.log.record('end', { nodeId }, { nodeProcess: nodeProcess.number, kind, fate });
}

/** Ends a process, and starts the next one on its host after `delayMs`. */
export function restartProcess(
  world: World,
  nodeProcess: NodeProcess,
  kind: CrashKind,
  delayMs: number,
): void {
  endProcess(world, nodeProcess, kind);
  startLater(world, nodeProcess.host, delayMs);
}

export function startLater(world: World, host: Host, delayMs: number): void {
  world.time.setTimer(delayMs, () => startProcess(world, host));
}

/** Gives a host up permanently: no process starts on it any more. */
export function loseHost(world: World, host: Host): void {
  if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'kill');
  host.isLost = true;
  world.log.record('lost', { nodeId: host.nodeId }, { expected: host.expectedLoss });
}

/** The process of a removed node is left running for a while, to see that it stays silent. */
export function noteRemoved(world: World, nodeProcess: NodeProcess): void {
  if (nodeProcess.isRemoved) return;
  nodeProcess.isRemoved = true;
  world.coverage.removedStopped += 1;
  nodeProcess.clock.setTimer(2 * world.settings.electionMs, () =>
    retireHost(world, nodeProcess.host),
  );
}

function retireHost(world: World, host: Host): void {
  checkRemoved(world, host);
  host.expectedLoss = undefined;
  loseHost(world, host);
}

/** Empties the disk of a host without a process. */
export function wipeHost(world: World, host: Host, random: Random): void {
  host.disk.wipe();
  // The administrator may keep the stores of the state machines while wiping the log. In a run
  // whose partitions change, a node would refuse that, so they are always cleared.
  if (random.below(2) === 0 || world.ranges !== undefined) host.machineStores.clear();
  // `durableView` is the simulator's record of what the disk holds. Earlier commits have rightly
  // counted on that, so it is kept in `durableBefore`. But a node on an older image (`outdated`)
  // has acknowledged nothing, so the record from before that image stays there.
  if (host.expectedLoss !== 'outdated') {
    host.durableBefore = { replicaId: host.replicaId, view: host.durableView };
  }
  host.durableView = newDurableView();
  host.expectedLoss = 'wiped';
}

/** Whether the error reports a snapshot that the run has corrupted on this host. */
export function isInjectedCorruption({ disk }: Host, error: unknown): boolean {
  if (!isKommanderError(error, 'WAL_CORRUPT')) return false;
  return disk.rotten().some((name) => name === error.details.snapshot);
}

/** Gives up a node that cannot continue without its corrupted snapshot. */
export function loseCorruptedHost(world: World, host: Host): void {
  world.coverage.rotRestored += 1;
  loseHost(world, host);
}

/** Restarts a process whose state machine's store has failed. The store works again afterwards. */
export function afterMachineFailure(world: World, host: Host): void {
  world.coverage.machineFailed += 1;
  if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'kill');
  startLater(world, host, 100 + world.random.below(2_000));
}

/**
 * Restarts a node that has failed, as its administrator would.
 * @throws ViolationError the run gave it no reason to fail
 */
export function replaceFailed(world: World, nodeProcess: NodeProcess): void {
  const { host, layers } = nodeProcess;
  const failure = layers?.node.failure;
  endProcess(world, nodeProcess, 'kill');
  if (failure?.code === 'WAL_FAILED' && hasDiskFailed(nodeProcess)) {
    afterDiskFailure(world, host);
    return;
  }
  if (failure?.code === 'NODE_OUTDATED' && host.expectedLoss === 'outdated') {
    world.coverage.outdatedFailed += 1;
    const random = randomStreamOf(
      world.settings.seed,
      `outdated ${host.nodeId} ${nodeProcess.number}`,
    );
    wipeHost(world, host, random);
    startLater(world, host, random.below(2_000));
    return;
  }
  if (world.activeModel?.expectsRefusal?.(host.nodeId, failure) === true) {
    startLater(world, host, world.random.below(500));
    return;
  }
  throw new ViolationError(
    'A node fails only when its disk does',
    `${host.nodeId} failed: ${failure?.message}`,
    undefined,
    failure,
  );
}

function hasDiskFailed({ host, diskFailuresBefore }: NodeProcess): boolean {
  return host.disk.failureCount > diskFailuresBefore;
}

/** A disk that fails is replaced by a good copy. */
function afterDiskFailure(world: World, host: Host): void {
  world.coverage.writeFailed += 1;
  if (host.disk.state === 'failing') host.disk.state = 'good';
  startLater(world, host, 100 + world.random.below(2_000));
}

/** The events of a node's log that each count one state of the coverage. */
const countedEvents = new Map<string, CoverageState>([
  ['checkpoint-made', 'automaticCheckpoint'],
  ['compaction-held', 'compactionHeld'],
  ['snapshot-served', 'snapshotFromMember'],
  ['time-corrected', 'timeCorrected'],
  ['timer-late', 'timerLate'],
]);

/** Records an event of a node's logger, counts it for coverage, and checks it. */
function onLogEvent(world: World, nodeProcess: NodeProcess, event: ObservedEvent): void {
  if (nodeProcess.clock.isDead) return;
  const { name, level, fields } = event;
  const { nodeId } = nodeProcess.host;
  // Leave out the cluster id: without listed members it is not seeded, so equal runs would differ.
  const { partitionId, error, clusterId: _clusterId, ...rest } = fields;
  const reported = error === undefined ? rest : { ...rest, error: textOf(error) };
  const where = typeof partitionId === 'number' ? { nodeId, partitionId } : { nodeId };
  if (level !== 'debug' || world.log.isRecording) world.log.record(name, where, reported);
  checkComparisonEvent(world, nodeProcess, event);
  if (name === 'disk-has-room') {
    world.coverage.diskFull += 1;
    world.coverage.storeReopened += nodeProcess.host.disk.takeReopenCount();
  }
  const counted = countedEvents.get(name);
  if (counted !== undefined) world.coverage[counted] += 1;
  if (name === 'snapshot-not-read') noteUnreadableSnapshot(world, nodeProcess, fields);
  if (name === 'snapshot-refused') {
    world.violation ??= new ViolationError(
      'A snapshot arrives as it was announced: a node that finds it damaged sends nothing of it',
      `${nodeId} refused one: ${textOf(reported.error)}`,
      Number(partitionId),
    );
  }
  if (name === 'replica-not-released' && nodeProcess.failedMachines.has(Number(partitionId)))
    nodeProcess.clock.defer(() => afterMachineFailure(world, nodeProcess.host));
  if (name === 'balance-step' && world.ranges !== undefined) {
    world.ranges.balancedAtMs = world.time.monotonicMs();
    world.coverage[fields.kind === 'leader' ? 'leaderBalanced' : 'replicaBalanced'] += 1;
  }
  // One step may apply several versions of the partition map, so check each as it appears.
  if (name === 'map-changed' && world.ranges !== undefined) checkMaps(world, nodeProcess);
  if (name === 'cluster-formed') nodeProcess.host.replicaId = Number(fields.replicaId);
  if (name === 'leadership-given-away' && Number(fields.stalledMs) > 0) {
    world.coverage.diskStall += 1;
  }
}

/** Called when a node finds that a snapshot which it was to send is damaged. */
function noteUnreadableSnapshot(
  world: World,
  nodeProcess: NodeProcess,
  fields: ObservedEvent['fields'],
): void {
  const { partitionId, snapshot, error } = fields;
  if (!isKommanderError(error, 'SNAPSHOT_CORRUPT')) return;
  if (!nodeProcess.host.disk.rotten().some((name) => name === snapshot)) {
    world.violation ??= new ViolationError(
      'A stored snapshot that did not rot can be read',
      `${nodeProcess.host.nodeId}: ${error.message}`,
      Number(partitionId),
    );
    return;
  }
  const raft = raftOf(nodeProcess, Number(partitionId));
  if (raft?.role === Role.leader) world.coverage.rotSent += 1;
  else world.coverage.rotServed += 1;
}

function textOf(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : JSON.stringify(error);
}

/** Records a trace event of the Raft core, and announces it to the faults that wait for it. */
function onTraceEvent(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
  event: TraceEvent,
): void {
  const { log, coverage } = world;
  const where = { nodeId: nodeProcess.host.nodeId, partitionId };
  switch (event.type) {
    case 'sent':
      if ('to' in event.message) noteMade(nodeProcess, partitionId, event.message);
      if (event.message.type !== 'installSnapshot') return;
      checkLogStart(world, nodeProcess, partitionId, event.message.snapshot);
      announceFaultPoint(world, 'sendingSnapshot', partitionId, nodeProcess);
      return;
    case 'received':
      return;
    case 'snapshotRestored':
      coverage.snapshotInstalled += 1;
      nodeProcess.restoredIndexes.set(partitionId, event.index);
      if (isTransferring(world, partitionId)) coverage.snapshotDuringTransfer += 1;
      noteSkipToCheckpoint(world, nodeProcess, partitionId, event.index);
      announceFaultPoint(world, 'restored', partitionId, nodeProcess);
      break;
    case 'roleChanged':
      if (event.role === 'candidate')
        announceFaultPoint(world, 'campaigning', partitionId, nodeProcess);
      break;
    case 'transferStarted':
      announceFaultPoint(world, 'handingOver', partitionId, nodeProcess);
      break;
    case 'transferAborted': {
      const raft = raftOf(nodeProcess, partitionId);
      // The event also reports a transfer that has succeeded, or that ended with the leadership.
      if (raft !== undefined && raft.transferElapsed >= raft.config.electionTicks) {
        coverage.transferAborted += 1;
      }
      break;
    }
    case 'committed': {
      const raft = raftOf(nodeProcess, partitionId);
      if (raft === undefined) break;
      checkDurableQuorum(world.safety, partitionId, where.nodeId, raft);
      const { pendingConfChangeIndex: changeIndex, log: raftLog } = raft;
      if (changeIndex > raftLog.appliedIndex && changeIndex <= event.commitIndex) {
        announceFaultPoint(world, 'changeCommitted', partitionId, nodeProcess);
      }
      break;
    }
    case 'confChanged':
      if (isJoint(event.confState)) {
        coverage.jointConfiguration += 1;
        announceFaultPoint(world, 'joint', partitionId, nodeProcess);
      }
      noteMembers(world, partitionId, event.confState);
      noteMembersAt(world, nodeProcess, partitionId);
      break;
    case 'ignored':
      if (!log.isRecording) return;
      log.record('core-ignored', where, { message: event.message.type, reason: event.reason });
      return;
    default:
      break;
  }
  const { type, ...fields } = event;
  log.record(`core-${type}`, where, fields);
}

function isTransferring(world: World, partitionId: PartitionId): boolean {
  return openProcesses(world).some(
    (nodeProcess) => raftOf(nodeProcess, partitionId)?.transferee !== undefined,
  );
}

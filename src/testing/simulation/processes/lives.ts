// The processes of a simulated cluster: how they start on a seat's disk, what they report, and how
// they end. A failed process is restarted, as an operator would do.

import { isKommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { staticDiscovery } from '../../../discovery/static.ts';
import { nodeOf } from '../../../node/node.ts';
import { openLayers } from '../../../node/opening.ts';
import type { ObservedEvent } from '../../../ports/observer.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isJoint } from '../../../raft/membership.ts';
import type { TraceEvent } from '../../../raft/trace.ts';
import { Role } from '../../../raft/types.ts';
import { checkComparisonEvent } from '../checks/comparison.ts';
import { checkRemoved } from '../checks/fleet.ts';
import { siteOptions } from '../checks/placement.ts';
import { checkMaps } from '../checks/ranges.ts';
import type { CoverageState } from '../plan/coverage.ts';
import { oneOf, streamOf } from '../plan/options.ts';
import type { CrashKind } from '../platform/disk.ts';
import { crashStates } from '../platform/machine-store.ts';
import { processClock } from '../platform/process-clock.ts';
import { newDurableView, watchedWal } from '../records/durable-view.ts';
import { checkDurableQuorum } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import { type Life, openLives, raftOf, type Seat, tellMoment, type World } from '../world.ts';
import { delayedWal } from './delayed-wal.ts';
import { entranceOptions } from './entrances.ts';
import { logListeners, machineOptions, noteJump, noteMembers } from './machines.ts';
import { skipIfOrdered, tryOrderSkip } from './skip-operator.ts';

/** Begins a process on a seat that has none. */
export function beginLife(world: World, seat: Seat): void {
  if (seat.life !== undefined || seat.isLost) return;
  seat.livesCount += 1;
  const { promise: end, resolve: ended } = Promise.withResolvers<void>();
  const clock = processClock({
    time: world.time,
    touched: () => world.touched.add(life),
    wallOffsetMs: seat.wallOffsetMs,
    rate: unevenClock(world, seat)?.rate ?? seat.rate,
  });
  const life: Life = {
    seat,
    number: seat.livesCount,
    clock,
    machines: new Map(),
    machineNames: new Map(),
    logs: new Map(),
    failedMachines: new Set(),
    watches: new Map(),
    stalls: new Map(),
    sleepers: new Set(),
    restoredIndexes: new Map(),
    end,
    ended,
    diskFailuresBefore: seat.disk.failureCount,
    diskRefusalsBefore: seat.disk.refusedCount,
    isRemoved: false,
    host: undefined,
    node: undefined,
  };
  seat.life = life;
  world.log.note('open', { nodeId: seat.nodeId }, { life: life.number });
  openLife(world, life).catch((error: unknown) => {
    if (!clock.isDead) noteOpenFailed(world, life, error);
  });
}

/** The clock rate and tick of a seat's newest process, if the profile has uneven clocks. */
function unevenClock({ settings }: World, { nodeId, livesCount }: Seat) {
  if (settings.profile.hasUnevenClocks !== true) return undefined;
  const random = streamOf(settings.seed, `clock ${nodeId} ${livesCount}`);
  const { tickMs = 50 } = settings.nodeSettings;
  return {
    rate: oneOf(random, [0.95, 1.05]),
    settings: { tickMs: Math.max(5, Math.floor(tickMs / oneOf(random, [1, 1, 1, 2, 5]))) },
  };
}

async function openLife(world: World, life: Life): Promise<void> {
  const { seat, clock } = life;
  const { nodeId, disk } = seat;
  if (seat.entryToSkip !== undefined) await skipIfOrdered(life);
  const host = await openLayers(
    {
      nodeId,
      listen: seat.endpoint,
      ...(world.fleet === undefined
        ? { members: world.members, discovery: staticDiscovery(world.members) }
        : entranceOptions(world, life)),
      partitions: world.settings.partitions,
      wal: delayedWal(world, life, watchedWal(disk.wal(clock), seat.durable)),
      transport: world.network.transport(nodeId, clock),
      ...(world.settings.machines === 'none'
        ? { listeners: logListeners(world, life) }
        : machineOptions(world, life)),
      clock,
      seed: streamOf(world.settings.seed, `node ${nodeId} ${life.number}`).below(0x7fff_ffff),
      logger: (event) => observed(world, life, event),
      ...siteOptions(world, nodeId),
      ...world.settings.nodeSettings,
      ...unevenClock(world, seat)?.settings,
      ...world.play?.nodeOptions(nodeId),
    },
    nodeOf,
    (partitionId, event) => traced(world, life, partitionId, event),
  );
  if (clock.isDead) return;
  if (disk.takeTornFound()) world.coverage.tornTail += 1;
  life.host = host;
  life.node = nodeOf(host);
  world.play?.opened(life);
}

function noteOpenFailed(world: World, life: Life, error: unknown): void {
  const { seat } = life;
  const { nodeId } = seat;
  world.log.note('open-failed', { nodeId }, { error: String(error) });
  endLife(world, life, 'kill');
  if (isKommanderError(error, 'WAL_CORRUPT') && seat.expected === 'damaged') {
    world.coverage.damageFound += 1;
    loseSeat(world, seat);
    return;
  }
  if (isKommanderError(error, 'NODE_REMOVED')) {
    world.coverage.removedNotOpened += 1;
    retireSeat(world, seat);
    return;
  }
  const isWaiting = isKommanderError(error, 'NODE_WIPED') && seat.expected === 'readmission';
  if (isWaiting || isKommanderError(error, 'JOIN_TIMEOUT')) {
    world.coverage.joinRepeated += 1;
    beginLater(world, seat, world.random.below(500));
    return;
  }
  if (isRot(seat, error)) {
    noteRotten(world, seat);
    return;
  }
  if (isKommanderError(error, 'WAL_FAILED') && hasDiskFailed(life)) {
    afterDiskFailure(world, seat);
    return;
  }
  if (isKommanderError(error, 'DISK_FULL') && seat.disk.refusedCount > life.diskRefusalsBefore) {
    world.coverage.openRefused += 1;
    beginLater(world, seat, 100 + world.random.below(2_000));
    return;
  }
  const cause = error instanceof Error ? error.cause : undefined;
  if (cause instanceof ViolationError) {
    world.violation ??= cause;
    return;
  }
  const isExpected = life.failedMachines.size > 0 || tryOrderSkip(world, life, error);
  if (isKommanderError(error, 'APPLY_FAILED') && isExpected) {
    afterMachineFailure(world, seat);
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
export function endLife(world: World, life: Life, kind: CrashKind): void {
  const { seat, clock } = life;
  if (seat.life !== life) return;
  const { nodeId } = seat;
  const partitions = [...(life.host?.replicas.partitions.values() ?? [])];
  if (partitions.some(({ raft }) => isJoint(raft.confState))) world.coverage.jointAtCrash += 1;
  if (partitions.some(({ ranging }) => ranging.isChanging)) world.coverage.crashInStep += 1;
  if (life.sleepers.size > 0) world.coverage.crashAsleep += 1;
  clock.kill();
  seat.life = undefined;
  seat.endedAtMs = world.time.monotonicMs();
  world.network.died(nodeId, kind);
  const fate = seat.disk.crash(kind);
  const random = streamOf(world.settings.seed, `stores ${nodeId} ${life.number}`);
  for (const store of seat.machineStores.values()) crashStates(store, random, kind);
  // Unsynced batches count only if the next start finds them.
  seat.durable.unsynced = [];
  if (fate === 'lost' || fate === 'torn') world.coverage.unsyncedLost += 1;
  if (fate === 'kept' && kind === 'power') world.coverage.unsyncedKept += 1;
  life.ended();
  world.log.note('end', { nodeId }, { life: life.number, kind, fate });
}

/** Ends a process, and starts the next one on its seat after `delayMs`. */
export function restartLife(world: World, life: Life, kind: CrashKind, delayMs: number): void {
  endLife(world, life, kind);
  beginLater(world, life.seat, delayMs);
}

export function beginLater(world: World, seat: Seat, delayMs: number): void {
  world.time.setTimer(delayMs, () => beginLife(world, seat));
}

/** Gives a seat up permanently: no process starts on it any more. */
export function loseSeat(world: World, seat: Seat): void {
  if (seat.life !== undefined) endLife(world, seat.life, 'kill');
  seat.isLost = true;
  world.log.note('lost', { nodeId: seat.nodeId }, { expected: seat.expected });
}

/** The process of a removed node is left running for a while, to see that it stays silent. */
export function noteRemoved(world: World, life: Life): void {
  if (life.isRemoved) return;
  life.isRemoved = true;
  world.coverage.removedStopped += 1;
  life.clock.setTimer(2 * world.settings.electionMs, () => retireSeat(world, life.seat));
}

function retireSeat(world: World, seat: Seat): void {
  checkRemoved(world, seat);
  seat.expected = undefined;
  loseSeat(world, seat);
}

/** Empties the disk of a seat without a process. */
export function emptySeat(world: World, seat: Seat, random: Random): void {
  seat.disk.wipe();
  // The operator may keep the stores of state machines, except where partitions change: a node
  // refuses that.
  if (random.below(2) === 0 || world.ranges !== undefined) seat.machineStores.clear();
  // A node on an older image has acknowledged nothing, so the view of its former disk stays.
  if (seat.expected !== 'outdated') {
    seat.durableBefore = { replicaId: seat.replicaId, view: seat.durable };
  }
  seat.durable = newDurableView();
  seat.expected = 'wiped';
}

/** Whether the error reports a snapshot that the run has corrupted on this seat. */
export function isRot({ disk }: Seat, error: unknown): boolean {
  if (!isKommanderError(error, 'WAL_CORRUPT')) return false;
  return disk.rotten().some((name) => name === error.details.snapshot);
}

/** Gives up a node that cannot continue without its corrupted snapshot. */
export function noteRotten(world: World, seat: Seat): void {
  world.coverage.rotRestored += 1;
  loseSeat(world, seat);
}

/** Restarts a process whose state machine's store has failed. The store works again afterwards. */
export function afterMachineFailure(world: World, seat: Seat): void {
  world.coverage.machineFailed += 1;
  if (seat.life !== undefined) endLife(world, seat.life, 'kill');
  beginLater(world, seat, 100 + world.random.below(2_000));
}

/**
 * Restarts a node that has failed, as its operator would.
 * @throws ViolationError the run gave it no reason to fail
 */
export function replaceFailed(world: World, life: Life): void {
  const { seat, host } = life;
  const failure = host?.node.failure;
  endLife(world, life, 'kill');
  if (failure?.code === 'WAL_FAILED' && hasDiskFailed(life)) {
    afterDiskFailure(world, seat);
    return;
  }
  if (failure?.code === 'NODE_OUTDATED' && seat.expected === 'outdated') {
    world.coverage.outdatedFailed += 1;
    const random = streamOf(world.settings.seed, `outdated ${seat.nodeId} ${life.number}`);
    emptySeat(world, seat, random);
    beginLater(world, seat, random.below(2_000));
    return;
  }
  throw new ViolationError(
    'A node fails only when its disk does',
    `${seat.nodeId} failed: ${failure?.message}`,
    undefined,
    failure,
  );
}

function hasDiskFailed({ seat, diskFailuresBefore }: Life): boolean {
  return seat.disk.failureCount > diskFailuresBefore;
}

/** A disk that fails is replaced by a good copy. */
function afterDiskFailure(world: World, seat: Seat): void {
  world.coverage.writeFailed += 1;
  if (seat.disk.state === 'failing') seat.disk.state = 'good';
  beginLater(world, seat, 100 + world.random.below(2_000));
}

/** The events of a node's log that each count one state of the coverage. */
const countedEvents = new Map<string, CoverageState>([
  ['checkpoint-made', 'automaticCheckpoint'],
  ['compaction-held', 'compactionHeld'],
  ['snapshot-served', 'snapshotFromMember'],
  ['time-corrected', 'timeCorrected'],
  ['timer-late', 'timerLate'],
]);

function observed(world: World, life: Life, event: ObservedEvent): void {
  if (life.clock.isDead) return;
  const { name, level, fields } = event;
  const { nodeId } = life.seat;
  // The id of a cluster without listed members is truly random.
  const { partitionId, error, clusterId: _clusterId, ...rest } = fields;
  const reported = error === undefined ? rest : { ...rest, error: textOf(error) };
  const where = typeof partitionId === 'number' ? { nodeId, partitionId } : { nodeId };
  if (level !== 'debug' || world.log.isRecording) world.log.note(name, where, reported);
  checkComparisonEvent(world, life, event);
  if (name === 'disk-has-room') {
    world.coverage.diskFull += 1;
    world.coverage.storeReopened += life.seat.disk.takeReopenCount();
  }
  const counted = countedEvents.get(name);
  if (counted !== undefined) world.coverage[counted] += 1;
  if (name === 'snapshot-not-read') noteNotRead(world, life, fields);
  if (name === 'snapshot-refused') {
    world.violation ??= new ViolationError(
      'A snapshot arrives as it was announced: a node that finds it damaged sends nothing of it',
      `${nodeId} refused one: ${textOf(reported.error)}`,
      Number(partitionId),
    );
  }
  if (name === 'replica-not-released' && life.failedMachines.has(Number(partitionId)))
    life.clock.defer(() => afterMachineFailure(world, life.seat));
  if (name === 'balance-step' && world.ranges !== undefined) {
    world.ranges.balancedAtMs = world.time.monotonicMs();
    world.coverage[fields.kind === 'leader' ? 'leaderBalanced' : 'replicaBalanced'] += 1;
  }
  // One step may bring several versions.
  if (name === 'map-changed' && world.ranges !== undefined) checkMaps(world, life);
  if (name === 'cluster-formed') life.seat.replicaId = Number(fields.replicaId);
  if (name === 'leadership-given-away' && Number(fields.stalledMs) > 0) {
    world.coverage.diskStall += 1;
  }
}

/** Called when a node finds that a snapshot which it was to send is damaged. */
function noteNotRead(world: World, life: Life, fields: ObservedEvent['fields']): void {
  const { partitionId, snapshot, error } = fields;
  if (!isKommanderError(error, 'SNAPSHOT_CORRUPT')) return;
  if (!life.seat.disk.rotten().some((name) => name === snapshot)) {
    world.violation ??= new ViolationError(
      'A stored snapshot that did not rot can be read',
      `${life.seat.nodeId}: ${error.message}`,
      Number(partitionId),
    );
    return;
  }
  const raft = raftOf(life, Number(partitionId));
  if (raft?.role === Role.leader) world.coverage.rotSent += 1;
  else world.coverage.rotServed += 1;
}

function textOf(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : JSON.stringify(error);
}

function traced(world: World, life: Life, partitionId: PartitionId, event: TraceEvent): void {
  const { log, coverage } = world;
  const where = { nodeId: life.seat.nodeId, partitionId };
  switch (event.type) {
    case 'sent':
    case 'received':
      return;
    case 'snapshotRestored':
      coverage.snapshotInstalled += 1;
      life.restoredIndexes.set(partitionId, event.index);
      if (isTransferring(world, partitionId)) coverage.snapshotDuringTransfer += 1;
      noteJump(world, life, partitionId, event.index);
      tellMoment(world, 'restored', partitionId, life);
      break;
    case 'transferStarted':
      tellMoment(world, 'handingOver', partitionId, life);
      break;
    case 'transferAborted': {
      const raft = raftOf(life, partitionId);
      // The event also reports a transfer that has succeeded, or that ended with the leadership.
      if (raft !== undefined && raft.transferElapsed >= raft.config.electionTicks) {
        coverage.transferAborted += 1;
      }
      break;
    }
    case 'committed': {
      const raft = raftOf(life, partitionId);
      if (raft === undefined) break;
      checkDurableQuorum(world.safety, partitionId, where.nodeId, raft);
      const { pendingConfChangeIndex: changeIndex, log: raftLog } = raft;
      if (changeIndex > raftLog.appliedIndex && changeIndex <= event.commitIndex) {
        tellMoment(world, 'changeCommitted', partitionId, life);
      }
      break;
    }
    case 'confChanged':
      if (isJoint(event.confState)) {
        coverage.jointConfiguration += 1;
        tellMoment(world, 'joint', partitionId, life);
      }
      noteMembers(world, partitionId, event.confState);
      break;
    case 'ignored':
      if (!log.isRecording) return;
      log.note('core-ignored', where, { message: event.message.type, reason: event.reason });
      return;
    default:
      break;
  }
  const { type, ...fields } = event;
  log.note(`core-${type}`, where, fields);
}

function isTransferring(world: World, partitionId: PartitionId): boolean {
  return openLives(world).some((life) => raftOf(life, partitionId)?.transferee !== undefined);
}

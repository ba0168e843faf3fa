// Makes the state machines of a simulated node. Each is the user's machine inside a
// `watchedMachine`, which checks what it is given and adds delays and failures; this file connects
// that wrapper with the simulation (`world`). The machine's state is in memory, or in a simulated
// store that outlives the process.
//
// A run may also have no state machines. The node's listeners then check the entries instead
// (`logListeners`).
//
// `activeModel` is a test that brings its own machine or checks. `coverage` counts the situations
// that the run has reached.

import { must } from '../../../base/assert.ts';
import { invalidArgument } from '../../../base/errors.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import type { NodeListeners } from '../../../node/shared/api/node.ts';
import type { NodeOptions } from '../../../node/shared/api/options.ts';
import type { CommittedEntry, MachineFactory, StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { membersOf } from '../../../raft/membership.ts';
import type { ConfState, LogIndex } from '../../../raft/types.ts';
import { instanceOf } from '../../../services/machine.ts';
import { checkCounted, checkRangeDeletion } from '../checks/ranges.ts';
import { newTally } from '../checks/tally.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import type { MachineWork } from '../platform/machine-on-disk.ts';
import { type MachineStore, newMachineStore } from '../platform/machine-store.ts';
import { lastAppliedPosition } from '../records/applied-order.ts';
import type { MachineName } from '../records/names.ts';
import { partitionRecord } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import { type WatchedLog, watchedLog } from '../records/watched-log.ts';
import { type MachineFate, watchedMachine } from '../records/watched-machine.ts';
import { isFixed, type NodeProcess, type World } from '../world.ts';

/** The options that give a new process its machines. */
export function machineOptions(
  world: World,
  nodeProcess: NodeProcess,
): Pick<NodeOptions, 'stateMachine' | 'machines'> {
  const factoryOf =
    (name: MachineName): MachineFactory =>
    (partitionId) => {
      nodeProcess.machineNames.set(partitionId, name);
      return machineOf(world, nodeProcess, partitionId);
    };
  // A run with named machines has two: one for the keys with an even hash, and one for the others.
  const [even, odd] = [factoryOf('even'), factoryOf('odd')];
  const names = world.ranges?.names;
  if (names === undefined) return { stateMachine: even };
  nodeProcess.namedMachines = { even, odd };
  return {
    machines: nodeProcess.namedMachines,
    ...(names.hasStateMachine && { stateMachine: even }),
  };
}

function machineOf(world: World, nodeProcess: NodeProcess, partitionId: PartitionId): StateMachine {
  const { settings, coverage, invariant } = world;
  const { nodeId } = nodeProcess.host;
  const streamName = `${nodeId} ${nodeProcess.number} ${partitionId}`;
  const random = randomStreamOf(settings.seed, `machine ${streamName}`);
  const { order } = partitionRecord(world.safety, partitionId);
  const inner = world.activeModel?.machine(partitionId, nodeId) ?? world.makeMachine(partitionId);
  if (inner.openReplicaStore !== undefined)
    throw invalidArgument(
      'stateMachine',
      "a simulation has no real disk for openReplicaStore(); give it a machine in memory, with machines: 'onDisk'",
    );
  // A machine with a temporary database gets no simulated store: the node never calls
  // `appliedIndex` on such a machine, and so would not call it on the wrapper either.
  const hasStore = !isFixed(world, partitionId) && instanceOf(inner)?.store === undefined;
  const store = hasStore ? storeOf(world, nodeProcess, partitionId) : undefined;
  const isAltered = (): boolean => world.activeModel?.isAltered(inner) === true;
  const watched = watchedMachine({
    inner,
    // Where partitions split and merge, a tally counts the writes of each key hash as part of the
    // state. That reveals a state that is lost, outdated or in the wrong partition.
    tally:
      world.ranges === undefined || isFixed(world, partitionId)
        ? undefined
        : newTally(world, inner, {
            onCounted: (entry, count) => checkCounted(world, nodeProcess, entry, count),
            onRangeDeleted: () => checkRangeDeletion(world, nodeProcess, partitionId),
          }),
    order,
    clock: nodeProcess.clock,
    delayMs() {
      const stallMs = (nodeProcess.stalls.get(partitionId) ?? 0) - world.time.monotonicMs();
      if (stallMs > 0) return Math.ceil(stallMs);
      return settings.applyMsMax === 0 ? 0 : random.below(settings.applyMsMax + 1);
    },
    stallEnd: () => world.trial?.whenHealed,
    // How the machine produces its snapshots.
    snapshotMode: oneOf(randomStreamOf(settings.seed, `giving ${streamName}`), [
      'whole',
      'inPieces',
      'concurrently',
      'captured',
    ]),
    // About a third of the nodes get no `copyRange`, so that clusters mix both ways to move a
    // range.
    tallyOf:
      randomStreamOf(settings.seed, `copying ${nodeId}`).below(3) === 0
        ? undefined
        : (source) =>
            [...nodeProcess.machines.values()].find(({ machine }) => machine === source)?.tally,
    store,
    random: randomStreamOf(settings.seed, `store ${streamName}`),
    faultAt: (work) =>
      fateOf(world, nodeProcess, { partitionId, work, isOnDisk: store !== undefined }),
    onOpened: (index) => noteOpened(world, nodeProcess, partitionId, index),
    onSnapshot(index) {
      const applying = nodeProcess.layers?.replicas.partitions.get(partitionId)?.applyState;
      if (index > (applying?.lastApplied ?? index)) coverage.snapshotAhead += 1;
    },
    isAltered,
    stopsAll: world.activeModel?.stopsAll,
    failsAt: world.activeModel?.failsAt,
    digests() {
      coverage.digestGiven += 1;
      if (isAltered()) world.alteredDigests.add(`${partitionId} ${nodeId}`);
    },
    snapshotPadding: () => world.trial?.paddings.get(partitionId) ?? settings.snapshotPadding,
    invariant: invariant === undefined ? undefined : (inner) => invariant(inner, partitionId),
    entriesRestored: (count) => {
      coverage.restoredEntries += count;
    },
    nextLogicalTime: () => world.nextLogicalTime++,
  });
  nodeProcess.machines.set(partitionId, watched);
  return watched.machine;
}

function storeOf(
  { settings }: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
): MachineStore | undefined {
  const { machines, seed } = settings;
  const isMixedOnDisk =
    machines === 'mixed' && randomStreamOf(seed, `machine of ${partitionId}`).below(2) === 0;
  if (machines !== 'onDisk' && !isMixedOnDisk) return undefined;
  const { machineStores } = nodeProcess.host;
  const store = machineStores.get(partitionId) ?? newMachineStore();
  machineStores.set(partitionId, store);
  return store;
}

/** Decides whether a planned failure hits this step of a machine's work. */
function fateOf(
  world: World,
  nodeProcess: NodeProcess,
  at: {
    readonly partitionId: PartitionId;
    readonly work: MachineWork;
    readonly isOnDisk: boolean;
  },
): MachineFate {
  const { partitionId, work, isOnDisk } = at;
  // Only a machine with a store can fail; any machine can die.
  const failure = world.machineFaults.find(
    (planned) => planned.work === work && (planned.fate === 'dies' || isOnDisk),
  );
  if (failure === undefined || nodeProcess.clock.isDead) return 'goesOn';
  failure.stepsBefore -= 1;
  if (failure.stepsBefore >= 0) return 'goesOn';
  const { fate } = failure;
  world.machineFaults.splice(world.machineFaults.indexOf(failure), 1);
  world.log.record(
    'machine-trouble',
    { nodeId: nodeProcess.host.nodeId, partitionId },
    { work, fate },
  );
  if (fate === 'fails') nodeProcess.failedMachines.add(partitionId);
  else failure.die(nodeProcess);
  return fate;
}

/** Counts at a start whether a machine's store is ahead of its node's log or behind it. */
function noteOpened(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
  index: LogIndex,
): void {
  const { host } = nodeProcess;
  const { coverage, safety } = world;
  const stored = host.durableView.partitions.get(partitionId);
  const store = must(host.machineStores.get(partitionId), 'the machine has a store');
  if (stored === undefined) return;
  const knownIndex = Math.max(stored.hardState.commitIndex, stored.base.index);
  if (index > knownIndex) coverage.machineAhead += 1;
  if (index < lastAppliedPosition(partitionRecord(safety, partitionId).order, knownIndex).index) {
    coverage.machineBehind += 1;
  }
  if (store.isEmptied) coverage.restoreInterrupted += 1;
  store.isEmptied = false;
}

/** A named log that is created while a process runs has no `restoreStarted` there. */
function logOf(
  { namedLogs, settings, safety }: World,
  { logs }: NodeProcess,
  partitionId: PartitionId,
): WatchedLog | undefined {
  const isNamed = namedLogs !== undefined && partitionId > settings.partitions;
  if (isNamed && settings.machines === 'none' && !logs.has(partitionId))
    logs.set(partitionId, watchedLog(partitionRecord(safety, partitionId).order));
  return logs.get(partitionId);
}

/** The listeners that check the entries of a node without state machines, and those of a model. */
export function logListeners(
  world: World,
  nodeProcess: NodeProcess,
  { listeners, savedIndex }: Partial<NodeOptions>,
): NodeListeners {
  const { host, logs } = nodeProcess;
  const onEntry = ({ entry }: { readonly entry: CommittedEntry }): void => {
    const log = logOf(world, nodeProcess, entry.partitionId);
    if (nodeProcess.clock.isDead) return;
    const listener = listeners?.[entry.restored ? 'entryRestored' : 'entryReplicated'];
    if (log === undefined) return listener?.({ entry });
    if (entry.restored) world.coverage.restoredEntries += 1;
    try {
      log.checkDelivered(entry, world.nextLogicalTime++);
      world.activeModel?.onDelivered(entry);
      listener?.({ entry });
    } catch (error) {
      // The node would treat a thrown violation as a failure of the listener.
      if (!(error instanceof ViolationError)) throw error;
      world.violation ??= error;
    }
  };
  return {
    ...listeners,
    restoreStarted({ partitionId }) {
      if (partitionId === 0) return;
      const log = watchedLog(partitionRecord(world.safety, partitionId).order);
      const stored = host.durableView.partitions.get(partitionId);
      // A named log delivers all that it keeps.
      const isNamed = world.namedLogs?.records.has(partitionId) === true;
      const startIndex = (isNamed ? stored?.compactedIndex : stored?.base.index) ?? 0;
      log.begin(Number(savedIndex?.(partitionId) ?? startIndex));
      logs.set(partitionId, log);
    },
    entryRestored: onEntry,
    entryReplicated: onEntry,
  };
}

/**
 * Notes the nodes that a configuration lacks, for `noteSkipToCheckpoint`. Compaction does not wait
 * for them, so one that becomes a member again may legitimately miss entries.
 */
export function noteMembers(world: World, partitionId: PartitionId, confState: ConfState): void {
  const members = new Set(membersOf(confState));
  for (const { nodeId, replicaId } of world.hosts.values()) {
    if (!members.has(replicaId)) world.formerMembers.add(`${partitionId} ${nodeId}`);
  }
}

/**
 * Called when a log without a state machine skips to a checkpoint, so that its listeners miss
 * entries.
 */
export function noteSkipToCheckpoint(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
  index: LogIndex,
): void {
  const log = logOf(world, nodeProcess, partitionId);
  if (log === undefined) return;
  // A program that tells what it has saved must miss nothing.
  if (nodeProcess.layers?.settings.savedIndex !== undefined) return;
  log.skipToSnapshot(index);
  world.coverage.logOnlySkipped += 1;
  const { nodeId, durableBefore } = nodeProcess.host;
  const isAllowed =
    world.namedLogs?.records.has(partitionId) ||
    world.settings.nodeSettings.logOnlyCompaction === 'checkpoint' ||
    durableBefore !== undefined ||
    world.formerMembers.has(`${partitionId} ${nodeId}`);
  if (isAllowed) return;
  world.violation ??= new ViolationError(
    'A log without a machine is compacted no further than all its members have stored it, unless told otherwise',
    `${nodeId}, a member all the time, was told to continue after entry ${index}`,
    partitionId,
  );
}

/** Counts the compactions of a log without a state machine, and those that were held back. */
export function noteLogOnly(world: World, nodeProcess: NodeProcess, partition: Partition): void {
  const log = logOf(world, nodeProcess, partition.id);
  if (log === undefined) return;
  const { coverage } = world;
  const { compactedIndex } = partition.raft.log;
  const isJump = compactedIndex === nodeProcess.restoredIndexes.get(partition.id);
  const isShorter = compactedIndex > (log.compactedIndex ?? compactedIndex);
  if (isShorter && !isJump) coverage.logOnlyCompacted += 1;
  log.compactedIndex = compactedIndex;
  const isHeld = partition.retention.limitedBy === 'slowestReplica';
  if (isHeld && !log.isHeld) coverage.logOnlyHeld += 1;
  log.isHeld = isHeld;
}

// Makes the state machines of a simulated node. Each is the user's machine inside a
// `watchedMachine`, which checks what it is given and adds delays and failures; this file connects
// that wrapper with the simulation (`world`). The machine's state is in memory, or in a simulated
// store that outlives the process. For a run without state machines, see `log-listeners.ts`.
//
// `activeModel` is a test that brings its own machine or checks. `coverage` counts the situations
// that the run has reached.

import { must } from '../../../base/assert.ts';
import { invalidArgument } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import type { NodeOptions } from '../../../node/shared/api/options.ts';
import type { MachineFactory, StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { instanceOf } from '../../../services/machine.ts';
import { checkCounted, checkRangeDeletion } from '../checks/ranges.ts';
import { newTally } from '../checks/tally.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import type { MachineWork } from '../platform/machine-on-disk.ts';
import { type MachineStore, newMachineStore } from '../platform/machine-store.ts';
import { lastAppliedPosition } from '../records/applied-order.ts';
import type { MachineName } from '../records/names.ts';
import { partitionRecord } from '../records/safety.ts';
import { type MachineFate, type WatchOptions, watchedMachine } from '../records/watched-machine.ts';
import { isFixed, type NodeProcess, type World } from '../world.ts';

/** The replica for which a machine is made. */
interface Replica {
  readonly nodeProcess: NodeProcess;
  readonly partitionId: PartitionId;
  /** The user's machine. */
  readonly inner: StateMachine;
}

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
  const { order } = partitionRecord(world.safety, partitionId);
  const { nodeId } = nodeProcess.host;
  const inner = world.activeModel?.machine(partitionId, nodeId) ?? world.makeMachine(partitionId);
  if (inner.openReplicaStore !== undefined)
    throw invalidArgument(
      'stateMachine',
      "a simulation has no real disk for openReplicaStore(); give it a machine in memory, with machines: 'onDisk'",
    );
  const replica: Replica = { nodeProcess, partitionId, inner };
  const watched = watchedMachine({
    inner,
    order,
    ...storeOptions(world, replica),
    ...rangeOptions(world, replica),
    ...delayOptions(world, replica),
    ...snapshotOptions(world, replica),
    ...checkOptions(world, replica),
  });
  nodeProcess.machines.set(partitionId, watched);
  return watched.machine;
}

/** Where the machine keeps its state, and the failures of its work. */
function storeOptions(
  world: World,
  replica: Replica,
): Pick<WatchOptions, 'store' | 'random' | 'faultAt' | 'onOpened'> {
  const { nodeProcess, partitionId, inner } = replica;
  // A machine with a temporary database gets no simulated store: the node never calls
  // `appliedIndex` on such a machine, and so would not call it on the wrapper either.
  const hasStore = !isFixed(world, partitionId) && instanceOf(inner)?.store === undefined;
  const store = hasStore ? storeOf(world, nodeProcess, partitionId) : undefined;
  return {
    store,
    random: randomOf(world, replica, 'store'),
    faultAt: (work) =>
      fateOf(world, nodeProcess, { partitionId, work, isOnDisk: store !== undefined }),
    onOpened: (index) => noteOpened(world, nodeProcess, partitionId, index),
  };
}

/**
 * Where partitions split and merge, a tally counts the writes of each key hash as part of the
 * state. That reveals a state that is lost, outdated or in the wrong partition.
 */
function rangeOptions(
  world: World,
  { nodeProcess, partitionId, inner }: Replica,
): Pick<WatchOptions, 'tally' | 'tallyOf'> {
  const hasTally = world.ranges !== undefined && !isFixed(world, partitionId);
  // About a third of the nodes get no `copyRange`, so that clusters mix both ways to move a range.
  const hasCopyRange =
    randomStreamOf(world.settings.seed, `copying ${nodeProcess.host.nodeId}`).below(3) !== 0;
  return {
    tally: hasTally
      ? newTally(world, inner, {
          onCounted: (entry, count) => checkCounted(world, nodeProcess, entry, count),
          onRangeDeleted: () => checkRangeDeletion(world, nodeProcess, partitionId),
        })
      : undefined,
    tallyOf: hasCopyRange
      ? (source) =>
          [...nodeProcess.machines.values()].find(({ machine }) => machine === source)?.tally
      : undefined,
  };
}

/** How long the machine's work takes: a random time, or until a stall is over. */
function delayOptions(
  world: World,
  replica: Replica,
): Pick<WatchOptions, 'clock' | 'delayMs' | 'stallEnd'> {
  const { settings } = world;
  const { nodeProcess, partitionId } = replica;
  const random = randomOf(world, replica, 'machine');
  return {
    clock: nodeProcess.clock,
    delayMs() {
      const stallMs = (nodeProcess.stalls.get(partitionId) ?? 0) - world.time.monotonicMs();
      if (stallMs > 0) return Math.ceil(stallMs);
      return settings.applyMsMax === 0 ? 0 : random.below(settings.applyMsMax + 1);
    },
    stallEnd: () => world.trial?.whenHealed,
  };
}

/** How the machine produces its snapshots. */
function snapshotOptions(
  world: World,
  replica: Replica,
): Pick<WatchOptions, 'snapshotMode' | 'snapshotPadding' | 'onSnapshot'> {
  const { settings, coverage } = world;
  const { nodeProcess, partitionId } = replica;
  const random = randomOf(world, replica, 'giving');
  return {
    snapshotMode: oneOf(random, ['whole', 'inPieces', 'concurrently', 'captured']),
    snapshotPadding: () => world.trial?.paddings.get(partitionId) ?? settings.snapshotPadding,
    onSnapshot(index) {
      const applying = nodeProcess.layers?.replicas.partitions.get(partitionId)?.applyState;
      if (index > (applying?.lastApplied ?? index)) coverage.snapshotAhead += 1;
    },
  };
}

/** What the wrapper checks and records, and the damage that a model does on purpose. */
function checkOptions(world: World, { nodeProcess, partitionId, inner }: Replica) {
  const { coverage, invariant } = world;
  const isAltered = (): boolean => world.activeModel?.isAltered(inner) === true;
  return {
    invariant: invariant === undefined ? undefined : (machine) => invariant(machine, partitionId),
    nextLogicalTime: () => world.nextLogicalTime++,
    entriesRestored(count) {
      coverage.restoredEntries += count;
    },
    digests() {
      coverage.digestGiven += 1;
      if (isAltered()) world.alteredDigests.add(`${partitionId} ${nodeProcess.host.nodeId}`);
    },
    isAltered,
    stopsAll: world.activeModel?.stopsAll,
    failsAt: world.activeModel?.failsAt,
  } satisfies Partial<WatchOptions>;
}

/** Each purpose has its own stream, so that one more draw for it changes no other. */
function randomOf(world: World, { nodeProcess, partitionId }: Replica, purpose: string): Random {
  const name = `${purpose} ${nodeProcess.host.nodeId} ${nodeProcess.number} ${partitionId}`;
  return randomStreamOf(world.settings.seed, name);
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

// The world is the whole state of one simulated cluster: its hosts, the time, the network, and the
// records that an observer outside the nodes keeps. A host is a disk with the process that runs on
// it. `processes/node-processes.ts` starts and ends the processes.

import { inspect } from 'node:util';
import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { Parts } from '../../base/parts.ts';
import type { Random } from '../../base/random.ts';
import type { Layers } from '../../node/layers.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import type {
  CommittedEntry,
  KeyRange,
  MachineFactory,
  StateMachine,
} from '../../ports/state-machine.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Raft } from '../../raft/recording/input-recorder.ts';
import { type LogIndex, type PeerMessage, type ReplicaId, Role } from '../../raft/types.ts';
import type { StoreHome } from '../../services/instance.ts';
import type { VirtualClock } from '../virtual-clock.ts';
import type { Coverage } from './plan/coverage.ts';
import type { SimulationSettings } from './plan/options.ts';
import type { SimulatedDisk } from './platform/disk.ts';
import type { MachineWork } from './platform/machine-on-disk.ts';
import type { MachineStore } from './platform/machine-store.ts';
import type { LinkQuality, SimulatedNetwork } from './platform/network.ts';
import type { ProcessClock } from './platform/process-clock.ts';
import { type DurableView, newDurableView } from './records/durable-view.ts';
import type { EventLog } from './records/event-log.ts';
import type { Fleet } from './records/fleet.ts';
import type { NamedLogs } from './records/named-logs.ts';
import type { MachineName } from './records/names.ts';
import type { Ranges } from './records/ranges.ts';
import type { ReplicaWatch, Safety } from './records/safety.ts';
import type { Trial, TrialView } from './records/trial.ts';
import { asViolation, ViolationError } from './records/violation.ts';
import type { WatchedLog } from './records/watched-log.ts';
import type { MachineFate, WatchedMachine } from './records/watched-machine.ts';

/** A planned failure, which strikes whichever state machine does this work next. */
export interface MachineTrouble {
  readonly work: MachineWork;
  readonly fate: Exclude<MachineFate, 'goesOn'>;
  /** The steps of this work, in any machine, that succeed before the failure. */
  stepsBefore: number;
  /** Ends the process of the host. */
  readonly die: (nodeProcess: NodeProcess) => void;
}

/** One host of the cluster: its disk persists, and processes start and end on it. */
export interface Host {
  /** The entry that the administrator skips before the next start. */
  entryToSkip?: string | undefined;
  readonly nodeId: NodeId;
  /** Where its next process listens. */
  endpoint: Endpoint;
  readonly disk: SimulatedDisk;
  /** How far its wall clock is from the true one. */
  wallOffsetMs: number;
  /** The seconds that its clock counts in a true second. */
  readonly rate: number;
  /** What its disk holds for certain. */
  durableView: DurableView;
  /**
   * What the disk held before it was emptied or replaced by an older image, and for which replica.
   * Commits that relied on it were correct.
   */
  durableBefore: { readonly replicaId: ReplicaId; readonly view: DurableView } | undefined;
  nodeProcess: NodeProcess | undefined;
  processCount: number;
  /** When its last process ended. */
  endedAtMs: number;
  /**
   * No process is started here: the administrator gave up an emptied or damaged disk, or the host
   * is not a member now, in a run whose nodes change.
   */
  isLost: boolean;
  /**
   * The data loss that a fault has caused, so that the checks expect its consequences. `wiped`,
   * `damaged`, `outdated`: the disk was emptied, corrupted or replaced by an older image, and the
   * cluster has not noticed yet. `readmission`: the node is being readmitted
   * (`processes/operator.ts`).
   */
  expectedLoss: 'wiped' | 'damaged' | 'outdated' | 'readmission' | undefined;
  /** The node's replica id in every partition. */
  replicaId: ReplicaId;
  /** The state machines' own stores. */
  readonly machineStores: Map<PartitionId, MachineStore>;
}

/** One process on a host. */
export interface NodeProcess {
  readonly host: Host;
  readonly number: number;
  readonly clock: ProcessClock;
  readonly machines: Map<PartitionId, WatchedMachine>;
  /** The option `machines`, in a run with named state machines. */
  namedMachines?: Readonly<Record<MachineName, MachineFactory>>;
  /** Which of them has made the machine of each partition. */
  readonly machineNames: Map<PartitionId, MachineName>;
  /** Partitions without a machine. */
  readonly logs: Map<PartitionId, WatchedLog>;
  /** Partitions whose machine's store failed. */
  readonly failedMachines: Set<PartitionId>;
  /** The last observed state of each replica, against which the safety checks compare. */
  readonly watches: Map<PartitionId, ReplicaWatch>;
  /** Partitions whose replicas slept after the last step. */
  readonly sleepingPartitions: Set<PartitionId>;
  /** Until when the state machines of some partitions do not answer. */
  readonly stalls: Map<PartitionId, number>;
  /** The index of the last snapshot that each partition has installed. */
  readonly restoredIndexes: Map<PartitionId, LogIndex>;
  /** What its cores have sent, and how far their appends have reached with each commit index. */
  readonly madeMessages: WeakSet<PeerMessage>;
  readonly appendEnds: Map<string, LogIndex>;
  /** Resolved when the process is gone. */
  readonly end: Promise<void>;
  readonly onEnded: () => void;
  /** The disk's `failureCount` when this process began. */
  readonly diskFailuresBefore: number;
  /** The disk's `refusedCount` when this process began. */
  readonly diskRefusalsBefore: number;
  /** Its node was removed from the cluster and has stopped. */
  isRemoved: boolean;
  /** Both are undefined until the node is open. */
  layers: Layers | undefined;
  node: KommanderNode | undefined;
}

/**
 * A moment of a replica at which a fault may strike. `elected`: it leads a new term. `fragile`: a
 * quorum has the entries that this leader inherited, but none of its own term (Figure 8).
 * `handingOver`: it begins a leadership transfer. `restored`: it has installed a snapshot and not
 * yet answered. `changeAppended`: it leads, and has appended a change of the members.
 * `changeCommitted`: it has committed one, and no other replica knows yet. `joint`: it has entered
 * a joint configuration. `campaigning`: it has become a candidate. `sendingSnapshot`: it leads, and
 * announces a snapshot. `storingSessions`: it applies entries while it stores its session table.
 */
export type FaultPoint =
  | 'campaigning'
  | 'elected'
  | 'fragile'
  | 'handingOver'
  | 'sendingSnapshot'
  | 'restored'
  | 'changeAppended'
  | 'changeCommitted'
  | 'joint'
  | 'storingSessions'
  | (typeof rangeMoments)[number];

/**
 * The moments of a split or merge. `phaseBegun`: the node is the first to know a new phase.
 * `stepBegun`, `stepApplied`, `sealed`: a replica begins to apply an entry of the change, has
 * applied it, or has applied the seal (which freezes the source of a merge). `stepStored`: the
 * resulting state is on its disk. `released`: the node drops the data of a replica, or gets the
 * replica back.
 */
export const rangeMoments = [
  'phaseBegun',
  'stepBegun',
  'stepApplied',
  'sealed',
  'stepStored',
  'released',
] as const;

export type MomentListener = (moment: FaultPoint, partitionId: PartitionId, nodeId: NodeId) => void;

/** A burst of operations: many clients that all call one node at once. */
export interface Rush {
  readonly random: Random;
  readonly partitionId: PartitionId;
  readonly nodeId: NodeId;
  /** Whether the clients read or write. */
  readonly isReading: boolean;
  readonly countMax: number;
}

/**
 * The hooks by which a test model, with its own clients and checks, takes part in a run
 * (`models/support/model-run.ts`).
 */
export interface ActiveModel {
  /** The model has a state machine of its own, so the workload is left out. */
  readonly hasMachine: boolean;
  machine(partitionId: PartitionId, nodeId: NodeId): StateMachine;
  /** Whether the model has changed this machine's state on purpose. */
  isAltered(machine: StateMachine): boolean;
  /** Whether no replica can apply the entry. */
  readonly stopsAll: ((entry: Pick<CommittedEntry, 'type' | 'data'>) => boolean) | undefined;
  /** Whether no replica can delete the range in a split, or take it in a merge. */
  readonly failsAt: ((partitionId: PartitionId, range: KeyRange) => boolean) | undefined;
  nodeOptions(nodeId: NodeId): Partial<NodeOptions>;
  /** Whether the model expects this error of a start. The node is then started again. */
  readonly expectsRefusal: ((nodeId: NodeId, error: unknown) => boolean) | undefined;
  /** Whether the model deploys nodes without a machine, whose replicas then stop. */
  readonly dropsMachines: boolean;
  keyOf(entry: CommittedEntry): string | undefined;
  /** The partitions with a machine in memory that is never split or merged. */
  readonly fixedIds: readonly PartitionId[];
  /**
   * Undefined if the model has no part in trials, the long faults under which progress is checked.
   */
  readonly checkTrial: ((trial: TrialView) => Promise<void>) | undefined;
  /** A listener of a partition without a state machine was told of this entry. */
  onDelivered(entry: CommittedEntry): void;
  start(): void;
  onOpened(nodeProcess: NodeProcess): void;
  startBurst(rush: Rush): void;
  finish(): Promise<void>;
  /** Called when no process runs any more, also after a violation. */
  end?(): void;
}

export interface World {
  readonly settings: SimulationSettings;
  readonly time: VirtualClock;
  readonly log: EventLog;
  /** How often the run has reached each of the situations that faults are meant to cause. */
  readonly coverage: Coverage;
  readonly network: SimulatedNetwork;
  /** The leaders, votes and entries seen so far, against which Raft's safety rules are checked. */
  readonly safety: Safety;
  readonly hosts: ReadonlyMap<NodeId, Host>;
  /** The initial endpoint of each node. */
  readonly members: Readonly<Record<NodeId, Endpoint>>;
  /** Undefined unless nodes join, leave or move in this run. */
  readonly fleet: Fleet | undefined;
  /** Undefined unless the partitions change in this run. */
  readonly ranges: Ranges | undefined;
  /** Undefined unless the model of this run creates named logs. */
  readonly namedLogs: NamedLogs | undefined;
  /** What individual checks remember between two steps. */
  readonly parts: Parts;
  /** Undefined without a model. */
  activeModel: ActiveModel | undefined;
  readonly random: Random;
  readonly makeMachine: (partitionId: PartitionId) => StateMachine;
  /** The run has no state machine of a user, so nothing needs the check of determinism. */
  readonly isMachineTrusted: boolean;
  readonly invariant:
    | ((machine: StateMachine, partitionId: PartitionId) => string | undefined)
    | undefined;
  /** The quality of links between faults. */
  baseQuality: LinkQuality;
  /** All sets of voters that were asked for. Any of them may still take effect. */
  readonly wantedVoters: {
    readonly partitionId: PartitionId;
    readonly voters: readonly NodeId[];
  }[];
  /** The calls of `changeMembership` that are under way. They may wait for their voters. */
  readonly memberChanges: { busyCount: number };
  /** The planned failures of state machines. The plan of faults bounds their number. */
  machineFaults: MachineTrouble[];
  /** Partition and node, for each node that was missing in a configuration of the partition. */
  readonly formerMembers: Set<string>;
  /** Partition and node of each replica that has given the digest of a model's altered state. */
  readonly alteredDigests: Set<string>;
  /** Called after a change of the members: these nodes lose power and restart, cut off. */
  readonly crashAndIsolate: (nodeIds: readonly NodeId[]) => void;
  readonly startBurst: (rush: Rush) => void;
  /** Called when a node reaches a `FaultPoint`. */
  readonly faultPointListeners: Set<MomentListener>;
  /** Processes in which something happened since the last check. */
  readonly activeProcesses: Set<NodeProcess>;
  /**
   * The databases of all processes. A killed one cannot close its files, so the end of a run does.
   */
  readonly storeHomes: StoreHome[];
  /** The logical time of the history: each call, answer and applied entry takes a number. */
  nextLogicalTime: number;
  /** The end of a lull: clients begin no operation before this time. */
  idleUntilMs: number;
  /** The trial under way: a long fault during which others are suppressed, to check progress. */
  trial: Trial | undefined;
  /** The time since which no wall clock has been hours off; infinite while one is. */
  clocksRightSinceMs: number;
  /** Faults and clients have ended. */
  isFinished: boolean;
  /** The first broken rule. */
  violation: ViolationError | undefined;
  stepCount: number;
}

/** Something that has not settled yet after the faults. */
export interface Unsettled {
  readonly partitionId: PartitionId | undefined;
  readonly what: string;
}

export function hostOf(world: World, nodeId: NodeId): Host {
  return must(world.hosts.get(nodeId), `there is a seat ${nodeId}`);
}

export function fleetOf({ fleet }: World): Fleet {
  return must(fleet, 'the run has a fleet');
}

/** The hosts that are not in use: they start no process (`isLost`), and are not members. */
export function spareHosts(world: World): Host[] {
  const { wantedRoles } = fleetOf(world);
  return [...world.hosts.values()].filter(
    ({ nodeId, isLost }) => isLost && !wantedRoles.has(nodeId),
  );
}

export function rangesOf({ ranges }: World): Ranges {
  return must(ranges, 'the partitions of the run change');
}

/** The application's partitions that exist now. */
export function partitionIds({ ranges, namedLogs, settings }: World): PartitionId[] {
  const map = ranges?.map ?? namedLogs?.map;
  if (map !== undefined) return [...map.entries.keys()];
  return Array.from({ length: settings.partitions }, (_, at) => at + 1);
}

/** Whether a fault that was begun earlier must not strike now. */
export function areFaultsSuppressed({ isFinished, trial }: World): boolean {
  return isFinished || trial !== undefined;
}

/** Whether the partition has a machine in memory that is never split or merged. */
export function isFixed({ activeModel }: World, partitionId: PartitionId): boolean {
  return activeModel?.fixedIds.includes(partitionId) === true;
}

/** The endpoint of the node at this position, counted from 0. */
export function endpointAt(place: number): Endpoint {
  return `10.0.0.${place + 1}:8101`;
}

/** The processes whose nodes are open. */
export function openProcesses(world: World): NodeProcess[] {
  const processes: NodeProcess[] = [];
  for (const { nodeProcess } of world.hosts.values())
    if (nodeProcess?.layers !== undefined) processes.push(nodeProcess);
  return processes;
}

/**
 * The Raft core of a process's replica; undefined if the process is not open or lacks the
 * partition.
 */
export function raftOf(
  nodeProcess: NodeProcess | undefined,
  partitionId: PartitionId,
): Raft | undefined {
  return nodeProcess?.layers?.replicas.partitions.get(partitionId)?.raft;
}

/** The leader of the highest term. */
export function leaderOf(world: World, partitionId: PartitionId): NodeProcess | undefined {
  let found: NodeProcess | undefined;
  let foundTerm = -1;
  for (const nodeProcess of openProcesses(world)) {
    const raft = raftOf(nodeProcess, partitionId);
    if (raft?.role !== Role.leader || raft.currentTerm <= foundTerm) continue;
    found = nodeProcess;
    foundTerm = raft.currentTerm;
  }
  return found;
}

export function announceFaultPoint(
  world: World,
  moment: FaultPoint,
  partitionId: PartitionId,
  { host }: NodeProcess,
): void {
  for (const listener of [...world.faultPointListeners]) listener(moment, partitionId, host.nodeId);
}

/** Every error that a caller gets must be a KommanderError. */
export function checkIsKommanderError(world: World, error: unknown): void {
  if (!isKommanderError(error)) world.violation ??= untypedErrorViolation(error);
}

/** Makes a call inside a process, and checks only that a failure is a KommanderError. */
export function callNode(
  world: World,
  nodeProcess: NodeProcess | undefined,
  call: (node: KommanderNode) => Promise<unknown>,
): void {
  nodeProcess?.clock.input(() => {
    if (nodeProcess.node !== undefined)
      call(nodeProcess.node).catch((error: unknown) => checkIsKommanderError(world, error));
  });
}

/** A handler for rejected promises that ends the run with a violation. */
export function failRun(world: World): (error: unknown) => void {
  return (error) => {
    world.violation ??= asViolation(error);
  };
}

export function untypedErrorViolation(error: unknown): ViolationError {
  const what = error instanceof Error ? (error.stack ?? error.message) : inspect(error);
  const rule = 'Every error that a caller gets is a KommanderError';
  return new ViolationError(rule, what, undefined, error);
}

export function newHost(
  parts: Pick<
    Host,
    'nodeId' | 'endpoint' | 'isLost' | 'replicaId' | 'disk' | 'wallOffsetMs' | 'rate'
  >,
): Host {
  return {
    ...parts,
    durableView: newDurableView(),
    durableBefore: undefined,
    nodeProcess: undefined,
    processCount: 0,
    endedAtMs: Number.NEGATIVE_INFINITY,
    expectedLoss: undefined,
    machineStores: new Map(),
  };
}

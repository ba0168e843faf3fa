// The options of a simulated run: the cluster, the user's state machine and workload, the faults
// and the seed. They determine everything that happens in the run. The ticks and limits of the
// nodes are drawn from the seed here.

import { crc32 } from 'node:zlib';
import type { KommanderError } from '../../../base/errors.ts';
import { invalidArgument } from '../../../base/errors.ts';
import { type Random, seededRandom } from '../../../base/random.ts';
import type { NodeOptions } from '../../../node/shared/api/options.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { SequentialModel } from '../../linearizability/history.ts';
import {
  type FaultKind,
  fixedNodeFaults,
  fixedPartitionFaults,
  fleetFaultKinds,
  orderedFleetFaults,
  rangeFaultKinds,
  trialKinds,
} from './fault-kinds.ts';
import { type FaultProfile, type ProfileName, profiles } from './profiles.ts';

/** Where an operation goes. */
export interface SimulatedAddress {
  /** The partition, in a run whose partitions do not change. */
  readonly partitionId: PartitionId;
  /** Required in a run whose partitions change: the operation goes to the owner of this key. */
  readonly key?: string;
}

interface SimulatedWrite<Input, Output> {
  /** The write as the sequential model knows it. */
  readonly input: Input;
  readonly type: string;
  readonly data: Uint8Array;
  /** Turns the result of `apply` into the output that the model knows. */
  readonly output: (result: unknown) => Output;
}

/** A client's next operation. The workload draws it, and the run makes and records it. */
export type SimulatedOperation<Input, Output, Machine extends StateMachine> = SimulatedAddress &
  (
    | ({ readonly kind: 'write' } & SimulatedWrite<Input, Output>)
    | {
        readonly kind: 'batch';
        /** One proposal. The model sees separate writes that were called together. */
        readonly writes: readonly SimulatedWrite<Input, Output>[];
      }
    | {
        readonly kind: 'read';
        readonly input: Input;
        /** `linearizable` reads (the default) must fit the model; `local` ones may be old. */
        readonly consistency?: 'linearizable' | 'lease' | 'local';
        readonly output: (machine: Machine) => Output;
      }
  );

/** What the clients of a simulated run do. */
export interface SimulatedWorkload<Input, Output, Machine extends StateMachine = StateMachine> {
  /** Draws the next operation of a client (0 … clients - 1), using no randomness but `random`. */
  next(random: Random, client: number): SimulatedOperation<Input, Output, Machine>;
  /**
   * Promises that no two writes have the same type and data, so the run can check that each takes
   * effect at most once.
   */
  readonly isUnique?: boolean;
}

/** The options of nodes that a simulation leaves to its user. */
export type SimulatedNodeOptions = Partial<
  Pick<
    NodeOptions,
    | 'tickMs'
    | 'heartbeatTicks'
    | 'electionTicks'
    | 'entryBytesMax'
    | 'appendBytesMax'
    | 'inflightMessagesMax'
    | 'inflightBytesMax'
    | 'uncommittedBytesMax'
    | 'queuedEntriesMax'
    | 'queuedBytesMax'
    | 'proposalTimeoutMs'
    | 'sessionMs'
    | 'sessionsMax'
    | 'trailingEntries'
    | 'checkpointBytes'
    | 'checkpointEntries'
    | 'snapshotsFrom'
    | 'logOnlyCompaction'
    | 'keyRouting'
    | 'compareReplicas'
  >
>;

/** The cluster, workload, faults and seed of a simulated run. Equal options give the same run. */
export interface SimulationOptions<Input, Output, Machine extends StateMachine = StateMachine> {
  /** Determines all randomness of the run. A whole number, 0 … 2,097,151. */
  readonly seed: number;
  /** 3 … 26 (default 5). They are called a, b, c, … */
  readonly nodes?: number;
  /** Application partitions, 1 … 512 (default 4). */
  readonly partitions?: number;
  readonly stateMachine: (partitionId: PartitionId) => Machine;
  readonly workload: SimulatedWorkload<Input, Output, Machine>;
  /**
   * `inMemory` (default): the machines run as `stateMachine` made them. `onDisk`: each machine
   * keeps its state in a simulated store of its own, by `snapshot` and `restore`, and reports its
   * `appliedIndex`. `mixed`: each partition gets one of the two. `none`: there are no state
   * machines, and the entries that listeners get are compared.
   */
  readonly machines?: MachineKind;
  /** The sequential model that the clients' history must fit (default: not checked). */
  readonly model?: SequentialModel<unknown, Input, Output>;
  /** Called after every batch of every machine. Returns what is wrong, or undefined. */
  readonly invariant?: (machine: Machine, partitionId: PartitionId) => string | undefined;
  /** A profile's name, or one of your own (default `swarm`). */
  readonly faults?: ProfileName | FaultProfile;
  /** Virtual milliseconds with faults, before everything is healed (default 60_000). */
  readonly durationMs?: number;
  /** Clients that work at the same time, 1 … 64 (default 8). */
  readonly clients?: number;
  /** Operations of one client at most (default: as many as the time allows). */
  readonly operationsMax?: number;
  /** Only these faults of the plan happen, by their numbers; default: all. */
  readonly onlyFaults?: readonly number[];
  /** Options of every node. They replace those that are drawn from the seed. */
  readonly settings?: SimulatedNodeOptions;
  /** Records the whole run: its digest is in the result, and `write` gets every event as a line. */
  readonly record?: { readonly write?: (line: string) => void };
}

/** The options of a run, with the user's types erased. */
export type AnySimulationOptions = SimulationOptions<unknown, unknown, StateMachine>;

/** What the partitions of a run have (docs/low-level/machines-of-bytes.md). */
const machineKinds = ['inMemory', 'onDisk', 'mixed', 'none'] as const;
/** How the state machines of a run keep their state. `SimulationOptions` explains each kind. */
export type MachineKind = (typeof machineKinds)[number];

/** Options with every default filled in, and what was drawn from the seed. */
export interface SimulationSettings {
  readonly seed: number;
  readonly nodeIds: readonly NodeId[];
  readonly partitions: number;
  readonly profile: FaultProfile;
  /** Nodes join, leave or move. */
  readonly hasMembershipChanges: boolean;
  /** A platform replaces machines, and the nodes have the option `voters`. */
  readonly keepsVoters: boolean;
  /** Partitions are created, split, merged or moved. */
  readonly hasRanges: boolean;
  /**
   * The run has trials: long faults under which progress is checked. It keeps three voters, so that
   * one can be faulty.
   */
  readonly hasTrials: boolean;
  readonly durationMs: number;
  readonly clients: number;
  readonly operationsMax: number;
  readonly nodeSettings: SimulatedNodeOptions;
  /** Milliseconds of an election timeout of these nodes. */
  readonly electionMs: number;
  /** Milliseconds that a machine takes for a batch, at most; 0: it answers at once. */
  readonly applyMsMax: number;
  readonly snapshotPadding: number;
  readonly hasClockFaults: boolean;
  readonly machines: MachineKind;
}

const nodeNames = 'abcdefghijklmnopqrstuvwxyz';

/** Combined with the 32-bit hash of a stream's name, a seed must still be a safe integer. */
const seedMax = 0x1f_ffff;

/** The run's stream of random numbers with this name. Streams do not affect each other. */
export function randomStreamOf(seed: number, name: string): Random {
  checkedInteger('seed', seed, 0, seedMax);
  return seededRandom(seed * 0x1_0000_0000 + crc32(name));
}

/** @throws INVALID_ARGUMENT naming the option */
export function settingsOf(options: AnySimulationOptions): SimulationSettings {
  const { seed } = options;
  checkedInteger('seed', seed, 0, seedMax);
  const nodes = checkedInteger('nodes', options.nodes ?? 5, 3, nodeNames.length);
  const profile =
    typeof options.faults === 'object' ? options.faults : profiles[options.faults ?? 'swarm'];
  if (profile === undefined) {
    throw invalid(
      'faults',
      `is not a profile; the profiles are ${Object.keys(profiles).join(', ')}`,
    );
  }
  const random = randomStreamOf(seed, 'settings');
  const tickMs = oneOf(random, [10, 20, 50]);
  const electionTicks = oneOf(random, [6, 10, 20]);
  const nodeSettings: SimulatedNodeOptions = {
    tickMs,
    electionTicks,
    heartbeatTicks: electionTicks >= 10 ? oneOf(random, [1, 1, 2]) : 1,
    appendBytesMax: oneOf(random, [1_024, 1_024, 4_096, 1_048_576]),
    inflightMessagesMax: oneOf(random, [1, 4, 64]),
    trailingEntries: oneOf(random, profile.trailingEntries),
    proposalTimeoutMs: oneOf(random, [300, 1_000, 3_000]),
    queuedEntriesMax: oneOf(random, [8, 256]),
    // A separate stream leaves all other draws of a seed unchanged.
    checkpointEntries: oneOf(randomStreamOf(seed, 'checkpoints'), profile.checkpointEntries),
    snapshotsFrom: oneOf(randomStreamOf(seed, 'snapshots'), ['leader', 'followers'] as const),
    logOnlyCompaction: oneOf(randomStreamOf(seed, 'compaction'), [
      'slowest',
      'checkpoint',
    ] as const),
    ...options.settings,
  };
  return {
    seed,
    nodeIds: nodeNames.slice(0, nodes).split(''),
    partitions: checkedInteger('partitions', options.partitions ?? 4, 1, 512),
    profile,
    hasMembershipChanges: hasChanges(profile, fleetFaultKinds, fixedNodeFaults),
    keepsVoters: hasChanges(profile, { replaceMachine: true }, orderedFleetFaults),
    hasRanges: hasChanges(profile, rangeFaultKinds, fixedPartitionFaults),
    hasTrials: hasChanges(profile, trialKinds, []),
    durationMs: checkedInteger('durationMs', options.durationMs ?? 60_000, 1, 86_400_000),
    clients: checkedInteger('clients', options.clients ?? 8, 1, 64),
    operationsMax: options.operationsMax ?? Number.POSITIVE_INFINITY,
    nodeSettings,
    electionMs: (nodeSettings.tickMs ?? tickMs) * (nodeSettings.electionTicks ?? electionTicks),
    applyMsMax: oneOf(random, [0, 0, 5, 50]),
    snapshotPadding: oneOf(random, profile.snapshotPadding),
    hasClockFaults: random.below(2) === 0,
    machines: machinesOf(options),
  };
}

/** Whether the profile has any fault of `changes`. It must then have none of `excluded`. */
function hasChanges(
  { weights }: FaultProfile,
  changes: object,
  excluded: readonly FaultKind[],
): boolean {
  const kinds = Object.entries(weights).flatMap(([kind, weight]) => (weight > 0 ? kind : []));
  const changeKind = kinds.find((kind) => kind in changes);
  const conflictingKind = excluded.find((kind) => kinds.includes(kind));
  if (changeKind !== undefined && conflictingKind !== undefined)
    throw invalid('faults', `has ${changeKind} and ${conflictingKind}, which cannot be in one run`);
  return changeKind !== undefined;
}

function machinesOf({ machines = 'inMemory', model }: AnySimulationOptions): MachineKind {
  if (!machineKinds.includes(machines)) {
    throw invalid('machines', `is none of ${machineKinds.join(', ')}`);
  }
  if (machines === 'none' && model !== undefined) {
    throw invalid('machines', 'is none: nothing answers clients then that a model could explain');
  }
  return machines;
}

export function oneOf<Value>(random: Random, values: readonly Value[]): Value {
  const value = values[random.below(Math.max(1, values.length))];
  if (value === undefined) throw invalid('faults', 'has an empty list to choose from');
  return value;
}

/** Like `oneOf`, but an empty list gives undefined and draws nothing. */
export function anyOf<Value>(random: Random, values: readonly Value[]): Value | undefined {
  return values.length === 0 ? undefined : oneOf(random, values);
}

function checkedInteger(argument: string, value: number, min: number, max: number): number {
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value;
  throw invalid(argument, `is ${value}; it is a whole number from ${min} to ${max}`);
}

function invalid(argument: string, what: string): KommanderError {
  return invalidArgument(argument, `the option ${argument} of a simulation ${what}`);
}

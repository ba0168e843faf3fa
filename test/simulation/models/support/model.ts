// The interface of a model: a file in `models/` that exports `model`, uses the public API of
// simulated nodes under faults, and checks the promises of one feature. The simulator's own rules
// are checked beside the model's. `model-run.ts` runs a model.
//
// A new rule must avoid these false alarms. The former content of an emptied disk still counts for
// the commits that it supported. A commit is judged by the members at its very moment, even if one
// step changes them twice. A write may be applied although no `apply` has returned.

import type { KommanderError } from '../../../../src/base/errors.ts';
import type { Random } from '../../../../src/base/random.ts';
import type { KommanderNode } from '../../../../src/node/shared/api/node.ts';
import type { NodeOptions } from '../../../../src/node/shared/api/options.ts';
import type { OldStore } from '../../../../src/offline/recovery/survivors.ts';
import type {
  CommittedEntry,
  KeyRange,
  StateMachine,
} from '../../../../src/ports/state-machine.ts';
import type { FrameItem, NodeId } from '../../../../src/ports/transport.ts';
import type { PartitionId } from '../../../../src/ports/wal.ts';
import type { SimulationSettings } from '../../../../src/testing/simulation/plan/options.ts';
import type {
  FaultProfile,
  ProfileName,
} from '../../../../src/testing/simulation/plan/profiles.ts';
import type { ProcessClock } from '../../../../src/testing/simulation/platform/process-clock.ts';
import type { LogRecord } from '../../../../src/testing/simulation/records/named-logs.ts';
import type { TrialView } from '../../../../src/testing/simulation/records/trial.ts';
import type { Rush } from '../../../../src/testing/simulation/world.ts';

export interface Model<
  Machine extends StateMachine = StateMachine,
  Counter extends string = string,
> {
  /** The profiles that the model is made for. The first one is the default. */
  readonly profiles: readonly [ProfileName, ...ProfileName[]];
  /** Describes each counter. A few short runs of the first profile must raise the first counter. */
  readonly counters: Readonly<Record<Counter, string>>;
  /** If true, some seeds have no state machines, and `applied` gets what listeners get. */
  readonly worksWithoutMachines?: boolean;
  /**
   * Its code waits for ticks and turns of Node.js itself, as the replay of a workflow does. Without
   * this, virtual seconds could pass in such a wait.
   */
  readonly needsRealTurns?: boolean;
  /** It creates named logs. The simulator then checks their limits, and aims faults at them. */
  readonly hasNamedLogs?: boolean;
  /** Replaces what the seed has drawn for the cluster. */
  cluster?(random: Random, profile: ProfileName, seed: number): ModelCluster;
  /** Called once per run, before any node starts. The model's state lives in this call. */
  begin(run: ModelRun<Counter>): ModelParts<Machine>;
}

interface ModelCluster
  extends Partial<Pick<SimulationSettings, 'partitions' | 'clients' | 'machines' | 'durationMs'>> {
  readonly nodes?: number;
  readonly faults?: FaultProfile;
  readonly settings?: Partial<NodeOptions>;
}

/** Any error that one of these functions throws is a violation, unless its process is dead. */
export interface ModelParts<Machine extends StateMachine> {
  /** If this is absent, the key-value machine and its clients run, and the model must not write. */
  stateMachine?(partitionId: PartitionId, nodeId: NodeId): Machine;
  /** Whether the model has changed this state without an entry, so that it may differ. */
  isAltered?(machine: Machine): boolean;
  /** Whether every replica stops at this entry. The operator then skips it. */
  readonly stopsAll?: (entry: Pick<CommittedEntry, 'type' | 'data'>) => boolean;
  /** Likewise for a split that deletes this range, or a merge that takes it. */
  readonly failsAt?: (partitionId: PartitionId, range: KeyRange) => boolean;
  /** Further options for every process of this node. */
  nodeOptions?(nodeId: NodeId): Partial<NodeOptions>;
  /** Whether this error at or after a node's start is no violation. It is then started again. */
  readonly expectsRefusal?: (nodeId: NodeId, error: unknown) => boolean;
  /** Whether `nodeOptions` may lack a machine of the cluster, whose replicas then stop. */
  readonly dropsMachines?: boolean;
  /** Milliseconds by which an item that a node sends now is held back; `Infinity` loses it. */
  readonly delayOf?: (item: FrameItem, from: NodeId, to: NodeId) => number;
  /**
   * The key by which an entry was routed; undefined if it was sent to a partition. Required with
   * `stateMachine` where partitions change.
   */
  readonly keyOf?: (entry: CommittedEntry) => string | undefined;
  /** The first partitions, which stay in memory, are never split or merged, and need no keys. */
  readonly fixedIds?: readonly PartitionId[];
  /** Starts a trial's fault and judges progress. Must return soon after the trial has ended. */
  examine?(trial: TrialView, processes: readonly ModelProcess<Machine>[]): Promise<void>;
  /** Called once per entry, in log order, when the first state machine has applied it. */
  applied?(entry: CommittedEntry, result: unknown): void;
  /** One operation of a client outside the nodes, repeated with pauses until the faults end. */
  client?(client: ModelClient<Machine>): Promise<void>;
  /**
   * Runs once in every process, when its node is open. A pause of the process holds the actor, and
   * a crash ends it. The actor must stop writing when the faults end, and return at the latest
   * after `finish`.
   */
  actor?(process: ModelProcess<Machine>): Promise<void>;
  /**
   * When the faults end, these nodes lose their power, and `recover` gets copies of their disks as
   * if all others were lost. It runs before `finish`, and no time of the simulation passes in it.
   */
  readonly survivorIds?: readonly NodeId[];
  recover?(stores: readonly OldStore[]): Promise<void>;
  /** The last check, in the healed cluster at rest. It may call the nodes and let time pass. */
  finish?(processes: readonly ModelProcess<Machine>[]): Promise<void> | void;
  /** Called when no process runs any more. */
  end?(): void;
}

export interface ModelRun<Counter extends string = string> {
  readonly settings: SimulationSettings;
  readonly random: Random;
  /** The faults have ended. */
  readonly isOver: boolean;
  /** The true time, which no process knows. */
  nowMs(): number;
  /** The true time of day. */
  wallMs(): number;
  /** Since when no wall clock has been hours off; infinite while one is. */
  readonly clocksRightSinceMs: number;
  /** How often nodes have corrected their time. */
  readonly timeCorrectionCount: number;
  /** Changes when the node's disk is emptied. */
  diskOf(nodeId: NodeId): object | undefined;
  /** Empties the disk of some node, unless a quorum needs it. The node is readmitted later. */
  replaceDisk(): void;
  /** Whether the node is down permanently, for example because its disk is damaged. */
  isLost(nodeId: NodeId): boolean;
  /** What a named log has committed until now. Needs `hasNamedLogs`. */
  namedLog(partitionId: PartitionId): Readonly<LogRecord> | undefined;
  /** The key with this number, for the model's writes. */
  key(number: number): string;
  /** Waits in true time, for clients and `finish`. An actor uses its process's `sleep`. */
  sleep(ms: number): Promise<void>;
  count(counter: Counter): void;
  /** Unless `holds`, the run ends after this step with a violation of `rule`. It does not throw. */
  check(holds: boolean, rule: string, what: () => string, partitionId?: PartitionId): void;
  /** Adds an event to reports and traces. */
  note(name: string, fields: Readonly<Record<string, unknown>>): void;
}

export interface ModelProcess<Machine extends StateMachine = StateMachine> {
  readonly node: KommanderNode;
  /** The clock of its node, up to 2 % fast or slow; 5 % in the profile `leases`. */
  readonly clock: Omit<ProcessClock, 'pause' | 'resume' | 'kill' | 'jumpWall'>;
  readonly random: Random;
  /** Resolves when the process is dead. */
  readonly end: Promise<void>;
  /** Resolves when the faults have ended, if the process is alive then. */
  readonly over: Promise<void>;
  /** Waits by the clock of the process: longer in a pause, for ever after a crash. */
  sleep(ms: number): Promise<void>;
  /**
   * Blocks the event loop, and resolves after what has fallen due meanwhile. Only for `finish`,
   * because its end would also end the pause of a fault.
   */
  spend(ms: number): Promise<void>;
  /** Kills the process, and starts the next one after a pause. */
  restart(delayMs: number): void;
  /** The newest state machine that was made for the partition in this process. */
  machine(partitionId: PartitionId): Machine | undefined;
}

export interface ModelClient<Machine extends StateMachine = StateMachine> {
  /** No two operations with one id run at the same time. */
  readonly id: number;
  readonly random: Random;
  /** What the client is to do, if a fault has started it. */
  readonly rush: Pick<Rush, 'partitionId' | 'isReading'> | undefined;
  /**
   * Runs `work` in some process, often the same one. INVALID_ARGUMENT and errors without a code are
   * violations.
   *
   * @param patienceMs after this time the answer counts as lost, and `work` goes on
   */
  call<Value>(
    work: (process: ModelProcess<Machine>) => Promise<Value>,
    patienceMs?: number,
  ): Promise<Answer<Value>>;
}

/** `lost`: the process has died, or the client's patience has ended. */
export type Answer<Value> =
  | { readonly kind: 'done'; readonly value: Value }
  | { readonly kind: 'failed'; readonly error: KommanderError }
  | { readonly kind: 'lost' };

/** Runs `work` in a process. @returns undefined if the process dies first */
export function within<Value>(
  { clock, end }: Pick<ModelProcess, 'clock' | 'end'>,
  work: () => Promise<Value>,
): Promise<Value | undefined> {
  return new Promise((resolve, reject) => {
    end.then(() => resolve(undefined), reject);
    clock.input(() => void work().then(resolve, reject));
  });
}

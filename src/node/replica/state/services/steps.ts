// The state for scheduling service steps, and what each replica knows of the versions of its
// machine. A service step is a log entry that the leader appends by itself, to fire timers or to
// switch (migrate) to a later version. A machine's `agenda()` reports its versions and when its
// next timer is due. Before a switch, the replicas try the migration in a dry run.

import type { MigrationRequest } from '../../../../ports/builds.ts';
import type { Agenda, Room } from '../../../../ports/service-steps.ts';
import type { NodeId } from '../../../../ports/transport.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import type { LogIndex, ReplicaId, Term } from '../../../../raft/types.ts';

/** The room for workflows that a peer has last offered. */
export interface PeerRoom {
  room?: Room;
  askAtTick: number;
  /** Since when its answer has been awaited. */
  silentSinceTick?: number | undefined;
}

export interface ServiceSteps<Partition> {
  /** Led partitions whose state may have changed since their machine was last asked. */
  readonly changedPartitions: Set<Partition>;
  /** The last result of `agenda()` for each led partition that has timers. */
  readonly agendas: Map<Partition, Agenda>;
  /** Partitions whose machine is being asked, or whose service step is not applied yet. */
  readonly busyPartitions: Set<Partition>;
  /** Led partitions that have no version, or an earlier one than this node would run. */
  readonly outdatedPartitions: Set<Partition>;
  /** When the members are next asked about the partitions in `outdatedPartitions`. */
  surveyAtTick: number;
  isSurveying: boolean;
  /** When a full memory may next have the services drop data. */
  shedAtTick: number;
  /** When the partitions of the workflows are next told their room, if they need that. */
  roomAtTick: number;
  /** How many nodes were short of memory at the last tick. */
  shortageCount: number;
  /** The largest share of their usual room that unsettled runs could have, in two periods. */
  unsettledShares: readonly [earlier: number, present: number];
  /** When the present one of those periods ends. */
  sharesUntilTick: number;
  /** What `isQuotaTaken` gave when those shares were last noted. */
  isQuotaTaken: boolean;
  readonly peerRooms: Map<NodeId, PeerRoom>;
  /** The partitions whose step `room` is not applied yet. */
  readonly tellingRoom: Set<Partition>;
  /** The machines whose partitions are being switched, which happens one after the other. */
  readonly switchingMachines: Set<string>;
  /** Whether a dry run is under way for a switch that the option `holdVersions` forbids. */
  isTryingHeld: boolean;
  /** The time that the most recent dry runs of all replicas on this node have cost together. */
  dryRunsMs: number;
  /**
   * Resolves when the most recently queued dry run on this node has ended. They run one at a time.
   */
  lastDryRun: Promise<unknown>;
  /** Likewise for the searches for copies of the entries of `initial`. */
  lastCopySearch: Promise<unknown>;
  /** The running queries for the members' versions, by partition or machine; callers share them. */
  readonly surveys: Map<PartitionId | string, Promise<unknown>>;
  /** The dry run and the switches that this node is running. */
  readonly migrations: Set<Migration>;
  /** The migrations whose machine is being asked for its current step. */
  readonly askedForStep: Set<Migration>;
  /** The peers that may believe that this node is running a migration. */
  readonly informedPeers: Set<NodeId>;
  /** The last report of each peer that is running a migration. */
  readonly peerMigrations: Map<NodeId, PeerMigrations>;
  /** The longest dry run on any node, in milliseconds, by version and machine. */
  readonly dryRunDurations: Map<string, number>;
  /**
   * How many version numbers of builds (bundles of a service's code) each member has said to have
   * stored, under which replica id.
   */
  readonly storedNumbers: Map<NodeId, { readonly replicaId: ReplicaId; readonly count: number }>;
  /** The running requests for those counts, by member. */
  readonly askingNumbers: Map<NodeId, Promise<void>>;
  /** The disk write after which this node has stored `count` build numbers. */
  storingNumbers: { readonly count: number; readonly done: Promise<void> } | undefined;
  /**
   * For each service with builds, by its hash space: the oldest version that it was last told to
   * keep, and the last problem that was logged about its build.
   */
  readonly buildStates: Map<
    number,
    { readonly neededVersion: number; readonly problem: string | undefined }
  >;
  /** The requests of `kommander migrate` by hash space, and when each expires. */
  readonly migrationRequests: Map<
    number,
    { readonly request: MigrationRequest; untilTick: number }
  >;
}

/** A migration that a replica is running: a dry run (`trial`), or the real switch of version. */
export interface Migration {
  readonly partitionId: PartitionId;
  readonly version: number;
  readonly stage: 'trial' | 'switch';
  /** By this node's clock. */
  readonly beganMs: number;
  /** For how long it may keep its node from answering; 0 if it does not. */
  readonly silentMsMax: number;
  /** What it is doing, if the machine reports that. */
  step: string | undefined;
  /** How often in a row it was found at that step, or its machine had not answered. */
  stayCount: number;
}

interface PeerMigrations {
  readonly migrations: readonly Migration[];
  readonly toldAtTick: number;
  /** The ticks since then at which this node had contact with the peer. */
  contactTicks: number;
}

export function newServiceSteps<Partition>(): ServiceSteps<Partition> {
  return {
    changedPartitions: new Set(),
    agendas: new Map(),
    busyPartitions: new Set(),
    outdatedPartitions: new Set(),
    surveyAtTick: 0,
    isSurveying: false,
    shedAtTick: 0,
    roomAtTick: 0,
    shortageCount: 0,
    unsettledShares: [1, 1],
    sharesUntilTick: 0,
    isQuotaTaken: false,
    peerRooms: new Map(),
    tellingRoom: new Set(),
    switchingMachines: new Set(),
    isTryingHeld: false,
    dryRunsMs: 0,
    lastDryRun: Promise.resolve(),
    lastCopySearch: Promise.resolve(),
    surveys: new Map(),
    migrations: new Set(),
    askedForStep: new Set(),
    informedPeers: new Set(),
    peerMigrations: new Map(),
    dryRunDurations: new Map(),
    storedNumbers: new Map(),
    askingNumbers: new Map(),
    storingNumbers: undefined,
    buildStates: new Map(),
    migrationRequests: new Map(),
  };
}

/** What a replica knows of the versions of its machine, without asking the machine. */
export interface VersionState {
  /**
   * The machine's answer to `agenda()` after the last entry or snapshot that could change the
   * version. @owner replica/service-versions
   */
  facts: Omit<Agenda, 'dueMs' | 'correctedBeforeMs'>;
  /** The answers that a machine in another thread still owes. @owner replica/service-versions */
  reviewCount: number;
  /** The last switch that was applied since the start, or 0. @owner replica/service-versions */
  switchIndex: LogIndex;
  /** The most recent dry run that has ended. */
  dryRun: DryRun | undefined;
  /** The dry run that is under way. */
  pendingDryRun: Promise<void> | undefined;
  /**
   * The leader appends nothing between the start of its final dry run (`last-dry-run.ts`) and the
   * switch, so that the switch migrates the state that was tested. This is the term of that pause.
   */
  heldInTerm?: Term | undefined;
  /**
   * The memory limit for SQL statements that this node has last appended as the leader, and in
   * which term. `bytes` is undefined if the outcome of that step is unknown.
   */
  statementLimit?: { readonly term: Term; readonly bytes: number | undefined };
  /** The last step `switch` that this node has submitted as the leader. */
  lastSwitch?: SubmittedStep;
  /** Likewise, the last step `transact`. */
  lastTransact?: SubmittedStep;
  /** Likewise, the last step `check`. */
  lastCheck?: SubmittedStep;
  /** When this node, as the leader, has last dropped the copies of the entries of `initial`. */
  withoutCopies?: { readonly version: number; readonly rangeVersion: number };
  /** Whether the entry `begin`, which sets the first version, is queued or not applied yet. */
  isBeginning: boolean;
  /** Until this tick, a caller is assumed to wait for a switch. */
  awaitedUntilTick: number;
  /** Some built-in machines switch only when a call needs a later version: the last such need. */
  demand?: { readonly version: number; readonly untilTick: number };
}

/** The proposal of a step. Both numbers are 0 unless it was appended. */
interface SubmittedStep {
  readonly term: Term;
  readonly firstIndex: LogIndex;
}

export interface DryRun {
  readonly version: number;
  /** The id of the version's code, since a build's number may go to another build. */
  readonly id: string | undefined;
  /** Why the migration has failed; undefined if it has passed. */
  readonly failure: string | undefined;
  /** The last entry of the state that was tried. */
  readonly index: LogIndex;
  readonly endedMs: number;
  readonly durationMs: number;
}

/** Whether this node is applying a switch to its replica. */
export function isSwitching(
  { serviceSteps }: { readonly serviceSteps: Pick<ServiceSteps<unknown>, 'migrations'> },
  { id }: { readonly id: PartitionId },
): boolean {
  for (const { partitionId, stage } of serviceSteps.migrations)
    if (partitionId === id && stage === 'switch') return true;
  return false;
}

// The partition map: which partitions exist, which keys each partition owns, where its replicas
// should be, and which splits and merges are under way. Partition 0 commits the map's versions
// (`map-commands.ts`). Each partition's own log decides which nodes really hold it.

import type { PartitionId } from '../ports/wal.ts';
import type { ReplicaId } from '../raft/types.ts';
import type { Builds } from './builds.ts';
import {
  brokenRuleOf,
  type Hashes,
  type HashRange,
  type KeyRouting,
  spaceCountMax,
  spaceOfHash,
} from './hash-ranges.ts';
import { hasSharedHost, type Site } from './hosts.ts';
import type { NamedLog } from './named-logs.ts';

/** Where the replicas of one partition should be. */
export interface Placement {
  /** The number of voters; 0 for all nodes, undefined for the cluster's setting. */
  readonly replicationFactor: number | undefined;
  /** Only nodes with all of these labels should hold it. */
  readonly labels: readonly string[];
}

/** The settings of the whole cluster. Undefined: nobody has chosen yet. */
export interface Policy {
  /** Voters of each partition; 0 for all nodes. */
  readonly replicationFactor: number | undefined;
  readonly isBalancing: boolean | undefined;
}

export interface FirstReplicas {
  readonly voters: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
}

/** How the log of a partition begins. */
export type Origin =
  /** Empty, with the initial members of the cluster, from the bootstrap record. */
  | { readonly kind: 'genesis' }
  /** Empty, with these members. */
  | ({ readonly kind: 'created' } & FirstReplicas)
  /** With a part of the parent's state, by the change with this version. */
  | { readonly kind: 'split'; readonly parentId: PartitionId; readonly version: number };

export interface MapEntry {
  readonly partitionId: PartitionId;
  /** Undefined if it owns no keys: it was created, or a split or merge is not finished. */
  readonly range: Hashes | undefined;
  /** The version of the last change of its range; 0 if there was none. */
  readonly rangeVersion: number;
  readonly origin: Origin;
  readonly placement: Placement;
  /** Present if it is a named log. Invariant: such a partition has no range. */
  readonly log?: NamedLog;
}

/** A split or merge that has begun. */
export interface RangeChange {
  readonly kind: 'split' | 'merge';
  /** The version of the map in which it began. */
  readonly version: number;
  readonly sourceId: PartitionId;
  readonly targetId: PartitionId;
  /** The hashes that pass from the source to the target. */
  readonly range: Hashes;
  /**
   * `aligning`: the source of a merge moves to the nodes of its target; only this phase can be
   * cancelled. `applying`: the partitions' logs hand the range over. `settling`: the map has the
   * new owner, and a quorum has yet to store its state.
   */
  readonly phase: 'aligning' | 'applying' | 'settling';
}

export interface PartitionMap {
  /** 0 as long as it is the map of the bootstrap record. */
  readonly version: number;
  readonly keyRouting: KeyRouting;
  /** Ids are never used twice. Invariant: above all ids that any version had. */
  readonly nextPartitionId: PartitionId;
  /** Ascending, without partition 0. */
  readonly entries: ReadonlyMap<PartitionId, MapEntry>;
  /** The ranges of the entries, ascending. Invariant: every hash is in exactly one range. */
  readonly ranges: readonly HashRange[];
  /** The named logs among the entries, by name. */
  readonly logIds: ReadonlyMap<string, PartitionId>;
  /** Invariant: no partition takes part in two changes. */
  readonly changes: readonly RangeChange[];
  /** The last partitions that were merged into others. */
  readonly mergedIds: readonly PartitionId[];
  readonly policy: Policy;
  /** The zones and labels that the nodes last reported. */
  readonly sites: readonly Site[];
  /**
   * The names of the state machines, by the number of their hash space (each machine has its own
   * range of 2^32 hashes); empty until the first name. Space 0 is that of the option
   * `stateMachine`, and may have ranges without a name. Any other space without a name was removed.
   */
  readonly machines: readonly (string | undefined)[];
  /** Absent until a service with builds has run. */
  readonly builds?: Builds | undefined;
  /** Absent until the first named log is created. It outlasts the removal of all of them. */
  readonly hasHadLogs?: true;
}

export const mapLimits = {
  changesMax: 16,
  mergedIdsMax: 1_024,
  labelsMax: 16,
} as const;

/** The hash space of the named logs. It has no keys, and no state machine can get its number. */
export const logSpace: number = spaceCountMax;

export const defaultPlacement: Placement = { replicationFactor: undefined, labels: [] };
const fromGenesis: Origin = { kind: 'genesis' };

/** The map of a new cluster. */
export function firstMap(
  ranges: readonly HashRange[],
  keyRouting: KeyRouting = 'key',
): PartitionMap {
  const entries = ranges.map(({ partitionId, fromHash, endHash }) => ({
    partitionId,
    range: { fromHash, endHash },
    rangeVersion: 0,
    origin: fromGenesis,
    placement: defaultPlacement,
  }));
  return {
    version: 0,
    keyRouting,
    nextPartitionId: 1 + ranges.reduce((last, { partitionId }) => Math.max(last, partitionId), 0),
    ...indexEntries(entries),
    changes: [],
    mergedIds: [],
    policy: { replicationFactor: undefined, isBalancing: undefined },
    sites: [],
    machines: [],
  };
}

/** Indexes the entries by id, hash and name. If two have the same id, the later one counts. */
export function indexEntries(
  all: readonly MapEntry[],
): Pick<PartitionMap, 'entries' | 'ranges' | 'logIds'> {
  const sorted = all.toSorted((a, b) => a.partitionId - b.partitionId);
  const entries = new Map(sorted.map((entry) => [entry.partitionId, entry]));
  const ranges = [...entries.values()]
    .flatMap(({ partitionId, range }) => (range === undefined ? [] : { partitionId, ...range }))
    .sort((a, b) => a.fromHash - b.fromHash);
  const logIds = new Map<string, PartitionId>();
  for (const { partitionId, log } of entries.values()) if (log) logIds.set(log.name, partitionId);
  return { entries, ranges, logIds };
}

/** Ids of all partitions, ascending, beginning with the system partition. */
export function partitionIdsOf({ entries }: PartitionMap): PartitionId[] {
  return [0, ...entries.keys()];
}

/** Whether the partition was removed or merged away. False if only a later version has it. */
export function isRetired(map: PartitionMap, partitionId: PartitionId): boolean {
  return partitionId > 0 && partitionId < map.nextPartitionId && !map.entries.has(partitionId);
}

/** The split or merge that the partition takes part in. */
export function changeOf(map: PartitionMap, partitionId: PartitionId): RangeChange | undefined {
  return map.changes.find((each) => each.sourceId === partitionId || each.targetId === partitionId);
}

/** The unfinished change that began in `version`. */
export function changeAt(map: PartitionMap, version: number): RangeChange | undefined {
  return map.changes.find((change) => change.version === version);
}

/** Whether every joining node gets a replica. Otherwise the balancer places the partition. */
export function isEverywhere(map: PartitionMap, partitionId: PartitionId): boolean {
  const { entries, policy, sites } = map;
  const placement = entries.get(partitionId)?.placement;
  if (placement === undefined) return true;
  const factor = placement.replicationFactor ?? policy.replicationFactor ?? 0;
  return factor === 0 && placement.labels.length === 0 && !hasSharedHost(sites);
}

/** Whether the partition has ended in a merge. */
export function isMerged(map: PartitionMap, partitionId: PartitionId): boolean {
  return isRetired(map, partitionId) && map.mergedIds.includes(partitionId);
}

/**
 * What is wrong with the ranges of a map; undefined if every key of every machine has one owner.
 */
export function brokenRangeRuleOf(map: PartitionMap): string | undefined {
  const named = map.machines.flatMap((name, space) => (name === undefined ? [] : space));
  const hasFirst = map.machines.length === 0 || hasUnnamedKeys(map);
  return brokenRuleOf(map.ranges, hasFirst ? [0, ...named] : named);
}

/** Whether the partitions of the option `stateMachine` exist, and have no name. */
export function hasUnnamedKeys({ machines, ranges }: PartitionMap): boolean {
  return machines[0] === undefined && ranges[0]?.fromHash === 0;
}

/**
 * The hash space of a partition; undefined if it was created with neither keys nor a name, or is
 * not in the map.
 */
export function spaceOf(map: PartitionMap, partitionId: PartitionId): number | undefined {
  const entry = map.entries.get(partitionId);
  if (entry?.log !== undefined) return logSpace;
  const range = entry?.range ?? changeOf(map, partitionId)?.range;
  return range && spaceOfHash(range.fromHash);
}

/** The name of a partition's machine, as a field of a public value: absent if there is none. */
export function machineField(
  map: PartitionMap,
  partitionId: PartitionId,
): { readonly machine?: string } {
  const machine = map.machines[spaceOf(map, partitionId) ?? -1];
  return machine === undefined ? {} : { machine };
}

/** The entry of the log that has this name. */
export function logEntry(map: PartitionMap, name: string): MapEntry | undefined {
  const partitionId = map.logIds.get(name);
  return partitionId === undefined ? undefined : map.entries.get(partitionId);
}

/** The name and limits of a named log, as fields of a public value: absent for other partitions. */
export function logFields(map: PartitionMap, partitionId: PartitionId): Partial<NamedLog> {
  const log = map.entries.get(partitionId)?.log;
  return log === undefined ? {} : { name: log.name, keep: { ...log.keep } };
}

export function partitionsOfSpace(map: PartitionMap, space: number): PartitionId[] {
  return [...map.entries.keys()].filter((partitionId) => spaceOf(map, partitionId) === space);
}

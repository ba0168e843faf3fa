// During the recovery from a lost quorum, finds which range of key hashes each partition had at
// which time; pure. Every split or merge gives a range a new version. A replica's stored state
// names only that version, but the recovery must know which keys the state has.
//
// The survivors (the nodes whose stores remain) have three sources for that: their stored partition
// maps, the maps that result from replaying their logs of partition 0, and the steps in their other
// logs. A step is the entry of a split or merge, and names the range that is handed over.

import { must } from '../../base/assert.ts';
import { decode } from '../../base/codec.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { Hashes } from '../../cluster/hash-ranges.ts';
import { entriesAfterHandover, nextMap } from '../../cluster/map-commands.ts';
import { mapCommandCodec, type RangeStep } from '../../cluster/map-format.ts';
import type { MapEntry, PartitionMap } from '../../cluster/partition-map.ts';
import { committedRoster, decodeRoster } from '../../cluster/roster.ts';
import { decodeReadmission, readmitted, type SystemState } from '../../cluster/system-state.ts';
import { gapsOf, originalIndex } from '../../node/shared/formats/gaps.ts';
import { systemTypes } from '../../node/shared/formats/system-types.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Replica } from './replicas.ts';
import type { Survivor } from './survivors.ts';

/** By partition and version. */
type Ranges = Map<PartitionId, Map<number, Hashes>>;

export interface History {
  readonly ranges: Ranges;
  /** The newest map that is known to be committed. */
  readonly committedMap: PartitionMap;
  /** The committed map, or a later map from the uncommitted end of partition 0's log. */
  readonly newestMap: PartitionMap;
}

/** @param leading the survivor with the best log of partition 0 */
export function historyOf(survivors: readonly Survivor[], leading: Survivor | undefined): History {
  const ranges: Ranges = new Map();
  let committedMap = must(survivors[0], 'there is a survivor').genesis.record.map;
  const noteMap = (map: PartitionMap): void => {
    noteChanges(ranges, map);
    if (map.version > committedMap.version) committedMap = map;
  };
  noteRanges(ranges, committedMap.entries.values());
  for (const survivor of survivors) {
    for (const map of [survivor.map, survivor.system.map]) {
      noteRanges(ranges, map.entries.values());
      noteMap(map);
    }
    for (const map of mapsOf(survivor, survivor.replicas.get(0)?.commitIndex ?? 0)) noteMap(map);
  }
  noteSteps(ranges, survivors);
  // The uncommitted maps come last, so that they only fill gaps.
  let newestMap = committedMap;
  for (const map of leading === undefined ? [] : mapsOf(leading, Infinity)) {
    if (map.version <= committedMap.version) continue;
    noteChanges(ranges, map);
    newestMap = map;
  }
  noteSteps(ranges, survivors);
  return { ranges, committedMap, newestMap };
}

/** Replays a survivor's log of partition 0, and yields the map after each entry. */
function* mapsOf(
  { system: atBase, genesis, replicas }: Survivor,
  throughIndex: number,
): Generator<PartitionMap> {
  const replica = replicas.get(0);
  if (replica?.hasState !== true) return;
  // If the log is uncompacted, replay it from the bootstrap record instead of from its snapshot:
  // the older maps give the ranges of replicas that are behind.
  const isUncompacted = originalIndex(gapsOf(genesis.gaps, 0), replica.start.index) === 0;
  let system = isUncompacted ? genesis.record : atBase;
  for (const entry of replica.clusterEntries) {
    if (!isUncompacted && entry.index <= replica.base.index) continue;
    if (entry.index > throughIndex) return;
    system = nextSystem(system, entry);
    yield system.map;
  }
}

/**
 * Applies an entry of partition 0 as a node does. The membership decides whether some commands are
 * refused.
 */
function nextSystem(
  system: SystemState,
  { type, data }: Replica['clusterEntries'][number],
): SystemState {
  if (type === systemTypes.readmission) return readmitted(system, decodeReadmission(data));
  if (type === systemTypes.roster)
    return { ...system, ...committedRoster(system, decodeRoster(data)) };
  if (type !== systemTypes.map) return system;
  try {
    return { ...system, map: nextMap(system.map, decode(mapCommandCodec, data), system) };
  } catch (error) {
    if (isKommanderError(error)) return system;
    throw error;
  }
}

/** Notes the ranges that result from the splits and merges that are under way in a map. */
function noteChanges(ranges: Ranges, map: PartitionMap): void {
  // The partitions of a newly added state machine may be in no stored map, only in this computed
  // one.
  const lastId = map.nextPartitionId - 1;
  if (map.entries.get(lastId)?.range !== undefined && !ranges.has(lastId))
    noteRanges(ranges, map.entries.values());
  for (const change of map.changes) {
    // In the last phase, `settling`, the map already shows the new owner.
    if (change.phase !== 'settling') noteRanges(ranges, entriesAfterHandover(map, change));
    noteHandover(ranges, change);
  }
}

/**
 * The new partition of a split has exactly the range that is handed over, and so has the source of
 * a merge once it is sealed (frozen for the merge).
 */
function noteHandover(ranges: Ranges, step: Pick<RangeStep, keyof RangeStep>): void {
  const partitionId = step.kind === 'split' ? step.targetId : step.sourceId;
  noteRanges(ranges, [{ partitionId, rangeVersion: step.version, range: step.range }]);
}

function noteRanges(
  ranges: Ranges,
  entries: Iterable<Pick<MapEntry, 'partitionId' | 'rangeVersion' | 'range'>>,
): void {
  for (const { partitionId, rangeVersion, range } of entries) {
    const known = ranges.get(partitionId) ?? new Map<number, Hashes>();
    if (range !== undefined && !known.has(rangeVersion))
      ranges.set(partitionId, known.set(rangeVersion, range));
  }
}

/**
 * Fills in ranges that no map shows. A split removes the step's range from its partition, and a
 * merge adds it. So a known range before a step gives the range after it (the forward pass), and a
 * known range after a step gives the range before it (the backward pass).
 */
function noteSteps(ranges: Ranges, survivors: readonly Survivor[]): void {
  const loggedSteps = survivors.flatMap(({ replicas, genesis }) =>
    // Steps from before an earlier recovery say nothing about this cluster's ranges.
    [...replicas.values()]
      .flatMap(versionStepsOf)
      .filter(({ step }) => step.version > genesis.record.map.version),
  );
  loggedSteps.sort((a, b) => a.step.version - b.step.version);
  for (const { step } of loggedSteps) noteHandover(ranges, step);
  for (const { partitionId, previousVersion, step } of loggedSteps) {
    const known =
      previousVersion === undefined ? undefined : ranges.get(partitionId)?.get(previousVersion);
    const range = known && (step.kind === 'split' ? rangeWithoutEnd : joined)(known, step.range);
    noteRanges(ranges, [{ partitionId, rangeVersion: step.version, range }]);
  }
  for (const { partitionId, previousVersion, step } of loggedSteps.toReversed()) {
    const known = ranges.get(partitionId)?.get(step.version);
    const range = known && (step.kind === 'merge' ? rangeWithoutEnd : joined)(known, step.range);
    if (previousVersion !== undefined)
      noteRanges(ranges, [{ partitionId, rangeVersion: previousVersion, range }]);
  }
}

interface VersionStep {
  readonly partitionId: PartitionId;
  /** The version before the step, if the log tells it. */
  readonly previousVersion: number | undefined;
  readonly step: RangeStep;
}

/**
 * A replica's steps, each with the version before it. That is the version of the previous step,
 * except for the first step after the stored state (`base`), where the state's descriptor tells it.
 */
function versionStepsOf({
  partitionId,
  steps,
  base,
  descriptor,
  hasState,
}: Replica): VersionStep[] {
  const { version = 0, isEmptied = false } = descriptor?.range ?? {};
  const first = steps.find(({ index }) => index > base.index);
  return steps.map((each, at) => ({
    partitionId,
    previousVersion:
      each !== first ? steps[at - 1]?.step.version : hasState && !isEmptied ? version : undefined,
    step: each.step,
  }));
}

function joined(one: Hashes, other: Hashes): Hashes {
  return {
    fromHash: Math.min(one.fromHash, other.fromHash),
    endHash: Math.max(one.endHash, other.endHash),
  };
}

function rangeWithoutEnd(whole: Hashes, end: Hashes): Hashes {
  return whole.fromHash === end.fromHash
    ? { fromHash: end.endHash, endHash: whole.endHash }
    : { fromHash: whole.fromHash, endHash: end.fromHash };
}

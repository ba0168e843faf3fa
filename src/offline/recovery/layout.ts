// During the recovery from a lost quorum, turns the chosen partitions (`choice.ts`) into the
// partition map and the logs of the new cluster; pure. Each partition is made from its stage: the
// part of a surviving replica's log that was chosen for it.
//
// No state machine is available here, so the new nodes compute the states by applying these logs at
// their first start. That needs changes to the steps, which are the entries of splits and merges:
//
// - A stage may have keys that were given to another partition. To remove them, a split without
//   members is appended. It creates no partition, and only deletes its range.
// - The splits in the old log lose their members too, because the new map already has all
//   partitions.
// - A merge reads the final state of its source, so the source's log is copied as well.

import { type Hashes, hashesOfSpaceAt, spaceOfHash } from '../../cluster/hash-ranges.ts';
import { checkedMap, isReopening, type RangeStep } from '../../cluster/map-format.ts';
import {
  defaultPlacement,
  indexEntries,
  type MapEntry,
  type PartitionMap,
} from '../../cluster/partition-map.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { type Choice, type Chosen, rangeOf } from './choice.ts';
import { isRangeUncertain } from './prospects.ts';
import { type Prefix, stepsThrough } from './stages.ts';

export interface NewLog {
  readonly partitionId: PartitionId;
  /**
   * The old logs that this one is copied from, each up to an index. The first part gives the
   * starting state, and each further part continues the part before it. There are several if a
   * split's target had not stored its own state yet: its log then begins with that of the split's
   * source. Without parts, the log is empty.
   */
  readonly parts: readonly Prefix[];
  /** Entries after the last part are empty, or steps. */
  readonly lastIndex: LogIndex;
  /** All steps of the log. */
  readonly steps: ReadonlyMap<LogIndex, RangeStep>;
  /** The data of the entries of messages that the recovery adds. */
  readonly messageSteps?: ReadonlyMap<LogIndex, Uint8Array>;
  /**
   * For the source of a merge, the id of its target. Such a log is not in the map, and is removed
   * once the target has stored the merged state.
   */
  readonly sealedFor: PartitionId | undefined;
}

export interface Layout {
  readonly map: PartitionMap;
  readonly logs: readonly NewLog[];
  /** The hash spaces (one per state machine) of the logs that the map does not list. */
  readonly spaces: ReadonlyMap<PartitionId, number>;
}

interface LayoutDraft {
  readonly choice: Choice;
  readonly logs: NewLog[];
  readonly spaces: Map<PartitionId, number>;
  readonly takenIds: Set<PartitionId>;
  /**
   * Partitions that keep their own log and id. A split between two of them keeps its real target,
   * so that change feeds can follow it.
   */
  readonly continuedIds: ReadonlySet<PartitionId>;
  /** A dummy target for all other splits, which only delete keys: an id that no partition gets. */
  nobodyId: PartitionId | undefined;
  nextPartitionId: PartitionId;
  version: number;
}

export function layOut(choice: Choice): Layout {
  const { partitions, history } = choice;
  const continued = partitions.filter(
    ({ partitionId, stage }) => stage?.replica.partitionId === partitionId && !stage.parent,
  );
  const draft: LayoutDraft = {
    choice,
    logs: [],
    spaces: new Map(),
    takenIds: new Set(partitions.map(({ partitionId }) => partitionId)),
    continuedIds: new Set(continued.map(({ partitionId }) => partitionId)),
    nobodyId: undefined,
    nextPartitionId: choice.nextPartitionId,
    version: choice.version,
  };
  // Partition 0 gets a log, but no entry in the map.
  const [, ...entries] = partitions.map((chosen) => addPartition(draft, chosen));
  const listed = indexEntries(entries);
  const { logs, nextPartitionId, version } = draft;
  const mergedIds = history.newestMap.mergedIds.filter((id) => !listed.entries.has(id));
  const map = {
    ...history.newestMap,
    ...listed,
    version,
    nextPartitionId,
    mergedIds,
    changes: [],
    sites: [],
  };
  return { map: checkedMap(map), logs, spaces: draft.spaces };
}

function addPartition(draft: LayoutDraft, chosen: Chosen): MapEntry {
  const { partitionId, range, stage } = chosen;
  const parts = partsOf(stage);
  const steps = stepsOf(draft, { partitionId, parts, sealedFor: undefined });
  // New entries go after every index that a state machine may have seen, so that none is reused.
  let lastIndex = Math.max(
    stage?.replica.last.index ?? 0,
    stage?.replica.descriptor?.machineIndex ?? 0,
  );
  let rangeVersion = stage?.version ?? 0;
  for (const surplus of surplusRangesOf(draft.choice, chosen)) {
    rangeVersion = ++draft.version;
    steps.set(
      ++lastIndex,
      deletionStep(draft, { sourceId: partitionId, range: surplus, version: rangeVersion }),
    );
  }
  draft.logs.push({ partitionId, parts, lastIndex, steps, sealedFor: undefined });
  const { entries } = draft.choice.history.newestMap;
  const { placement = defaultPlacement } =
    entries.get(partitionId) ?? entries.get(stage?.replica.partitionId ?? 0) ?? {};
  const log = entries.get(partitionId)?.log;
  const origin = { kind: 'genesis' } as const;
  return { partitionId, range, rangeVersion, origin, placement, ...(log && { log }) };
}

function partsOf(prefix: Prefix | undefined): Prefix[] {
  const parts: Prefix[] = [];
  for (let part = prefix; part !== undefined; part = part.parent) parts.unshift(part);
  return parts;
}

/** The hashes that the stage may have, and that belong to other partitions. */
function surplusRangesOf({ history }: Choice, { range, stage }: Chosen): Hashes[] {
  if (range === undefined || stage === undefined) return [];
  const known = isRangeUncertain(history, stage) ? undefined : rangeOf(history, stage);
  const formerRange = known ?? hashesOfSpaceAt(range.fromHash);
  return [
    { fromHash: formerRange.fromHash, endHash: range.fromHash },
    { fromHash: range.endHash, endHash: formerRange.endHash },
  ].filter(({ fromHash, endHash }) => fromHash < endHash);
}

/** Rewrites the steps in a log's parts for the partition ids of the new cluster. */
function stepsOf(
  draft: LayoutDraft,
  { partitionId, parts, sealedFor }: Omit<NewLog, 'steps' | 'lastIndex'>,
): Map<LogIndex, RangeStep> {
  const steps = new Map<LogIndex, RangeStep>();
  for (const part of parts) {
    for (const { index, step } of stepsThrough(part.replica, part.throughIndex)) {
      const source = part.sources.get(index);
      const localStep = { ...step, sourceId: partitionId };
      // Only a merge has a source. Its log is copied too.
      if (source !== undefined) {
        const sourceId = addSource(draft, source, partitionId);
        draft.spaces.set(sourceId, spaceOfHash(step.range.fromHash));
        steps.set(index, {
          ...step,
          sourceId,
          targetId: partitionId,
        });
      } else if (isReopening(step)) {
        // An abandoned merge: a seal that targets its own partition unfreezes that partition.
        steps.set(index, { ...localStep, targetId: partitionId });
      } else if (localStep.kind !== 'split') {
        // A seal freezes the source of a merge. It is kept only if this log is such a source.
        if (sealedFor !== undefined) steps.set(index, { ...localStep, targetId: sealedFor });
      } else if (index === part.throughIndex && part !== parts.at(-1)) {
        // The next part is the log of this split's target, which has taken the upper hashes. So
        // here the lower hashes are deleted, and not those that the split has handed over.
        const range = { ...hashesOfSpaceAt(step.range.fromHash), endHash: step.range.fromHash };
        steps.set(index, deletionStep(draft, { ...localStep, range }));
      } else if (draft.continuedIds.has(partitionId) && draft.continuedIds.has(step.targetId)) {
        steps.set(index, { ...localStep, voters: [], learners: [] });
      } else steps.set(index, deletionStep(draft, localStep));
    }
  }
  return steps;
}

function deletionStep(
  draft: LayoutDraft,
  step: Pick<RangeStep, 'sourceId' | 'range' | 'version'>,
): RangeStep {
  draft.nobodyId ??= draft.nextPartitionId++;
  return { ...step, kind: 'split', targetId: draft.nobodyId, voters: [], learners: [] };
}

/** @returns the id under which the new stores have the source of a merge */
function addSource(draft: LayoutDraft, source: Prefix, sealedFor: PartitionId): PartitionId {
  const oldId = source.replica.partitionId;
  const partitionId = draft.takenIds.has(oldId) ? draft.nextPartitionId++ : oldId;
  draft.takenIds.add(partitionId);
  const log = { partitionId, parts: partsOf(source), sealedFor };
  const steps = stepsOf(draft, log);
  draft.logs.push({ ...log, steps, lastIndex: source.throughIndex });
  return partitionId;
}

// During the recovery from a lost quorum, chooses the partitions of the new cluster; pure. The
// survivors (the nodes whose stores remain) have stopped at different moments, so they may disagree
// about splits and merges, and thus about which partition owns a key.
//
// So the choice is made per key hash. The candidates are stages (`stages.ts`). A stage is a
// replica's log up to a split, a merge or its end, and has one range of hashes with one version.
// The hashes are cut into pieces at every known boundary, and each piece goes to the best stage
// that has it. Neighbouring pieces with the same stage form a partition. In this way, every hash
// gets exactly one owner (docs/internals/storage.md#recovery).

import { must } from '../../base/assert.ts';
import type { Hashes } from '../../cluster/hash-ranges.ts';
import { changeOf } from '../../cluster/partition-map.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { type History, historyOf } from './history.ts';
import { type Stage, stagesOf } from './stages.ts';
import type { Survivor } from './survivors.ts';

/** A partition of the new cluster. */
export interface Chosen {
  readonly partitionId: PartitionId;
  /** Undefined: it owns no keys. */
  readonly range: Hashes | undefined;
  /** Undefined: no survivor has a copy, and it begins empty. */
  readonly stage: Stage | undefined;
}

export interface Choice {
  /** What the survivors know of the ranges of the old partitions, and of their maps. */
  readonly history: History;
  /** Ascending, with partition 0. */
  readonly partitions: readonly Chosen[];
  /**
   * Stages whose range no survivor knows, and that no later stage of the same partition replaces.
   */
  readonly unplaced: readonly Stage[];
  /** `nextPartitionId` is above every id that the survivors know; `version` is their highest. */
  readonly nextPartitionId: PartitionId;
  readonly version: number;
}

/** An interval of hashes with no boundary of any known range inside it. */
interface Piece {
  readonly fromHash: number;
  endHash: number;
  /** The owner in the newest map. */
  ownerId: PartitionId;
  stage: Stage | undefined;
}

export function choosePartitions(survivors: readonly Survivor[]): Choice {
  const stages = stagesOf(survivors);
  // The best stage of each partition. `stages` has the best first, and a Map keeps the last value.
  const bestStages = new Map(
    stages.toReversed().map((stage) => [stage.replica.partitionId, stage]),
  );
  const history = historyOf(survivors, bestStages.get(0)?.survivor);
  const keyless = keylessIds(history, bestStages).map((partitionId) => ({
    partitionId,
    range: undefined,
    stage: bestStages.get(partitionId),
  }));
  const ids = [
    ...history.ranges.keys(),
    ...survivors.flatMap(({ replicas }) => [...replicas.keys()]),
  ];
  const freeId = ids.reduce((end, id) => Math.max(end, id + 1), history.newestMap.nextPartitionId);
  const keyed = assignPartitionIds(joinNeighbours(piecesOf(history, stages)), {
    best: bestStages,
    freeId,
  });
  const partitions = [...keyless, ...keyed].sort((a, b) => a.partitionId - b.partitionId);
  return {
    history,
    partitions,
    unplaced: [...bestStages.values()].filter((stage) => isUnplaced(history, stage)),
    nextPartitionId: Math.max(
      freeId,
      must(partitions.at(-1), 'there are partitions').partitionId + 1,
    ),
    version: Math.max(history.newestMap.version, stages[0]?.version ?? 0),
  };
}

/** The keys that a stage has, if a survivor knows them. */
export function rangeOf({ ranges }: History, { replica, version }: Stage): Hashes | undefined {
  return ranges.get(replica.partitionId)?.get(version);
}

function isUnplaced(history: History, stage: Stage): boolean {
  return stage.version > 0 && rangeOf(history, stage) === undefined;
}

/**
 * The partitions to keep that own no keys. To lose nothing, a partition is kept if its creation may
 * have been committed, and dropped only if its removal is known to be committed.
 */
function keylessIds(
  { committedMap, newestMap, ranges }: History,
  bestStages: ReadonlyMap<PartitionId, Stage>,
): PartitionId[] {
  const idsInMaps = [committedMap, newestMap].flatMap((map) =>
    [...map.entries.keys()].filter((id) => changeOf(map, id) === undefined),
  );
  const idsNewerThanCommitted = [...bestStages.keys()].filter(
    (id) => id >= committedMap.nextPartitionId,
  );
  return [...new Set([0, ...idsInMaps, ...idsNewerThanCommitted])].filter((id) => !ranges.has(id));
}

/** Cuts the hashes into pieces, and gives each piece its stage. */
function piecesOf(history: History, stages: readonly Stage[]): Piece[] {
  const knownRanges = [...history.ranges].flatMap(([partitionId, versions]) =>
    [...versions].map(([version, range]) => ({ partitionId, version, ...range })),
  );
  const ends = [...knownRanges, ...history.newestMap.ranges].flatMap((each) => [
    each.fromHash,
    each.endHash,
  ]);
  const starts = [...new Set(ends)].sort((a, b) => a - b);
  const pieces = starts.slice(1).map(
    (endHash, at): Piece => ({
      fromHash: starts[at] ?? 0,
      endHash,
      ownerId: 0,
      stage: undefined,
    }),
  );
  const positions = new Map(starts.map((hash, at) => [hash, at]));
  const piecesWithin = (range: Hashes): Piece[] =>
    pieces.slice(positions.get(range.fromHash), positions.get(range.endHash));
  const piecesEverOwnedBy = ({ replica }: Stage): Piece[] =>
    [...(history.ranges.get(replica.partitionId)?.values() ?? [])].flatMap(piecesWithin);
  knownRanges.sort((a, b) => b.version - a.version);
  // Whether the newest known range with this piece, up to the stage's version, is of its partition.
  const wasLastOwnedBy = ({ replica, version }: Stage, { fromHash }: Piece): boolean =>
    knownRanges.find(
      (each) => each.version <= version && each.fromHash <= fromHash && fromHash < each.endHash,
    )?.partitionId === replica.partitionId;

  for (const range of history.newestMap.ranges)
    for (const piece of piecesWithin(range)) piece.ownerId = range.partitionId;
  // Stages claim pieces, the best stage first. A stage whose range is unknown claims the pieces
  // that were last seen in its partition. In the second loop, it also gets any unclaimed piece that
  // its partition has ever owned.
  for (const stage of stages) {
    const range = rangeOf(history, stage);
    const claimedPieces = range
      ? piecesWithin(range)
      : piecesEverOwnedBy(stage).filter((piece) => !piece.stage && wasLastOwnedBy(stage, piece));
    for (const piece of claimedPieces) piece.stage ??= stage;
  }
  for (const stage of stages.filter((each) => isUnplaced(history, each))) {
    for (const piece of piecesEverOwnedBy(stage)) piece.stage ??= stage;
  }
  // A piece without an owner belongs to a state machine that the cluster has removed.
  return pieces.filter(({ ownerId }) => ownerId !== 0);
}

/**
 * Joins neighbouring pieces that have the same stage, or that have no stage and had the same owner.
 */
function joinNeighbours(pieces: readonly Piece[]): Piece[] {
  const result: Piece[] = [];
  for (const piece of pieces) {
    const last = result.at(-1);
    if (last !== undefined && (last.stage ?? last.ownerId) === (piece.stage ?? piece.ownerId))
      last.endHash = piece.endHash;
    else result.push({ ...piece });
  }
  return result;
}

/**
 * Gives each piece a partition id. The piece with a partition's best log keeps that partition's id.
 * Any other piece takes the first free one of: its log's id, its last owner's id, a new id.
 */
function assignPartitionIds(
  pieces: readonly Piece[],
  {
    best: bestStages,
    freeId,
  }: { readonly best: ReadonlyMap<PartitionId, Stage>; readonly freeId: PartitionId },
): Chosen[] {
  const chosen = new Map<PartitionId, Chosen>();
  const piecesWithoutId = new Set(pieces);
  let nextId = freeId;
  const idPreferences: ((piece: Piece) => PartitionId | undefined)[] = [
    ({ stage }) =>
      stage && bestStages.get(stage.replica.partitionId) === stage
        ? stage.replica.partitionId
        : undefined,
    ({ stage }) => stage?.replica.partitionId,
    ({ ownerId }) => ownerId,
    () => nextId++,
  ];
  for (const preferredId of idPreferences) {
    for (const piece of piecesWithoutId) {
      const partitionId = preferredId(piece);
      if (partitionId === undefined || chosen.has(partitionId)) continue;
      const { fromHash, endHash, stage } = piece;
      chosen.set(partitionId, { partitionId, range: { fromHash, endHash }, stage });
      piecesWithoutId.delete(piece);
    }
  }
  return [...chosen.values()];
}

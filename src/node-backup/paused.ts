// Lets a continuous backup keep taking cuts (recovery points: a committed index for each partition)
// during a split or merge. Such a change pauses the writes of its partitions, perhaps for minutes,
// while the other partitions go on.
//
// A "step" is the log entry that splits or merges a partition. A split has one in its source, and a
// merge has one in both source and target. As long as nothing is written after the step, a cut
// loses nothing by ending just before it, with the map from before the change. This file asks the
// replicas whether that is so, and needs no leader of these partitions
// (docs/internals/backups.md#cuts-during-a-pause).

import { flag, list, optional, record, whole } from '../base/codec.ts';
import { memberCountMax } from '../base/node-limits.ts';
import { mapLimits, type PartitionMap, type RangeChange } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { type BackupWork, backupCallLimits } from '../node/api/index.ts';
import { roundTripLimits } from '../node/control/index.ts';
import { askPeers, connectedIds, type Topic } from '../node/peers/index.ts';
import { type Partition, rangeStepIn } from '../node/replica/index.ts';
import { gapsOf, isWrite, originalIndex } from '../node/shared/index.ts';
import type { PartitionId } from '../ports/wal.ts';
import { voteResult } from '../raft/quorum.ts';
import { type Entry, EntryKind, type LogIndex, type ReplicaId } from '../raft/types.ts';

/** The backward search for a step skips at most this many checkpoints and no-ops of new leaders. */
const skippedEntriesMax = 16;

/** One replica's report of the last entry in its log that matters for a cut (`afterIndex`). */
interface LogEndReport {
  readonly partitionId: PartitionId;
  readonly replicaId: ReplicaId;
  /** No later entry is a write, a step or a membership change. */
  readonly afterIndex: LogIndex;
  /** If that entry is a committed step: the version of its change. */
  readonly stepVersion: number | undefined;
  readonly voters: readonly ReplicaId[];
  readonly isJoint: boolean;
}

/** The splits and merges whose ranges are paused. */
export interface Pauses {
  /** For each partition that nobody has written to since its step, the entry before that step. */
  readonly ends: ReadonlyMap<PartitionId, LogIndex>;
  /** The changes whose partitions are all in `ends`, although the map names the new owner. */
  readonly undoneChanges: readonly RangeChange[];
}

/**
 * Asks all nodes which partitions are paused. Guarantees that, when the call began, no write was
 * committed after any of the returned `ends`.
 */
export async function findPauses(work: BackupWork, map: PartitionMap): Promise<Pauses> {
  // The phases are `aligning` (nothing is paused yet), `applying`, and `settling` (the map already
  // names the new owner).
  const changes = map.changes.filter(({ phase }) => phase !== 'aligning');
  if (changes.length === 0) return { ends: new Map(), undoneChanges: [] };
  const ids = changes.flatMap(({ sourceId, targetId }) => [sourceId, targetId]);
  const reportsByPartition = Map.groupBy(await askAll(work, ids), ({ partitionId }) => partitionId);
  const ends = new Map<PartitionId, LogIndex>();
  const undoneChanges: RangeChange[] = [];
  for (const change of changes) {
    const { kind, phase, version, sourceId, targetId } = change;
    const [sourceReports = [], targetReports = []] = [
      reportsByPartition.get(sourceId),
      reportsByPartition.get(targetId),
    ];
    const sourceStep = stepWithoutLaterWrite(sourceReports, version);
    const targetStep = kind === 'merge' ? stepWithoutLaterWrite(targetReports, version) : undefined;
    if (phase === 'settling') {
      // The map shows the change, so the cut can precede it only if neither side has had a write.
      if (sourceStep === undefined) continue;
      // The target of a split has no step. Its log begins at the step of its source, and with the
      // same members, so it is checked against that position. `originalIndex` leaves out the
      // indexes that a restore has skipped in the source's log.
      const gaps = gapsOf(work.api.cluster.genesis.gaps, sourceId);
      const logStart = { ...sourceStep, afterIndex: originalIndex(gaps, sourceStep.afterIndex) };
      if (
        kind === 'merge'
          ? targetStep === undefined
          : !quorumHasNoWriteAfter(targetReports, logStart)
      )
        continue;
      undoneChanges.push(change);
    }
    if (sourceStep !== undefined) ends.set(sourceId, sourceStep.afterIndex - 1);
    if (targetStep !== undefined) ends.set(targetId, targetStep.afterIndex - 1);
  }
  return { ends, undoneChanges };
}

/** The report of a replica that has this step committed, unless a write is committed after it. */
function stepWithoutLaterWrite(
  reports: readonly LogEndReport[],
  version: number,
): LogEndReport | undefined {
  return reports.find(
    (each) => each.stepVersion === version && quorumHasNoWriteAfter(reports, each),
  );
}

/**
 * Whether a quorum has no write after the step. Then no such write is committed, because it would
 * be in the log of at least one member of any quorum.
 */
function quorumHasNoWriteAfter(reports: readonly LogEndReport[], step: LogEndReport): boolean {
  const votes = new Map(
    reports.map((each) => [each.replicaId, each.afterIndex <= step.afterIndex]),
  );
  return !step.isJoint && voteResult({ voters: step.voters, votersOutgoing: [] }, votes) === 'won';
}

async function askAll(work: BackupWork, request: readonly PartitionId[]): Promise<LogEndReport[]> {
  const { control, peers, settings } = work.api;
  const limits = roundTripLimits({ control, limits: backupCallLimits(work) });
  const call = { topic: silenceTopic, request, limits };
  return [
    ...(await askPeers(peers, [...connectedIds(peers), settings.nodeId], call)).values(),
  ].flat();
}

const askedPartitionsMax = 2 * mapLimits.changesMax;

/** Asks a node where the last write or step is in its logs of these partitions. */
export const silenceTopic: Topic<readonly PartitionId[], readonly LogEndReport[], Api> = {
  name: 'backup-silence',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: list(whole, askedPartitionsMax),
  response: list(
    record<LogEndReport>({
      partitionId: whole,
      replicaId: whole,
      afterIndex: whole,
      stepVersion: optional(whole),
      // During a readmission, a node has two replicas.
      voters: list(whole, 2 * memberCountMax),
      isJoint: flag,
    }),
    askedPartitionsMax,
  ),
  async answer(api, ids) {
    const partitions = ids.flatMap((id) => api.replicas.partitions.get(id) ?? []);
    const running = partitions.filter(({ stopError }) => stopError === undefined);
    return await Promise.all(running.map((partition) => logEndOf(api, partition)));
  },
};

async function logEndOf(api: Api, partition: Partition): Promise<LogEndReport> {
  const { id: partitionId, raft } = partition;
  const { lastIndex, commitIndex } = raft.log;
  let afterIndex = lastIndex;
  let entry = await entryAt(api, partition, afterIndex);
  while (entry !== undefined && isSkippable(entry) && lastIndex - afterIndex < skippedEntriesMax)
    entry = await entryAt(api, partition, --afterIndex);
  // A step is appended only when all earlier membership changes are committed. Once those changes
  // are applied here, the voters in `confState` are the voters from the step on.
  const isKnown = afterIndex <= commitIndex && raft.log.appliedIndex >= afterIndex - 1;
  const { voters, votersOutgoing } = raft.confState;
  return {
    partitionId,
    replicaId: raft.id,
    afterIndex,
    stepVersion: isKnown ? entry && rangeStepIn(entry)?.version : undefined,
    voters,
    isJoint: votersOutgoing.length > 0,
  };
}

function isSkippable(entry: Entry): boolean {
  return entry.kind === EntryKind.normal && !isWrite(entry) && rangeStepIn(entry) === undefined;
}

/** Undefined if the entry is compacted, or neither in memory nor committed. */
async function entryAt(
  api: Api,
  partition: Partition,
  index: LogIndex,
): Promise<Entry | undefined> {
  const { log } = partition.raft;
  if (index >= log.tailFirstIndex) return log.tail[index - log.tailFirstIndex];
  if (index <= log.compactedIndex || index > log.commitIndex) return undefined;
  const range = { partitionId: partition.id, fromIndex: index, endIndex: index + 1, bytesMax: 1 };
  const [entry] = await api.replicas.wal.read(range);
  return entry;
}

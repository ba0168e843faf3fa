// Decides what a repair of a damaged store may do, before anything is fetched or written.
// docs/internals/storage.md#repair has the proof. Committed entries are the same on every replica,
// so those up to the replica's own commit index are replaced one by one. If anything after it is
// damaged, everything after it is replaced with what the cluster has committed, and only if the new
// log is at least as up to date as the old one (§5.4.1), because the replica may have acknowledged
// those entries. A lost vote cannot be repaired.

import { KommanderError } from '../../base/errors.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { HardState, LogIndex, Term } from '../../raft/types.ts';
import type { StoreDamage } from '../../wal/closed/store-reader.ts';
import type { StoreSurvey, SurveyedPartition } from '../../wal/closed/store-survey.ts';
import type { LogPeer } from './peers.ts';

/** Entries `from … last`. */
export interface IndexRange {
  readonly from: LogIndex;
  readonly last: LogIndex;
}

/** What one damaged partition needs. */
export interface PartitionNeed {
  readonly partitionId: PartitionId;
  readonly hardState: HardState;
  /** The highest index that the replica itself knows to be committed. */
  readonly commitIndex: LogIndex;
  /** Damaged entries up to `commitIndex`, ascending and not adjacent. */
  readonly ranges: readonly IndexRange[];
  /**
   * Set if something after `commitIndex` is damaged: the highest term and index that the log may
   * have ended with. `lastIndex` is undefined if the store does not tell.
   */
  readonly end: { readonly term: Term; readonly lastIndex: LogIndex | undefined } | undefined;
}

/**
 * What each damaged partition needs.
 *
 * @throws REPAIR_REFUSED something is damaged that no peer can provide
 */
export function needsOf(survey: StoreSurvey): PartitionNeed[] {
  const unboundedDamage = survey.damages.find(({ lost }) => lost === 'anything');
  if (unboundedDamage !== undefined) {
    const where =
      unboundedDamage.partitionId === undefined
        ? ''
        : ` of partition ${unboundedDamage.partitionId}`;
    throw repairRefusal(
      `more than entries${where} is damaged (${unboundedDamage.what}); this node may have forgotten a vote`,
    );
  }
  const state = survey.damages.find(({ lost }) => lost === 'state');
  if (state !== undefined) {
    throw repairRefusal(
      `the state at the base of partition ${state.partitionId} is damaged (${state.what}), and peers give entries only`,
    );
  }
  if (survey.damages.length < survey.damageCount)
    throw repairRefusal(`${survey.damageCount} places are damaged`);
  return survey.partitions
    .map((partition) => ({
      partition,
      damages: survey.damages.filter(({ partitionId }) => partitionId === partition.partitionId),
    }))
    .filter(({ damages }) => damages.length > 0)
    .map(({ partition, damages }) => needOf(partition, damages));
}

function needOf(partition: SurveyedPartition, damages: readonly StoreDamage[]): PartitionNeed {
  const { partitionId, hardState, base, lastIndex, termRuns } = partition;
  if (hardState === undefined) throw repairRefusal(`partition ${partitionId} has no hard state`);
  const commitIndex = Math.max(hardState.commitIndex, base?.index ?? 0);
  const damagedRanges = damages.map(({ index = 1, lastIndex: last = Number.MAX_SAFE_INTEGER }) => ({
    from: index,
    last,
  }));
  const ranges = mergeRanges(
    damagedRanges
      .filter(({ from }) => from <= commitIndex)
      .map(({ from, last }) => ({ from, last: Math.min(last, commitIndex) })),
  );
  const isUncommittedDamaged = damagedRanges.some(({ last }) => last > commitIndex);
  if (!isUncommittedDamaged) return { partitionId, hardState, commitIndex, ranges, end: undefined };
  const lastDamagedIndex = Math.max(...damagedRanges.map(({ last }) => last));
  // A hard state is stored before or with the entries of its term, so no entry has a later term.
  const end =
    lastDamagedIndex <= lastIndex
      ? { term: termRuns.at(-1)?.term ?? 0, lastIndex }
      : {
          term: hardState.term,
          lastIndex: lastDamagedIndex === Number.MAX_SAFE_INTEGER ? undefined : lastDamagedIndex,
        };
  return { partitionId, hardState, commitIndex, ranges, end };
}

function mergeRanges(ranges: readonly IndexRange[]): IndexRange[] {
  const result: IndexRange[] = [];
  for (const range of ranges.toSorted((one, other) => one.from - other.from)) {
    const before = result.at(-1);
    if (before === undefined || range.from > before.last + 1) result.push(range);
    else result[result.length - 1] = { ...before, last: Math.max(before.last, range.last) };
  }
  return result;
}

/**
 * The peer that has everything that is needed. If there are several, the one that has applied most.
 *
 * @throws REPAIR_REFUSED none has; the message gives the reason for each peer
 */
export function peerFor(need: PartitionNeed, peers: readonly LogPeer[]): LogPeer {
  const { partitionId, commitIndex, ranges, end } = need;
  const from = ranges[0]?.from ?? commitIndex + 1;
  const last = end === undefined ? (ranges.at(-1)?.last ?? commitIndex) : commitIndex;
  const reasons: string[] = [];
  const capablePeers = peers.filter(({ nodeId, partitions }) => {
    const positions = partitions.get(partitionId);
    if (positions === undefined) reasons.push(`${nodeId} has no such partition`);
    else if (positions.compactedIndex >= from)
      reasons.push(`${nodeId} has compacted its log up to ${positions.compactedIndex}`);
    else if (positions.lastApplied < last)
      reasons.push(`${nodeId} has applied up to ${positions.lastApplied} only`);
    else return true;
    return false;
  });
  const [best] = capablePeers.toSorted(
    (one, other) => appliedBy(other, partitionId) - appliedBy(one, partitionId),
  );
  if (best !== undefined) return best;
  throw repairRefusal(
    `no peer can give entries ${from} … ${last} of partition ${partitionId}: ${reasons.join(', ')}`,
  );
}

export function appliedBy(peer: LogPeer, partitionId: PartitionId): LogIndex {
  return peer.partitions.get(partitionId)?.lastApplied ?? 0;
}

interface LogEnd {
  readonly term: Term;
  readonly index: LogIndex;
}

/**
 * Whether a log which ends with the entry `committed` is at least as up to date as the damaged one
 * (§5.4.1).
 */
export function isUpToDate({ end }: PartitionNeed, committed: LogEnd): boolean {
  if (end === undefined || committed.term > end.term) return true;
  const { term, lastIndex = Number.POSITIVE_INFINITY } = end;
  return committed.term === term && committed.index >= lastIndex;
}

/** @throws REPAIR_REFUSED unless `isUpToDate` */
export function checkUpToDate(need: PartitionNeed, committed: LogEnd): void {
  const { partitionId, end } = need;
  if (end === undefined || isUpToDate(need, committed)) return;
  const { term } = end;
  const was = end.lastIndex === undefined ? `of term ${term}` : `${end.lastIndex} of term ${term}`;
  throw new KommanderError(
    `partition ${partitionId} cannot be repaired yet: its log may have ended with entry ${was}, which this node may have ` +
      `acknowledged, and the cluster has committed up to ${committed.index} of term ${committed.term}; nothing was written. ` +
      `Wait until more is committed (\`kommander transfer ${partitionId} NODE\` begins a new term), or readmit the node`,
    { code: 'REPAIR_REFUSED', details: { partitionId } },
  );
}

/** The error for a repair that will not become possible later. */
export function repairRefusal(reason: string): KommanderError {
  return new KommanderError(
    `the store cannot be repaired: ${reason}; nothing was written. Readmit the node with an empty directory, or restore a backup`,
    { code: 'REPAIR_REFUSED' },
  );
}

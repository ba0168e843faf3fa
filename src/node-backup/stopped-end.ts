// Decides where a backup ends a partition that has no leader, because too many nodes lack its
// machine (docs/internals/backups.md#partitions-without-their-machine). The end must include every
// committed entry, and no entry that a later leader could replace. Pure.

import { isDeepStrictEqual } from 'node:util';
import { isRetired, type Roster } from '../cluster/roster.ts';
import type { LogPosition } from '../raft/log.ts';
import { voteResult } from '../raft/quorum.ts';
import type { LogIndex, ReplicaId } from '../raft/types.ts';
import type { LogReport, StoppedEnd } from './state.ts';

/** Undefined if the partition can still commit, or the logs of silent voters would be needed. */
export function stoppedEndOf(
  roster: Roster,
  reports: readonly LogReport[],
): LogPosition | undefined {
  const [best] = reports.toSorted((a, b) => b.commitIndex - a.commitIndex);
  if (best === undefined || !blocksQuorum(roster, best, reports)) return undefined;
  const voterIds = new Set(voterIdsOf(best).filter((id) => !isRetired(roster, id)));
  const voters = reports.filter(({ replicaId }) => voterIds.has(replicaId));
  // Whoever could win an election has all committed entries (§5.4.1).
  const electable = voters.filter((one) => {
    const votes = new Map(voters.map((other) => [other.replicaId, isUpToDate(one, other)]));
    return voteResult(best, votes) === 'won';
  });
  const [first] = electable;
  if (first === undefined) return undefined;
  const committed = { index: best.commitIndex, term: best.termEnds[0]?.term ?? 0 };
  const common = first.termEnds
    .map(({ term }) => ({
      term,
      index: Math.min(...electable.map((each) => endOfTerm(each, term))),
    }))
    .findLast(({ index }) => index > committed.index);
  if (common === undefined) return committed;
  // If these are all who could ever lead, what they have in common will never be replaced.
  const areAllKnown = voters.length === voterIds.size && !voters.some((each) => each.isChanging);
  return areAllKnown ? common : undefined;
}

/**
 * Whether an end that was found earlier is still right: nothing can have been committed without the
 * replicas that are unchanged. If only retired replicas had it, the backup has the last copy, and
 * must not go on to replace that.
 */
export function stillHolds(
  roster: Roster,
  end: StoppedEnd,
  reports: readonly LogReport[],
): boolean {
  const unchanged = reports.filter((each) => end.reports.some((it) => isDeepStrictEqual(it, each)));
  const holders = end.reports.filter((each) => endOfTerm(each, end.term) >= end.index);
  return (
    holders.some(({ replicaId }) => !isRetired(roster, replicaId)) &&
    end.reports.every((view) => blocksQuorum(roster, view, unchanged))
  );
}

/** Whether every quorum of the voters that `view` names needs a stopped or retired replica. */
export function blocksQuorum(
  roster: Roster,
  view: LogReport,
  reports: readonly LogReport[],
): boolean {
  const stopped = reports.flatMap(({ isStopped, replicaId }) => (isStopped ? replicaId : []));
  const silent = [...stopped, ...voterIdsOf(view).filter((id) => isRetired(roster, id))];
  return (
    stopped.length > 0 && voteResult(view, new Map(silent.map((id) => [id, false]))) === 'lost'
  );
}

function voterIdsOf({ voters, votersOutgoing }: LogReport): ReplicaId[] {
  return [...voters, ...votersOutgoing];
}

/** 0 if the report names no entry of that term. */
export function endOfTerm({ termEnds }: LogReport, term: number): LogIndex {
  return termEnds.find((each) => each.term === term)?.index ?? 0;
}

function isUpToDate(one: LogReport, other: LogReport): boolean {
  const { term = 0, index = 0 } = other.termEnds.at(-1) ?? {};
  return (one.termEnds.at(-1)?.term ?? 0) > term || endOfTerm(one, term) >= index;
}

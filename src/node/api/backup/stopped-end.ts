// Decides where a backup ends a partition that has no leader, because too many nodes lack its
// machine (docs/internals/backups.md#partitions-without-their-machine). The end must include every
// committed entry, and no entry that a later leader could replace. Pure.

import type { LogPosition } from '../../../raft/log.ts';
import { voteResult } from '../../../raft/quorum.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { LogReport } from '../state/backup.ts';

/** Undefined if the partition can still commit, or the logs of silent voters would be needed. */
export function stoppedEndOf(reports: readonly LogReport[]): LogPosition | undefined {
  const [best] = reports.toSorted((a, b) => b.commitIndex - a.commitIndex);
  if (best === undefined || !blocksQuorum(best, reports)) return undefined;
  const voterIds = new Set([...best.voters, ...best.votersOutgoing]);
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

/** Whether every quorum of the voters that `view` names needs a stopped replica. */
export function blocksQuorum(view: LogReport, reports: readonly LogReport[]): boolean {
  const stopped = reports.filter(({ isStopped }) => isStopped);
  return voteResult(view, new Map(stopped.map(({ replicaId }) => [replicaId, false]))) === 'lost';
}

/** 0 if the report names no entry of that term. */
export function endOfTerm({ termEnds }: LogReport, term: number): LogIndex {
  return termEnds.find((each) => each.term === term)?.index ?? 0;
}

function isUpToDate(one: LogReport, other: LogReport): boolean {
  const { term = 0, index = 0 } = other.termEnds.at(-1) ?? {};
  return (one.termEnds.at(-1)?.term ?? 0) > term || endOfTerm(one, term) >= index;
}

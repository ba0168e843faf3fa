// During the recovery from a lost quorum, leaves out the uncommitted entries that a later leader
// has replaced. They were never acknowledged. If they were kept, their messages (commands sent to
// other partitions) would get the same positions as messages of the later leader, and receivers
// would drop them as duplicates. A replacement can be proved from the batches of messages that the
// later leader has sent, because each batch names the terms in that leader's log.

import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex, Term } from '../../raft/types.ts';
import type { Choice, Chosen } from './choice.ts';
import type { Contents } from './contents.ts';
import { keptEntries, messageStepIn } from './message-steps.ts';
import type { Stage } from './stages.ts';

/** For each term in a partition's committed log, the lowest index that is known to have it. */
type FirstIndexByTerm = Map<Term, LogIndex>;

/** @param contents the logs that result from `choice` */
export async function withoutSuperseded(choice: Choice, contents: Contents): Promise<Choice> {
  const termsByPartition = new Map<PartitionId, FirstIndexByTerm>();
  for (const { stage } of choice.partitions)
    if (stage !== undefined && stage.throughIndex > stage.commitIndex)
      termsByPartition.set(stage.replica.partitionId, new Map());
  for await (const { entries } of termsByPartition.size === 0 ? [] : keptEntries(contents))
    for (const step of entries.map(messageStepIn)) {
      const history = step?.kind === 'batch' ? step.history : undefined;
      const terms = history && termsByPartition.get(history.partitionId);
      for (const [index, term] of history?.terms ?? [])
        terms?.set(term, Math.min(index, terms.get(term) ?? index));
    }
  const truncate = ({ stage, ...chosen }: Chosen): Chosen => {
    const terms = stage && termsByPartition.get(stage.replica.partitionId);
    return { ...chosen, stage: terms ? { ...stage, throughIndex: endOf(stage, terms) } : stage };
  };
  return { ...choice, partitions: choice.partitions.map(truncate) };
}

/**
 * The last index to keep. If the committed log has a later term at some index than this replica
 * has, the two logs differ from that index on.
 */
function endOf({ replica, commitIndex, throughIndex }: Stage, terms: FirstIndexByTerm): LogIndex {
  let end = throughIndex;
  for (const [term, index] of terms) {
    const replicaTerm = replica.termRuns.findLast(({ firstIndex }) => firstIndex <= index)?.term;
    // An index up to `commitIndex` proves nothing: it may be from before an earlier recovery, after
    // which the terms began lower.
    if (index > commitIndex && replicaTerm !== undefined && replicaTerm < term)
      end = Math.min(end, index - 1);
  }
  return end;
}

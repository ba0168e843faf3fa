// Hands the leadership to a voter whose log reaches further back, so that a slow member misses no
// entry. This concerns only partitions without a state machine, where a snapshot has no state and
// makes its receiver skip entries. A leader that has joined late may lack old entries that the
// other voters still keep for that member. So before it sends a snapshot, the leader looks for a
// voter that has them.

import { isKommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { tryCallPeer } from '../../peers/index.ts';
import type { WaitLimits } from '../../shared/index.ts';
import { limitsOf, waited } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import { pageTopic } from '../feed/log-pages.ts';
import { submitTransfer } from '../leadership/leadership.ts';
import { chooseSuccessor } from '../leadership/successors.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { LogSearch } from '../state/snapshots.ts';

/**
 * Election timeouts that the leader waits for the answers of the voters, and again for each
 * transfer of the leadership.
 */
const waitElections = 2;

/**
 * Whether the leader must send no snapshot yet. It searches once for each term and missing entry.
 */
export function seeksLongerLog(replicas: Replicas, partition: Partition): boolean {
  const { raft, machine, snapshots } = partition;
  if (machine !== undefined || replicas.settings.logOnlyCompaction !== 'slowest') return false;
  const fromIndex = highestMissingIndex(partition);
  // A member with an empty log is new, and need not get the earlier entries.
  if (fromIndex <= 1) return false;
  if (snapshots.search?.term !== raft.currentTerm || snapshots.search.fromIndex !== fromIndex) {
    const search = { term: raft.currentTerm, fromIndex, isFinished: false };
    snapshots.search = search;
    handOver(replicas, partition, search)
      .catch((error: unknown) => stopPartition(replicas, partition, error))
      .finally(() => {
        search.isFinished = true;
      });
  }
  return !snapshots.search.isFinished;
}

/**
 * The highest entry that a member needs next and this log lacks. A voter that lacks this entry
 * lacks the lower ones too.
 */
function highestMissingIndex({ raft: { progress, log } }: Partition): LogIndex {
  let index = 0;
  for (const { nextIndex } of progress.values())
    if (nextIndex <= log.compactedIndex) index = Math.max(index, nextIndex);
  return index;
}

/** Offers the leadership once to each voter that has the entry. */
async function handOver(
  replicas: Replicas,
  partition: Partition,
  search: LogSearch,
): Promise<void> {
  const { fromIndex: missingIndex, term } = search;
  let untried = await votersWith(replicas, partition, missingIndex);
  while (untried.length > 0) {
    const successor = chooseSuccessor(replicas, partition, untried);
    untried = untried.filter((id) => id !== successor);
    const to = replicas.peers.nodeIds.get(successor ?? 0);
    if (to === undefined) continue;
    const isCurrent = isLeading(replicas, partition) && partition.raft.currentTerm === term;
    if (!isCurrent || replicas.node.state !== 'running') return;
    const fields = { partitionId: partition.id, to, missingIndex };
    try {
      await waited<NodeId>(waitLimits(replicas), (wait) =>
        submitTransfer(replicas, partition, to, wait),
      );
      replicas.observe({ level: 'info', name: 'longer-log-leads', fields });
      return;
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      replicas.observe({
        level: 'warn',
        name: 'longer-log-not-leading',
        fields: { ...fields, error },
      });
    }
  }
}

async function votersWith(
  replicas: Replicas,
  partition: Partition,
  fromIndex: LogIndex,
): Promise<ReplicaId[]> {
  const { confState, id: ownId } = partition.raft;
  const request = { partitionId: partition.id, fromIndex, waitMs: 0 };
  const answers = await Promise.all(
    confState.voters.map(async (id) => {
      const peer = replicas.peers.nodeIds.get(id);
      if (peer === undefined || id === ownId) return [];
      const page = await tryCallPeer(replicas.peers, peer, {
        topic: pageTopic,
        request,
        limits: waitLimits(replicas),
      });
      return page?.kind === 'page' && page.entries.length > 0 ? [id] : [];
    }),
  );
  return answers.flat();
}

function waitLimits(replicas: Replicas): WaitLimits {
  return limitsOf(replicas, { timeoutMs: waitElections * replicas.settings.electionMs });
}

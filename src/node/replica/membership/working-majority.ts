// A leader never trades a working majority for one that cannot work. The old voters alone can
// commit a change after which nothing commits, and which therefore cannot be taken back. So a
// change that removes a voter or enlarges the quorum first passes a probe. A voter *works* if it
// stores a new, empty entry, and then answers that it has applied what the leader had applied
// before.
//
// A refused change that is asked for again continues its probe, so a slow voter passes in the end.

import type { NodeId } from '../../../ports/transport.ts';
import type { ConfChange } from '../../../raft/conf-change.ts';
import { changedConfState } from '../../../raft/membership.ts';
import { isMajority, quorumSize } from '../../../raft/quorum.ts';
import { propose } from '../../../raft/raft.ts';
import { EntryKind, proposedEntry, type ReplicaId } from '../../../raft/types.ts';
import { hasContact, nodesOf } from '../../peers/index.ts';
import { progressOf } from '../lag/surveys.ts';
import type { Replicas } from '../state/context.ts';
import type { VoterProbe } from '../state/membership.ts';
import { hasSoundState, type Partition } from '../state/partition.ts';
import { markDirty } from '../turns.ts';

/** A probe ends if its change was not asked for in so many election timeouts. */
const keptElections = 4;

/**
 * Begins or continues the probe of a change that the core would accept now.
 *
 * @returns the nodes that the new majority needs and that do not work: none if the change may be
 *   appended, and undefined while it is too early to tell
 */
export function probeVoters(
  replicas: Replicas,
  partition: Partition,
  change: ConfChange,
): NodeId[] | undefined {
  const { peers, node, settings } = replicas;
  const { raft } = partition;
  const before = raft.confState.voters;
  const after = changedConfState(raft.confState, change).voters;
  // The former replica of a readmitted node has no node, and is no loss.
  const removed = before.filter((id) => !after.includes(id) && peers.nodeIds.has(id));
  // Every majority that could work before is still one, as when two voters become three.
  if (removed.length === 0 && quorumSize(after.length) <= quorumSize(before.length)) return [];
  const probe = probeOf(replicas, partition, after);
  if (probe === undefined) return undefined;

  // Only `changeMembership` gives a vote to a node that has no replica yet.
  const stores = (id: ReplicaId): boolean =>
    (raft.progress.get(id)?.matchIndex ?? Infinity) >= probe.index &&
    (id === raft.id || hasContact(peers, peers.nodeIds.get(id) ?? ''));
  const works = (id: ReplicaId): boolean => stores(id) && probe.applying.has(id);
  if (hasMajority(after, works)) return [];
  for (const id of new Set([...before, ...after].filter(stores)))
    ask(replicas, partition, probe, id);

  if (probe.index > raft.log.commitIndex) return undefined;
  probe.verdictTick ??= node.tickCount + settings.electionTicks / 2;
  if (node.tickCount < probe.verdictTick) return undefined;
  // If most voters are behind with applying already, the removal of a sick one makes nothing worse.
  const isNoLoss = !hasMajority(before, works) && !removed.some(works);
  const counts = (id: ReplicaId): boolean =>
    works(id) || (isNoLoss && before.includes(id) && stores(id));
  if (hasMajority(after, counts)) return [];
  return after.filter((id) => !counts(id)).map((id) => nodesOf(peers, [id])[0] ?? `replica ${id}`);
}

/**
 * The old half of a joint configuration commits the probe's entry, so each half is judged alone.
 */
function hasMajority(voters: readonly ReplicaId[], counts: (id: ReplicaId) => boolean): boolean {
  return isMajority(voters.filter(counts).length, voters);
}

/** Undefined during a transfer of the leadership, when nothing can be appended. */
function probeOf(
  replicas: Replicas,
  partition: Partition,
  voters: readonly ReplicaId[],
): VoterProbe | undefined {
  const { tickCount } = replicas.node;
  const { raft, membership, applyState } = partition;
  for (const [key, { endTick }] of membership.probes)
    if (endTick < tickCount) membership.probes.delete(key);
  const key = `${raft.currentTerm} ${raft.confIndex} ${voters.join()}`;
  let probe = membership.probes.get(key);
  if (probe === undefined) {
    if (propose(raft, [proposedEntry(EntryKind.normal)]) === 'dropped') return undefined;
    markDirty(replicas, partition);
    probe = {
      index: raft.log.lastIndex,
      appliedIndex: applyState.lastApplied,
      applying: new Set(hasSoundState(partition) ? [raft.id] : []),
      askTicks: new Map(),
      verdictTick: undefined,
      endTick: 0,
    };
    membership.probes.set(key, probe);
  }
  probe.endTick = tickCount + keptElections * replicas.settings.electionTicks;
  return probe;
}

/** Asks a peer what it has applied: one call at a time, and at most one in a tick. */
function ask(replicas: Replicas, partition: Partition, probe: VoterProbe, id: ReplicaId): void {
  const exchange = replicas.quiescence.pulseExchanges.get(id);
  if (exchange === undefined || replicas.node.tickCount < (probe.askTicks.get(id) ?? 0)) return;
  probe.askTicks.set(id, Infinity);
  const neededIndex = partition.raft.progress.has(id) ? probe.appliedIndex : 0;
  progressOf(replicas, exchange, [partition]).then(
    (progress) => {
      probe.askTicks.set(id, replicas.node.tickCount + 1);
      const isApplying = progress?.canStore && (progress.appliedIndexes[0] ?? 0) >= neededIndex;
      if (isApplying) probe.applying.add(id);
      else probe.applying.delete(id);
      if (partition.proposals.queue.length > 0) markDirty(replicas, partition);
    },
    (error: unknown) => replicas.loop.stopPartition(partition, error),
  );
}

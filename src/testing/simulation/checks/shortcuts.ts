// Checks the premise of all shortcuts around the Raft core: a node may delay, join, shorten or drop
// what its core sends, but never falsify it. Also counts the situations in which each is taken.

import type { Shortcut } from '../../../node/replica/state/shortcuts.ts';
import type { Frame } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isJoint } from '../../../raft/membership.ts';
import type { AppendEntries, PeerMessage } from '../../../raft/types.ts';
import { ViolationError } from '../records/violation.ts';
import { leaderOf, type NodeProcess, raftOf, type World } from '../world.ts';

/** Called with every message that a core makes. */
export function noteMade(
  { madeMessages, appendEnds }: NodeProcess,
  partitionId: PartitionId,
  message: PeerMessage,
): void {
  madeMessages.add(message);
  if (message.type !== 'appendEntries') return;
  const key = keyOf(partitionId, message);
  appendEnds.set(key, Math.max(appendEnds.get(key) ?? 0, endOf(message)));
}

/** Called with every frame that leaves a node. @throws ViolationError */
export function checkUnfalsified(nodeProcess: NodeProcess, frame: Frame): void {
  for (const item of frame.items) {
    if (item.kind !== 'raft' || nodeProcess.madeMessages.has(item.message)) continue;
    const { partitionId, message } = item;
    // A joined or shortened append has no entry that the core has sent only with another commit
    // index.
    const isDerived =
      message.type === 'appendEntries' &&
      endOf(message) <= (nodeProcess.appendEnds.get(keyOf(partitionId, message)) ?? -1);
    if (isDerived) continue;
    throw new ViolationError(
      'A node never falsifies what its core sends',
      `${nodeProcess.host.nodeId} sent ${message.type} to replica ${message.to} in term ${message.term}, which its core has not made`,
      partitionId,
    );
  }
}

export function countShortcut(
  world: World,
  nodeProcess: NodeProcess,
  shortcut: Shortcut,
  partitionId: PartitionId,
): void {
  const { coverage } = world;
  const leader = raftOf(leaderOf(world, partitionId), partitionId);
  const { confState } = leader ?? raftOf(nodeProcess, partitionId) ?? {};
  if (confState !== undefined && isJoint(confState)) coverage[`${shortcut}InJoint`] += 1;
  if (leader === undefined) return;
  if (leader.transferee !== undefined) coverage[`${shortcut}InTransfer`] += 1;
  if ([...leader.progress.values()].some(({ state }) => state === 'snapshot'))
    coverage[`${shortcut}InSnapshot`] += 1;
}

function keyOf(partitionId: PartitionId, { to, term, leaderCommit }: AppendEntries): string {
  return `${partitionId} ${to} ${term} ${leaderCommit}`;
}

function endOf({ prevLogIndex, entries }: AppendEntries): number {
  return prevLogIndex + entries.length;
}

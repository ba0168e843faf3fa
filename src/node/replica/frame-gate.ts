// Keeps a leader's appends within the frames that reach a follower (`peers/frame-limits.ts`). An
// append that is too large is divided. A single entry that is too large is not sent: the follower
// would end the connection, which all partitions share. To Raft, the append looks like a lost one.
//
// The follower would reject each later append, and the core would answer that with the same entry
// at once. So these appends are dropped too, for an election timeout. Then the core tries again,
// because a limit may have been raised, or a snapshot may have replaced the entry.

import { Lane, type NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { restOfAppend, shortenedAppend } from '../../raft/derived-messages.ts';
import { type AppendEntries, type Entry, type LogIndex, Role } from '../../raft/types.ts';
import {
  alwaysFittingBytes,
  exceededFrameLimit,
  type FrameLimit,
  itemBytesMax,
  smallestFrameLimit,
} from '../peers/index.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';

/** The most bytes that an entry adds to its payload in a frame: it may be a run of its own. */
const entryOverheadBytesMax = 48;

/** An entry that keeps a follower from getting the rest of the log. */
export interface UnsendableEntry {
  readonly partitionId: PartitionId;
  readonly index: LogIndex;
  readonly bytes: number;
  readonly follower: NodeId;
  /** That of the follower or of the leader. */
  readonly limit: FrameLimit;
}

/** Whether an append needs no `sendWithinFrames`, as nearly all do. */
export function passesFrameGate({ unsentEntries }: Partition, { entries }: AppendEntries): boolean {
  let bytes = 0;
  for (const { start, end } of entries) bytes += end - start + entryOverheadBytesMax;
  return bytes <= alwaysFittingBytes && unsentEntries === undefined;
}

/** Queues an append in as many parts as it needs, up to the first entry that fits no frame. */
export function sendWithinFrames(
  replicas: Replicas,
  partition: Partition,
  peer: NodeId,
  append: AppendEntries,
): void {
  const { peers, node } = replicas;
  const unsent = partition.unsentEntries?.get(append.to);
  const isPaused = unsent?.term === append.term && node.tickCount < unsent.retryAtTick;
  if (isPaused && append.prevLogIndex + append.entries.length >= unsent.index) return;
  const queue = (message: AppendEntries): void =>
    peers.outbox.queue(peer, Lane.bulk, { kind: 'raft', partitionId: partition.id, message });
  const limit = smallestFrameLimit(peers, [peer]);
  let rest = append;
  for (;;) {
    const count = fittingCount(rest.entries, itemBytesMax(limit));
    if (count === rest.entries.length) return queue(rest);
    if (count === 0) return pause(replicas, partition, rest, { peer, limit });
    queue(shortenedAppend(rest, count));
    rest = restOfAppend(rest, count);
  }
}

/** How many of the first entries fit into one item. */
function fittingCount(entries: readonly Entry[], bytesMax: number): number {
  // The overhead of the first entry is part of the item's own.
  let bytes = -entryOverheadBytesMax;
  const count = entries.findIndex(({ start, end }) => {
    bytes += end - start + entryOverheadBytesMax;
    return bytes > bytesMax;
  });
  return count < 0 ? entries.length : count;
}

/** Notes that the first entry of an append cannot be sent, and logs that once in a term. */
function pause(
  { node, settings, observe }: Replicas,
  partition: Partition,
  { to, term, entries }: AppendEntries,
  { peer, limit }: { readonly peer: NodeId; readonly limit: FrameLimit },
): void {
  const { index, start, end } = entries[0] as Entry;
  const bytes = end - start;
  partition.unsentEntries ??= new Map();
  const last = partition.unsentEntries.get(to);
  const retryAtTick = node.tickCount + settings.electionTicks;
  partition.unsentEntries.set(to, { index, bytes, term, retryAtTick });
  if (last?.term === term && last.index === index) return;
  const { nodeId: limitedBy, frameBytesMax } = limit;
  const fields = { peer, partitionId: partition.id, index, bytes, frameBytesMax, limitedBy };
  observe({ level: 'error', name: 'frame-item-too-large', fields });
}

/** The entries for which followers of this node still wait in vain. */
export function* unsendableEntries({ partitions, peers }: Replicas): Generator<UnsendableEntry> {
  for (const { id: partitionId, raft, unsentEntries } of partitions.values()) {
    if (unsentEntries === undefined || raft.role !== Role.leader) continue;
    for (const [id, { index, bytes, term }] of unsentEntries) {
      const follower = peers.nodeIds.get(id);
      const matchIndex = raft.progress.get(id)?.matchIndex ?? Infinity;
      const isAwaited = index > Math.max(matchIndex, raft.log.compactedIndex);
      if (follower === undefined || term !== raft.currentTerm || !isAwaited) continue;
      const limit = exceededFrameLimit(peers, follower, bytes);
      if (limit !== undefined) yield { partitionId, index, bytes, follower, limit };
    }
  }
}

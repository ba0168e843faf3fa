// The functions of the loop that every component needs: scheduling a turn, calling a core, and sending its messages.

import { Lane } from '../../ports/transport.ts';
import { hasReady, step } from '../../raft/raft.ts';
import type { Message, PeerMessage } from '../../raft/types.ts';
import type { Host } from '../host.ts';
import type { Partition } from './state/partition.ts';

/** Schedules a turn in which the partition's core is asked for work. */
export function markDirty(host: Host, partition: Partition): void {
  host.dirty.add(partition);
  watch(host, partition);
  scheduleTurn(host);
}

/** The same, if there is work. Asking now is cheaper than a visit later, when the partition has left the processor's cache. */
export function markIfWorking(host: Host, partition: Partition): void {
  const { raft, proposals, reads } = partition;
  if (hasReady(raft) || proposals.queue.length > 0 || reads.queued.length > 0)
    markDirty(host, partition);
}

/** Lets a replica apply entries again, after `applying.isBusy`. */
export function resumeApplying(host: Host, partition: Partition): void {
  partition.applying.isBusy = false;
  host.toApply.add(partition);
  markDirty(host, partition);
}

/** Makes the timer visit the partition, for as long as that is needed. */
export function watch(host: Host, partition: Partition): void {
  if (partition.quiet.isWatched) return;
  partition.quiet.isWatched = true;
  host.watched.add(partition);
}

/** Schedules a turn behind the input that is already waiting. */
export function scheduleTurn(host: Host): void {
  if (host.isTurnScheduled) return;
  host.isTurnScheduled = true;
  const { turnCount } = host;
  host.settings.clock.defer(() => {
    // The end of a write may have started a turn in the meantime.
    if (host.turnCount === turnCount) host.loop.runTurn();
  });
}

/** Resolves when the input that is already waiting was handled. */
export function nextTurn(host: Host): Promise<void> {
  return new Promise((resolve) => host.settings.clock.defer(resolve));
}

/** For long work: the result is awaited between its steps, and gives the event loop a turn when `sliceMs` are used up. */
export function takingTurns(host: Host, sliceMs = 10): () => Promise<void> {
  const { clock } = host.settings;
  let sinceMs = clock.monotonicMs();
  return async () => {
    if (clock.monotonicMs() - sinceMs < sliceMs) return;
    await nextTurn(host);
    sinceMs = clock.monotonicMs();
  };
}

/** Passes a message to a partition's core. */
export function stepPartition(host: Host, partition: Partition, message: Message): void {
  guard(host, partition, () => {
    step(partition.raft, message);
  });
}

/** Calls a core. An exception means a broken invariant, and stops this replica, not the node. */
export function guard(host: Host, partition: Partition, call: () => void): void {
  if (partition.stopped !== undefined) return;
  watch(host, partition);
  try {
    call();
  } catch (error) {
    host.loop.stopPartition(partition, error);
  }
}

/** Sends a core's message to the node of the replica in `to`. */
export function sendMessage(host: Host, partition: Partition, message: PeerMessage): void {
  const peer = host.nodeIds.get(message.to);
  if (peer === undefined) return;
  // Appends without entries use the bulk lane too: a commit index that overtook its entries would be rejected.
  const lane = message.type === 'appendEntries' ? Lane.bulk : Lane.control;
  host.outbox.queue(peer, lane, { kind: 'raft', partitionId: partition.id, message });
}

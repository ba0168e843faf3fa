// The node's main loop. A turn collects the work of all partitions that may have some: one batch for the log store, one
// frame per peer and lane, committed entries for the state machines. Disk and network work while entries are applied. A
// turn starts after input has arrived, and as soon as a write to disk has ended.

import { hasReady, takeReady } from '../../../raft/raft.ts';
import { Role } from '../../../raft/types.ts';
import type { Host } from '../../host.ts';
import { enqueueApply, runApplier } from '../apply/applier.ts';
import { noteSoftState } from '../leadership/leadership.ts';
import { drainProposals } from '../proposals/appending.ts';
import { rerouteQueue } from '../proposals/proposals.ts';
import { askForReads, noteReadState } from '../reads/reads.ts';
import { startSnapshotSend } from '../snapshots/sending.ts';
import type { Partition } from '../state/partition.ts';
import { isWriterBusy } from '../storage/queue.ts';
import { enqueueAppend, startWrite } from '../storage/writer.ts';
import { releaseIfIdle, sendPaced } from '../ticks/pacing.ts';
import { guard, scheduleTurn } from '../turns.ts';

/**
 * Applied entries and storage requests without a sync create more work, which the same turn handles. After this many
 * rounds, it ends anyway, so that new input is read.
 */
const turnRoundsMax = 8;

/**
 * Sockets send, and the store syncs, only after a turn. So many entries wait for a later turn, at most
 * `postponedTurnsMax` times: other nodes then work while this one applies them.
 */
const postponedEntriesMin = 128;
const postponedTurnsMax = 3;

export function runTurn(host: Host): void {
  host.turnCount += 1;
  host.isTurnScheduled = false;
  if (host.state === 'closed' || host.state === 'failed') return;
  // Work that arises now is done in this turn.
  host.isTurnScheduled = true;
  try {
    runRounds(host);
  } finally {
    host.isTurnScheduled = false;
  }
  releaseIfIdle(host);
  host.outbox.flush();
  // Requests may still be queued, because the last write was for other partitions.
  startWrite(host);
  if (host.dirty.size > 0 || host.toApply.size > 0 || host.outbox.hasItems) scheduleTurn(host);
}

function runRounds(host: Host): void {
  const { dirty, toApply, backlog } = host;
  for (let round = 0; round < turnRoundsMax && dirty.size + toApply.size > 0; round++) {
    for (const partition of dirty.take()) gather(host, partition);
    const hasSent = host.outbox.hasItems;
    host.outbox.flush();
    startWrite(host);
    const isLarge = backlog.entryCount >= postponedEntriesMin;
    if (isLarge && (hasSent || isWriterBusy(host)) && backlog.turnCount++ < postponedTurnsMax)
      return;
    backlog.entryCount = backlog.turnCount = 0;
    for (const partition of toApply.take())
      guard(host, partition, () => runApplier(host, partition));
  }
}

function gather(host: Host, partition: Partition): void {
  guard(host, partition, () => {
    // While the disk is busy, proposals are collected for the next batch.
    if (!isWriterBusy(host) || partition.raft.role !== Role.leader) drainProposals(host, partition);
    else if (partition.proposals.queue.length > 0) host.writer.proposers.add(partition);
    askForReads(host, partition);
    if (hasReady(partition.raft)) handOut(host, partition);
  });
}

function handOut(host: Host, partition: Partition): void {
  const ready = takeReady(partition.raft);
  for (const message of ready.messages) {
    if (message.type === 'installSnapshot') startSnapshotSend(host, partition, message);
    else sendPaced(host, partition, message);
  }
  if (ready.storageAppend !== undefined) enqueueAppend(host, partition, ready.storageAppend);
  if (ready.storageApply !== undefined) enqueueApply(host, partition, ready.storageApply);
  for (const readState of ready.readStates) noteReadState(host, partition, readState);
  if (ready.softState === undefined) return;
  noteSoftState(host, partition, ready.softState);
  rerouteQueue(host, partition);
}

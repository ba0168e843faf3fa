// After a lost quorum, `kommander recover` rebuilds the cluster from the surviving logs, and each
// partition may have lost a different amount. So a sender may have deleted a message (a command for
// another key or service) as delivered, while its receiver has lost the delivery. The recovery
// appends such messages to the receiver's log, and this file applies that entry.
//
// The deduplication watermarks of `../message-watermarks.ts` tell which messages the partition has
// really lost. Those are not run, but kept as failed messages (dead letters), because only an
// administrator knows what was done about them meanwhile. The exception is a service that repairs
// itself (`self-repair.ts`).

import { journalBoundsOf } from '../journal.ts';
import { upgradeMarks } from '../journal-watermarks.ts';
import { lostInRecovery, type RecoveryStep } from '../message-formats.ts';
import { isReceived, noMessageMarks } from '../message-watermarks.ts';
import type { Versions } from '../versions.ts';
import { type Arrival, type Fault, keep, runMessage } from './delivery.ts';
import { canRunUnparsed, repairCommandOf, repairEachKey } from './self-repair.ts';

const lostFault: Fault = { code: lostInRecovery, details: undefined, text: undefined };

/** Applies one step of a recovery, which has some of the messages that may have been lost. */
export function applyRecovery(arrival: Arrival, versions: Versions, step: RecoveryStep): undefined {
  const { store, version, entry } = arrival;
  const repairCommand = repairCommandOf(versions.newest);
  // Only the later format of the journal, the partition's list of records, has failed messages.
  if (step.messages.length > 0) upgradeMarks(store.header.marks);
  for (const [at, lostMessage] of step.messages.entries()) {
    store.header.messages ??= noMessageMarks();
    if (isReceived(store.header.messages, lostMessage.space, lostMessage)) continue;
    const message = { ...lostMessage, timestamp: entry.timestamp, firstVersion: version.number };
    const canRunNow = repairCommand !== undefined && canRunUnparsed(arrival, lostMessage);
    const fault = canRunNow ? runMessage(arrival, { ...message, tag: undefined }, at) : lostFault;
    if (fault !== undefined && hasRoomForFailed(arrival))
      keep(arrival, lostMessage, message, fault);
  }
  if (repairCommand !== undefined) repairEachKey(arrival, repairCommand, step);
}

/**
 * Half of the space for failed messages stays free, or later messages would have to wait. The
 * messages that are left out are still listed in the plan that `kommander recover` shows the
 * administrator.
 */
function hasRoomForFailed({ store, version }: Arrival): boolean {
  return store.journal.tally.bytes.failed < journalBoundsOf(version).bytesMax / 2;
}

// The invariants of a session table, by which a partition deduplicates retried writes and keeps its
// tickets (prepared writes that wait for a commit or rollback). The simulator checks them after
// every step, with those of the node in `../invariants.ts`. These checks visit every receipt
// (cached response). The cheap ones are also asserted in production, by the code that changes the
// session table.

import { assert } from '../../../base/assert.ts';
import { isChosenKey, ownerOf, type SessionTable } from '../state/sessions.ts';
import { decidedMax, receiptsOf, resultBytesMax, resultBytesOf } from './table-updates.ts';

/** @throws AssertionError naming the broken invariant */
export function checkSessionTableInvariants(sessionTable: SessionTable): void {
  checkReceipts(sessionTable);
  checkTickets(sessionTable);
  checkClaims(sessionTable);
  // `index` is how far the table has followed the log. Placeholders are empty entries that reserve
  // indexes for the commands of a later entry.
  const { placeholders, index } = sessionTable;
  assert(
    placeholders.throughIndex <= index,
    'Invariant: the session table includes its placeholders',
  );
}

function checkReceipts(sessionTable: SessionTable): void {
  sessionTable.writes.checkInvariants();
  let bytes = 0;
  for (const receipt of receiptsOf(sessionTable)) {
    assert(
      receipt.sinceIndex <= sessionTable.index,
      'Invariant: the session table includes its receipts',
    );
    assert(
      receipt.sinceIndex >
        (isChosenKey(receipt.id?.session ?? '')
          ? sessionTable.expiredIndex
          : sessionTable.ownExpiredIndex),
      'Invariant: expired receipts are forgotten',
    );
    bytes += resultBytesOf(receipt);
  }
  assert(
    bytes === sessionTable.resultBytes,
    'Invariant: the session table counts the bytes of its results',
  );
  assert(bytes <= resultBytesMax, 'Invariant: resultBytes <= resultBytesMax');
}

function checkTickets({ open, decided }: SessionTable): void {
  assert(decided.size <= decidedMax, 'Invariant: decided.size <= decidedMax');
  for (const [name, { ticket, decision }] of decided) {
    assert(ticket === name, 'Invariant: a decision is kept under its ticket');
    assert(decision !== undefined, 'Invariant: a decided ticket has a decision');
  }
  for (const [name, { ticket, timestamp, deadline }] of open) {
    assert(ticket === name, 'Invariant: an open ticket is kept under its name');
    assert(!decided.has(name), 'Invariant: a ticket is open or decided, not both');
    assert(timestamp <= deadline, 'Invariant: a ticket ends after it was opened');
  }
}

/**
 * Checks what the leader tracks for its unapplied entries: the sessions that they lock,
 * add, or open a ticket for.
 */
function checkClaims({
  writes,
  lockedIds,
  newSessions,
  openingTicketBytes,
  sessionCounts,
}: SessionTable): void {
  for (const session of [...newSessions, ...openingTicketBytes.keys()])
    assert(lockedIds.has(session), 'Invariant: a write that is not applied yet claims its session');
  const counts = new Map<string, number>();
  const kept = Array.from(writes.values(), ({ id }) => id?.session ?? '');
  for (const session of [...kept, ...newSessions])
    counts.set(ownerOf(session), (counts.get(ownerOf(session)) ?? 0) + 1);
  const isCounted =
    counts.size === sessionCounts.size &&
    [...counts].every(([owner, count]) => sessionCounts.get(owner) === count);
  assert(isCounted, 'Invariant: the session table counts the sessions of each owner');
}

// The errors of sessions (deduplicated writes) and tickets (prepared writes).

import { KommanderError } from '../../../base/errors.ts';
import { servedRows } from '../../../base/node-limits.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Decision } from '../../shared/index.ts';

export function sessionExpired(partitionId: PartitionId, reason: string): KommanderError {
  return new KommanderError(
    `partition ${partitionId} no longer knows whether this write took effect: ${reason}; it was not repeated, read the state to find out`,
    { code: 'SESSION_EXPIRED', details: { partitionId, reason } },
  );
}

export function keyReused(partitionId: PartitionId): KommanderError {
  return new KommanderError(
    'a write with this idempotency key and other data has taken effect, and this one has not; if it was meant as a retry, do not write it again, and only if it is another write, give it a key or sequence of its own',
    { code: 'IDEMPOTENCY_KEY_REUSED', details: { partitionId } },
  );
}

export function rangeOutlived(partitionId: PartitionId, rangeVersion: number): KommanderError {
  return new KommanderError(
    `a split or merge has ended version ${rangeVersion} of the key's range; the write has had no effect and never will, divide it by the new ranges`,
    { code: 'PARTITION_MOVED', details: { partitionId, rangeVersion } },
  );
}

export function tooManySessions(partitionId: PartitionId, sessionsMax: number): KommanderError {
  return new KommanderError(
    `partition ${partitionId} remembers ${sessionsMax} sessions, the maximum; nothing was written, try again later, use fewer keys with sequences, or lower sessionMs${sessionsMax < servedRows.sessionsMax.max ? ' or raise sessionsMax' : ''} on all nodes`,
    { code: 'TOO_MANY_SESSIONS', details: { partitionId, sessionsMax } },
  );
}

export function tooManyTickets(
  partitionId: PartitionId,
  { ticketsMax, bytesMax }: { readonly ticketsMax: number; readonly bytesMax: number },
): KommanderError {
  return new KommanderError(
    `partition ${partitionId} has room for ${ticketsMax} open tickets with ${bytesMax} bytes; nothing was written, commit or roll back some first`,
    { code: 'TOO_MANY_TICKETS', details: { partitionId, ticketsMax, bytesMax } },
  );
}

export function unknownTicket(ticket: string): KommanderError {
  return new KommanderError(
    `ticket ${ticket} is not open: it was decided too long ago, or belongs to another cluster; read the state to see whether it took effect`,
    { code: 'UNKNOWN_TICKET', details: { ticket } },
  );
}

const explanations: Readonly<Record<Decision, string>> = {
  committed: 'was committed; undo its entries by another write',
  rolledBack: 'was rolled back; open a new one if its entries are still wanted',
  expired: 'was rolled back at its deadline; open a new one, perhaps with a longer ticketMs',
  split: 'was rolled back by a split of its partition; open a new one, with a key',
};

export function ticketDecided(ticket: string, decision: Decision): KommanderError {
  return new KommanderError(`ticket ${ticket} ${explanations[decision]}`, {
    code: 'TICKET_DECIDED',
    details: { ticket, decision },
  });
}

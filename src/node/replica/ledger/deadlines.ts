// When a ticket's time is over. That is at its deadline, unless the node's time was corrected while the ticket was open: its
// deadline was then computed in another time. Its age on the monotonic clock holds in either case, but begins anew at a restart.

import type { Timestamp } from '../../../ports/clock.ts';
import { timestampsPerMs } from '../../../time/timestamp.ts';
import { nowMs } from '../../shared/context.ts';
import type { Replicas } from '../state/context.ts';
import type { Ticket, TicketSighting } from '../state/ledger.ts';

/** Leaves the decision to the deadline where monotonic clocks merely run at different rates. */
const ageMargin = 1.25;

/** When this node first saw the ticket; now, if it has not. */
export function sightingOf(replicas: Replicas, ticket: Ticket): TicketSighting {
  const { sightings } = replicas.ledgerWork;
  let sighting = sightings.get(ticket);
  if (sighting === undefined) {
    sighting = { atMs: nowMs(replicas), stepCount: replicas.time.stepCount };
    sightings.set(ticket, sighting);
  }
  return sighting;
}

export function isOverdue(replicas: Replicas, ticket: Ticket, now: Timestamp): boolean {
  const { atMs, stepCount } = sightingOf(replicas, ticket);
  const ageInLives =
    ((nowMs(replicas) - atMs) * timestampsPerMs) / (ticket.deadline - ticket.timestamp);
  if (stepCount !== replicas.time.stepCount) return ageInLives >= 1;
  return ticket.deadline <= now || ageInLives >= ageMargin;
}

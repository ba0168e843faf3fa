// Decides when a ticket (a prepared write that waits for its commit or rollback) expires. Usually
// that is at its deadline. If the node's time was corrected while the ticket was open, the deadline
// no longer fits the time. Then the ticket's age on the monotonic clock decides, which is immune to
// corrections but starts from zero at a restart.

import type { Timestamp } from '../../../ports/clock.ts';
import { timestampsPerMs } from '../../../time/timestamp.ts';
import { nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Ticket, TicketSighting } from '../state/sessions.ts';

/**
 * Without a correction of the time, age alone expires a ticket only at this multiple of its
 * lifetime, because monotonic clocks run at different rates.
 */
const ageMargin = 1.25;

/** When this node first saw the ticket; now, if it has not. */
export function sightingOf(replicas: Replicas, ticket: Ticket): TicketSighting {
  const { sightings } = replicas.sessionWork;
  let sighting = sightings.get(ticket);
  if (sighting === undefined) {
    sighting = { atMs: nowMs(replicas), stepCount: replicas.time.stepCount };
    sightings.set(ticket, sighting);
  }
  return sighting;
}

export function isTicketOverdue(replicas: Replicas, ticket: Ticket, now: Timestamp): boolean {
  const { atMs, stepCount } = sightingOf(replicas, ticket);
  const ageInLifetimes =
    ((nowMs(replicas) - atMs) * timestampsPerMs) / (ticket.deadline - ticket.timestamp);
  // The deadline is unreliable if the time was corrected since the ticket was first seen
  // (`stepCount`), or was set back to before the ticket's timestamp. Then only the age counts.
  if (stepCount !== replicas.time.stepCount || ticket.timestamp > now) return ageInLifetimes >= 1;
  return ticket.deadline <= now || ageInLifetimes >= ageMargin;
}

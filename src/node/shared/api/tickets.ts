// The public types of tickets: writes that are replicated now and decided later.

import type { Timestamp } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { WaitOptions } from './calls.ts';
import type { RoutedCommit } from './routing.ts';

/** A ticket that has not been decided yet. */
export interface OpenTicket {
  readonly ticket: string;
  /** When the ticket's entries were replicated. */
  readonly timestamp: Timestamp;
  /** From this time on, the ticket can only be rolled back. */
  readonly deadline: Timestamp;
  readonly entryCount: number;
  /** The size of the types and data of its entries. */
  readonly bytes: number;
}

/** Any node accepts these calls. A decision is retried until its timeout, as with `retry`. */
export interface TicketMethods {
  /**
   * Applies the entries of a ticket, at the position in the log where this decision is stored. A
   * second call gets the same answer.
   *
   * @returns what `replicate` returns without `autoCommit: false`
   * @throws TICKET_DECIDED the ticket was rolled back by a call, by its deadline or by a split
   * @throws UNKNOWN_TICKET, and as `replicate`
   */
  commit(ticket: string, options?: WaitOptions): Promise<RoutedCommit>;
  /**
   * Resolves when it is certain that the entries of a ticket never take effect.
   *
   * @throws TICKET_DECIDED the ticket was committed
   * @throws UNKNOWN_TICKET, and as `replicate`
   */
  rollback(ticket: string, options?: WaitOptions): Promise<void>;
  /** The open tickets of a partition, oldest first. @throws as a linearizable read */
  tickets(partitionId: PartitionId, options?: WaitOptions): Promise<readonly OpenTicket[]>;
}

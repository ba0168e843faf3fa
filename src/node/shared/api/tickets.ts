// The public types of tickets: writes that are replicated now and decided later.

import type { Timestamp } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { WaitOptions } from './calls.ts';
import type { RoutedCommit } from './routing.ts';

/** A ticket that has not been decided yet. */
export interface OpenTicket {
  readonly ticket: string;
  /** When its entries were replicated. */
  readonly timestamp: Timestamp;
  /** From then on it can only be rolled back. */
  readonly deadline: Timestamp;
  readonly entryCount: number;
  /** Of the types and data of its entries. */
  readonly bytes: number;
}

/** Any node takes these calls. A decision is repeated until its time-out, as a write with `retry` is. */
export interface TicketMethods {
  /**
   * Gives the entries of a ticket to the state machine, at this place of the log. A second call gets the same answer.
   *
   * @returns what `replicate` returns without `autoCommit: false`
   * @throws TICKET_DECIDED it was rolled back: by a call, its deadline or a split
   * @throws UNKNOWN_TICKET, and as `replicate`
   */
  commit(ticket: string, options?: WaitOptions): Promise<RoutedCommit>;
  /**
   * Resolves when it is certain that the entries of a ticket never take effect.
   *
   * @throws TICKET_DECIDED it was committed
   * @throws UNKNOWN_TICKET, and as `replicate`
   */
  rollback(ticket: string, options?: WaitOptions): Promise<void>;
  /** The open tickets of a partition, oldest first. @throws as a linearizable read */
  tickets(partitionId: PartitionId, options?: WaitOptions): Promise<readonly OpenTicket[]>;
}

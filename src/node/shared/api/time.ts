// The public methods of a node's hybrid logical clock.

import type { Timestamp } from '../../../ports/clock.ts';

export interface TimeMethods {
  /**
   * Returns a timestamp greater than any that this node has issued or merged. Entries that the node
   * stamps later get greater ones, unless a service's timestamps have moved back after a clock
   * correction. Two nodes may issue the same timestamp.
   *
   * @throws NODE_CLOSED
   */
  timestamp(): Timestamp;
  /**
   * Merges a timestamp from outside, and resolves with a greater one. If the timestamp is ahead of
   * the node's time, the call waits until that time has come, so the time of the log never moves
   * ahead and no timer fires early.
   *
   * @throws CLOCK_DRIFT the timestamp is more than 3 seconds ahead, and was not merged
   * @throws INVALID_ARGUMENT, QUEUE_FULL, ABORTED, NODE_CLOSED
   */
  mergeTimestamp(
    timestamp: Timestamp,
    options?: { readonly signal?: AbortSignal },
  ): Promise<Timestamp>;
}

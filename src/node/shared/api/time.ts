// The public methods of a node's hybrid logical clock.

import type { Timestamp } from '../../../ports/clock.ts';

export interface TimeMethods {
  /**
   * A timestamp that is greater than all that this node has drawn or merged, and less than those
   * that it gives to later entries, unless those of a service have gone back with a corrected
   * clock. Two nodes may draw the same one.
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

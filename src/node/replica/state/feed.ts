// The state that a partition keeps once a feed (an application's reader of the log) has read it.

export interface FeedState {
  /**
   * Each function wakes one feed, on this node or on a peer, that waits for the next entry. There
   * are at most `queuedEntriesMax`.
   */
  readonly wakeCallbacks: Set<() => void>;
  /**
   * If the partition is merged into another, its log stays until this time on the monotonic clock.
   */
  keptUntilMs: number;
  /**
   * Overdue reads of the log store. While there is one, no further read begins, unless no peer has
   * the entry.
   */
  overdueCount: number;
}

/** Lets the waiting feeds look at the replica again, after the present turn. */
export function wakeFeeds({ feedState }: { readonly feedState: FeedState | undefined }): void {
  if (feedState !== undefined) for (const wake of feedState.wakeCallbacks) wake();
}

// The state that a partition keeps once a feed has read it.

export interface Feeding {
  /** Each wakes a feed, of this node or a peer, that waits for the next entry. At most `queuedEntriesMax`. */
  readonly sleepers: Set<() => void>;
  /** If the partition is merged into another, its log stays until then, on the monotonic clock. */
  keptUntilMs: number;
  /** Reads of the log store that are overdue. No further one begins meanwhile, unless no peer has the entry. */
  overdueCount: number;
}

/** Lets the waiting feeds look at the replica again, after the present turn. */
export function wakeFeeds({ feeding }: { readonly feeding: Feeding | undefined }): void {
  if (feeding !== undefined) for (const wake of feeding.sleepers) wake();
}

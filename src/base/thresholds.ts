// The values at which a measurement becomes a finding (a reported problem), for a node's diagnosis
// and for `kommander doctor` alike. docs/reference/metrics.md#findings and
// docs/operate/disks-and-memory.md state the same figures.

export const thresholds = {
  slowSyncMs: 100,
  /** The offset between clocks that is reported, on top of the measurement error. */
  clockOffMs: 2_000,
  /** For how long a jump of a wall clock is reported. */
  clockJumpMs: 3_600_000,
  /** A certificate is reported at most this long before it expires: 14 days. */
  certificateRestMs: 1_209_600_000,
  /** The share of `sessionsMax` that is reported. The highest stated rate of keys stays below. */
  sessionsShare: 0.9,
  /** Election timeouts for which a peer may be silent. */
  silentElections: 2,
  /** Election timeouts for which a partition may lack a leader, and its entries may wait. */
  delayElections: 3,
  /** Election timeouts for which a split or merge may stay in one phase and fail there. */
  stuckElections: 10,
  /** For how long slow syncs and a blocked event loop are remembered. */
  recentMs: 30_000,
  /** For how long the removal of a member is reported. */
  removalMs: 600_000,
  /** For how long a bug in `apply`, or a timer that has thrown, is reported. */
  bugMs: 3_600_000,
  /** A query, command or migration is slow from this time on. */
  slowMs: 250,
  /** A query whose code keeps it from moving to a reader process is reported from this time on. */
  unmovableMs: 10,
  /** The finding for slow work is a warning if the work has blocked the event loop for so long. */
  heldMs: 500,
  /** For how long slow work is reported. */
  slowToldMs: 600_000,
  /** For how long a continuous backup may lack a write. */
  backupAgeMs: 30_000,
  /** A consumer is stuck when an event has waited so long, or this share of a journal is unread. */
  consumerDelayMs: 300_000,
  consumerFullness: 0.25,
  /** For how long a message may wait. */
  messageDelayMs: 30_000,
  /** Messages in a row, each sent by the one before, that look like a loop. */
  messageHops: 10_000,
} as const;

/** Shares of a limit of memory. */
export const memoryShares = {
  /**
   * Captures (copies of states, for snapshots and digests) may fill memory up to here, which is
   * below any refusal or finding.
   */
  capturing: 0.6,
  /** From here on, V8 aborts a process that spends most of its time on collections. */
  heapFull: 0.8,
  /**
   * The same for the heap together with what the state machines may need at once. V8 needs the rest
   * for gaps in its pages.
   */
  heapWithSpareFull: 0.9,
  residentFull: 0.85,
  /**
   * A state is not restored beyond this. It is above the other shares, so that a node with full
   * memory can still restart.
   */
  lastSafe: 0.92,
} as const;

/** Values of `MemoryStatus.fullness`. */
export const fullnessMarks = {
  /** A finding warns from here on. */
  nearlyFull: 0.8,
  /**
   * During a snapshot, the long-lived part of the heap can only be estimated, so writes are refused
   * only from here on.
   */
  fullInSnapshot: 1.05,
  /**
   * Hysteresis: writes are accepted again only below this, so that the state does not flip with
   * every garbage collection.
   */
  relieved: 0.95,
} as const;

/**
 * How long before its end a certificate is reported. Automatic renewal must come first: usually
 * after two thirds of the lifetime, and for the short-lived CAs of SPIRE after five sixths.
 */
export function certificateWarningMs(dates: Record<'validFromDate' | 'validToDate', Date>): number {
  const lifetimeMs = Math.max(0, dates.validToDate.getTime() - dates.validFromDate.getTime());
  const isShortLived = lifetimeMs <= thresholds.certificateRestMs;
  return Math.min(thresholds.certificateRestMs, lifetimeMs / (isShortLived ? 8 : 4));
}

const mib = 1_048_576;

/**
 * Whether a disk is nearly full. The threshold of free space is a tenth of the disk, but at most 5
 * GiB. It is at least 256 MiB (or half of a smaller disk), since RocksDB stops at 128 MiB.
 */
export function isNearlyFull({
  freeBytes,
  totalBytes,
}: Readonly<Record<'freeBytes' | 'totalBytes', number>>): boolean {
  const leastBytes = Math.min(256 * mib, totalBytes / 2);
  return freeBytes < Math.max(leastBytes, Math.min(totalBytes / 10, 5_120 * mib));
}

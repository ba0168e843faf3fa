// The interface by which a node measures its memory use. `node/shared/memory/process-gauge.ts`
// measures the real process; tests supply their own figures.

/** All in bytes. */
export interface MemoryReading {
  /** What V8's heap held after its last full collection. */
  readonly heapBytes: number;
  /** V8 aborts the process when more than this survives a collection. */
  readonly heapLimitBytes: number;
  /** The resident memory of the process, without the free space and the garbage in its heap. */
  readonly residentBytes: number;
  /**
   * The memory that the process may use: the limit of its container, or what the host has left
   * for it.
   */
  readonly residentLimitBytes: number;
}

/** What the node knows and the gauge does not. */
export interface MemoryNeeds {
  /**
   * Heap headroom that the state machines may suddenly need beyond their current use; in a restore,
   * what they are about to allocate.
   */
  readonly spareHeapBytes: number;
  /** A limit of the resident memory that the application has set. */
  readonly residentLimitBytes: number | undefined;
  /**
   * `restoring`: a state is being built, and only the highest share of a limit that is still safe
   * matters. `snapshotting`: the heap holds up to `spareHeapBytes` more than it will afterwards.
   * `refusing`: the node waits for memory to be freed, which becomes visible only after a
   * collection.
   */
  readonly phase: 'writing' | 'restoring' | 'snapshotting' | 'refusing';
}

/**
 * Tells a node how much memory its process uses and may use, so that it can refuse writes in time.
 */
export interface MemoryGauge {
  /** Only the library's gauges have this: the application has not passed a gauge of its own. */
  readonly _isDefault?: boolean;
  /**
   * Called at least once per election timeout, and much more often under load.
   *
   * @param needs undefined: the figures are only shown, so the gauge must not start a collection to
   *   get better ones
   */
  read(needs: MemoryNeeds | undefined): MemoryReading;
}

// How long a partition could not be written. Measured from outside, by its users: the longest time
// between two acknowledged writes of one partition while writers were trying all the time. It is an
// upper bound of the time without a leader, and what a user of the cluster feels.

export class Availability {
  readonly #lastAcknowledgedMs = new Map<number, number>();
  #longestMs = 0;
  #recentLongestMs = 0;

  /** Begins to measure: every partition is available now. */
  constructor(partitions: Iterable<number>, nowMs: number) {
    for (const partition of partitions) this.#lastAcknowledgedMs.set(partition, nowMs);
  }

  get partitionCount(): number {
    return this.#lastAcknowledgedMs.size;
  }

  /** A write of the partition was acknowledged. */
  recordAck(partition: number, nowMs: number): void {
    const lastMs = this.#lastAcknowledgedMs.get(partition);
    if (lastMs === undefined) return;
    this.#longestMs = Math.max(this.#longestMs, nowMs - lastMs);
    this.#recentLongestMs = Math.max(this.#recentLongestMs, nowMs - lastMs);
    this.#lastAcknowledgedMs.set(partition, nowMs);
  }

  /** Like `longestMs`, but only for the gaps that had not ended at the previous call. */
  takeRecentMs(nowMs: number): number {
    const recentMs = Math.max(
      this.#recentLongestMs,
      nowMs - Math.min(...this.#lastAcknowledgedMs.values()),
    );
    this.#recentLongestMs = 0;
    return recentMs;
  }

  /** The longest gap so far, gaps that have not ended included, in milliseconds. */
  longestMs(nowMs: number): number {
    let longestMs = this.#longestMs;
    for (const lastMs of this.#lastAcknowledgedMs.values())
      longestMs = Math.max(longestMs, nowMs - lastMs);
    return longestMs;
  }
}

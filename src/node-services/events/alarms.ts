// A subscription reads a service's events from the journals (the stored lists of events) of all its
// partitions. `Alarms` tells it which partition to read next. Partitions split and merge, so this
// is tracked by ranges of key hashes. A range is marked as due when it needs a read. The
// subscription takes a due range with `next` and reads it. Having read all, it calls
// `markDueAfter`.
//
// Like the change feed of a log, this does not poll: it waits for the next log entry of each
// partition, at a peer if this node's replica lags or this node has none.

import { setMaxListeners } from 'node:events';
import { isKommanderError } from '../../base/errors.ts';
import {
  advance,
  type SpanRange,
  type Spans,
  spansWithin,
  uniformSpans,
  update,
} from '../../base/hash-spans.ts';
import { aborted, waited } from '../../node/shared/index.ts';
import type { Timer } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import type { Journals } from './journals.ts';

export class Alarms {
  readonly #journals: Journals;
  readonly #timeoutMs: number;
  readonly #closing = new AbortController();
  /** A number for each range of hashes: 1 if it must be read, otherwise 0. */
  readonly #dueRanges: Spans;
  /** The partitions whose next entry is being waited for. */
  readonly #watchedPartitions = new Set<PartitionId>();
  readonly #timers = new Map<PartitionId, Timer>();
  #failure: { readonly error: unknown } | undefined;
  #wake: (() => void) | undefined;
  /** The search for the next range begins here, so that every range gets its turn. */
  #nextHash = 0;

  /** @param isDue whether all hashes must be read at the start */
  constructor(journals: Journals, timeoutMs: number, isDue = true) {
    this.#dueRanges = uniformSpans(Number(isDue));
    this.#journals = journals;
    this.#timeoutMs = timeoutMs;
    setMaxListeners(0, this.#closing.signal);
  }

  /**
   * Waits until hashes are due, and returns the range of their partition.
   *
   * @throws ABORTED, or the error that has ended the wait for a partition's next entry
   */
  async next(signal: AbortSignal | undefined): Promise<MachineRange> {
    for (;;) {
      if (signal?.aborted) throw aborted(signal, false);
      if (this.#failure !== undefined) throw this.#failure.error;
      const due = spansWithin(this.#dueRanges).filter(({ value }) => value > 0);
      // After the last range that is due, the search begins again at the first.
      const later = due.find(({ endHash }) => endHash > this.#nextHash);
      const hash = later
        ? Math.max(later.fromHash, this.#nextHash)
        : (due[0]?.fromHash ?? Infinity);
      const range = this.#journals.access.keys.ranges().find(({ endHash }) => hash < endHash);
      if (range !== undefined) {
        update(this.#dueRanges, range, () => 0);
        this.#nextHash = range.endHash;
        return range;
      }
      await waited<void>({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
        this.#wake = () => wait.succeed();
      });
    }
  }

  markDue(range: SpanRange): void {
    advance(this.#dueRanges, range, 1);
    this.#wake?.();
  }

  /** Marks the range after a delay, which replaces an earlier delay of the same partition. */
  markDueIn(range: MachineRange, delayMs: number): void {
    const { clock } = this.#journals.access.owner.timing;
    this.#timers.get(range.partitionId)?.cancel();
    this.#timers.set(
      range.partitionId,
      clock.setTimer(delayMs, () => this.markDue(range)),
    );
  }

  /** Marks the range when its partition has an entry after `index`, such as a split or merge. */
  markDueAfter(range: MachineRange, index: LogIndex): void {
    if (!this.#watchedPartitions.has(range.partitionId)) void this.#watch(range, index + 1);
  }

  close(): void {
    this.#closing.abort();
    for (const timer of this.#timers.values()) timer.cancel();
  }

  /** Never rejects. */
  async #watch(range: MachineRange, index: LogIndex): Promise<void> {
    const { partitionId } = range;
    const journals = this.#journals;
    const limits = { signal: this.#closing.signal, timeoutMs: this.#timeoutMs };
    this.#watchedPartitions.add(partitionId);
    try {
      await journals.access.owner.awaitEntry(partitionId, index, limits);
    } catch (error) {
      // Compacted entries and a changed range are no failures: they call for another read.
      const needsRead = isKommanderError(error, 'ENTRIES_COMPACTED') || !journals.isCurrent(range);
      if (!needsRead) this.#failure ??= { error };
    }
    this.#watchedPartitions.delete(partitionId);
    // Keeps the next read from using a local replica that has not applied this entry yet.
    journals.noteIndex(partitionId, index);
    this.markDue(range);
  }
}

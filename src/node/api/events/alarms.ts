// Tells a subscription which hashes may have new records. For each partition it waits as a feed
// does: without a timer that asks, and at a peer if this node's replica lags or there is none.

import { setMaxListeners } from 'node:events';
import { isKommanderError } from '../../../base/errors.ts';
import {
  advance,
  evenSpans,
  piecesOf,
  type SpanRange,
  type Spans,
  update,
} from '../../../base/hash-spans.ts';
import type { Timer } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { aborted, waited } from '../../shared/index.ts';
import type { MachineRange } from '../routing/machine-keys.ts';
import type { Journals } from './journals.ts';

export class Alarms {
  readonly #journals: Journals;
  readonly #timeoutMs: number;
  readonly #closing = new AbortController();
  /** 1 for the hashes that must be read. */
  readonly #due: Spans;
  readonly #watched = new Set<PartitionId>();
  readonly #timers = new Map<PartitionId, Timer>();
  #failure: { readonly error: unknown } | undefined;
  #wake: (() => void) | undefined;
  /** The search for the next range begins here, so that every range gets its turn. */
  #nextHash = 0;

  constructor(journals: Journals, timeoutMs: number, isDue = true) {
    this.#due = evenSpans(Number(isDue));
    this.#journals = journals;
    this.#timeoutMs = timeoutMs;
    setMaxListeners(0, this.#closing.signal);
  }

  /** The next partition to read. @throws ABORTED, and what has ended the wait for a partition */
  async next(signal: AbortSignal | undefined): Promise<MachineRange> {
    for (;;) {
      if (signal?.aborted) throw aborted(signal, false);
      if (this.#failure !== undefined) throw this.#failure.error;
      const due = piecesOf(this.#due).filter(({ value }) => value > 0);
      const later = due.find(({ endHash }) => endHash > this.#nextHash);
      const hash = later
        ? Math.max(later.fromHash, this.#nextHash)
        : (due[0]?.fromHash ?? Infinity);
      const range = this.#journals.access.keys.ranges().find(({ endHash }) => hash < endHash);
      if (range !== undefined) {
        update(this.#due, range, () => 0);
        this.#nextHash = range.endHash;
        return range;
      }
      await waited<void>({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
        this.#wake = () => wait.succeed();
      });
    }
  }

  ring(range: SpanRange): void {
    advance(this.#due, range, 1);
    this.#wake?.();
  }

  ringIn(range: MachineRange, delayMs: number): void {
    const { clock } = this.#journals.access.owner.timing;
    this.#timers.get(range.partitionId)?.cancel();
    this.#timers.set(
      range.partitionId,
      clock.setTimer(delayMs, () => this.ring(range)),
    );
  }

  /** Rings when the partition has an entry after `index`. A split or merge is an entry too. */
  ringAfter(range: MachineRange, index: LogIndex): void {
    if (!this.#watched.has(range.partitionId)) void this.#watch(range, index + 1);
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
    this.#watched.add(partitionId);
    try {
      await journals.access.owner.awaitEntry(partitionId, index, limits);
    } catch (error) {
      const isNews = isKommanderError(error, 'ENTRIES_COMPACTED') || !journals.isCurrent(range);
      if (!isNews) this.#failure ??= { error };
    }
    this.#watched.delete(partitionId);
    journals.noteIndex(partitionId, index);
    this.ring(range);
  }
}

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
  spanAt,
  update,
} from '../../../base/hash-spans.ts';
import { nextTurn } from '../../../base/sleep.ts';
import type { Timer } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Page } from '../../../typed/service/pages.ts';
import { aborted, waited } from '../../shared/index.ts';
import type { MachineRange } from '../routing/machine-keys.ts';
import type { ServiceAccess } from '../routing/service-handles.ts';
import { Journals } from './journals.ts';
import { type Sharers, sharedCall } from './sharing.ts';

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

  /**
   * Rings when the partition has an entry after `index`. A split or merge is an entry too.
   *
   * @param position the journal's last one, if entries that add no record are of no interest
   */
  ringAfter(range: MachineRange, index: LogIndex, position?: number): void {
    if (!this.#watched.has(range.partitionId)) void this.#watch(range, index + 1, position);
  }

  close(): void {
    this.#closing.abort();
    for (const timer of this.#timers.values()) timer.cancel();
  }

  /** Never rejects. */
  async #watch(range: MachineRange, nextIndex: LogIndex, position?: number): Promise<void> {
    const { partitionId, rangeVersion } = range;
    const journals = this.#journals;
    const { access } = journals;
    const [{ signal }, timeoutMs] = [this.#closing, this.#timeoutMs];
    let index = nextIndex;
    this.#watched.add(partitionId);
    try {
      if (position === undefined)
        await access.owner.awaitEntry(partitionId, index, { signal, timeoutMs });
      else {
        const name = `${partitionId} ${rangeVersion} ${position} ${timeoutMs}`;
        const end = { range, nextIndex, position, timeoutMs };
        index = await sharedCall(access.owner, { name, signal }, (all) =>
          awaitRecord(access, end, all),
        );
      }
    } catch (error) {
      const isNews = isKommanderError(error, 'ENTRIES_COMPACTED') || !journals.isCurrent(range);
      if (!isNews) this.#failure ??= { error };
    }
    this.#watched.delete(partitionId);
    journals.noteIndex(partitionId, index);
    this.ring(range);
  }
}

interface JournalEnd {
  readonly range: MachineRange;
  readonly nextIndex: LogIndex;
  readonly position: number;
  readonly timeoutMs: number;
}

/** Waits for an entry. For several subscribers, it pays to look first whether that has a record. */
async function awaitRecord(
  access: ServiceAccess,
  { range, nextIndex, position, timeoutMs }: JournalEnd,
  sharers: Sharers,
): Promise<LogIndex> {
  const limits = { signal: sharers.signal, timeoutMs };
  const none = evenSpans(0);
  const input = { range, positions: none, origins: none, from: 'now', isProbe: true };
  for (let index = nextIndex; ; ) {
    await access.owner.awaitEntry(range.partitionId, index, limits);
    if (sharers.waits.size === 1) return index;
    await nextTurn(access.owner.timing.clock);
    const journals = new Journals(access, limits);
    journals.noteIndex(range.partitionId, index);
    const read = await journals.read<Page>(range, { name: '_page', input }, 'local');
    if (read === undefined || spanAt(read.value.positions, range.fromHash).value !== position)
      return index;
    index = read.index + 1;
  }
}

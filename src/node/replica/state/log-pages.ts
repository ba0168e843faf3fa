// Supplies the core with old entries. Entries that the core no longer has in memory are read from
// the store in pages. The core asks synchronously and gets undefined while a page is being read.
// Few pages are kept, and only for a short time: they serve restarts and followers that are far
// behind.

import { must } from '../../../base/assert.ts';
import type { PartitionId, ReadRange, Wal } from '../../../ports/wal.ts';
import { entryBytes } from '../../../raft/log.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';

/** Pages kept in memory: the applier and a few slow followers read at different positions. */
const pagesMax = 4;
/** Payload bytes of a page. */
const pageBytesMax = 1_048_576;
const aheadBytesMax = 65_536;
/** Entries of a page; small entries take more memory than their payload. */
const pageEntriesMax = 16_384;

/** Where pages come from, and who is told. */
export interface PageSource {
  readonly wal: Wal;
  loaded(): void;
  failed(error: unknown): void;
}

const none: readonly never[] = [];

export class LogPages {
  readonly #source: PageSource;
  readonly #partitionId: PartitionId;
  #pages: readonly (readonly Entry[])[] = none;
  /** The pages that are being read. */
  #loadingRanges: readonly ReadRange[] = none;
  /** Increases when entries are dropped, so that the result of an older read is discarded. */
  #generation = 0;
  #isUsed = false;

  constructor(source: PageSource, partitionId: PartitionId) {
    this.#source = source;
    this.#partitionId = partitionId;
  }

  /** As `LogStorage.entries`. */
  entries(fromIndex: LogIndex, endIndex: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    this.#isUsed = true;
    for (const page of this.#pages) {
      const first = page[0];
      if (first === undefined || first.index > fromIndex) continue;
      const found = within(page.slice(fromIndex - first.index, endIndex - first.index), bytesMax);
      if (found.length > 0) return found;
    }
    this.#load(fromIndex, Math.min(endIndex, fromIndex + pageEntriesMax));
    return undefined;
  }

  /**
   * Reads committed entries before they are asked for, and tells nobody. A failure shows when they
   * are read again.
   */
  async readAhead(fromIndex: LogIndex, lastEndIndex: LogIndex): Promise<void> {
    if (fromIndex >= lastEndIndex) return;
    const endIndex = Math.min(lastEndIndex, fromIndex + pageEntriesMax);
    const range = { partitionId: this.#partitionId, fromIndex, endIndex, bytesMax: aheadBytesMax };
    const generation = this.#generation;
    const [read] = await Promise.allSettled([this.#source.wal.read(range)]);
    if (read.status === 'fulfilled' && generation === this.#generation) this.#pages = [read.value];
  }

  /** Drops the pages' entries from `fromIndex` on, because the log now has others there. */
  invalidateFrom(fromIndex: LogIndex): void {
    if (this.#loadingRanges.length === 0 && this.#pages.length === 0) return;
    if (this.#loadingRanges.some(({ endIndex }) => endIndex > fromIndex)) this.#generation += 1;
    if (!this.#pages.some((page) => (page.at(-1)?.index ?? 0) >= fromIndex)) return;
    this.#pages = this.#pages
      .map((page) => page.filter((entry) => entry.index < fromIndex))
      .filter((page) => page.length > 0);
  }

  /** Drops all pages, after a compaction or because they are no longer needed. */
  clear(): void {
    this.#generation += 1;
    this.#pages = none;
  }

  /** Drops all pages if none was requested since the last call. */
  clearIfUnused(): void {
    if (!this.#isUsed) this.#pages = none;
    this.#isUsed = false;
  }

  isEmpty(): boolean {
    return this.#pages.length === 0;
  }

  #load(fromIndex: LogIndex, endIndex: LogIndex): void {
    const isLoading = this.#loadingRanges.some((range) => range.fromIndex === fromIndex);
    if (isLoading || this.#loadingRanges.length >= pagesMax) return;
    const partitionId = this.#partitionId;
    const range = { partitionId, fromIndex, endIndex, bytesMax: pageBytesMax };
    this.#loadingRanges = [...this.#loadingRanges, range];
    const generation = this.#generation;
    this.#source.wal.read(range).then(
      (entries) => {
        this.#loadingRanges = this.#loadingRanges.filter((other) => other !== range);
        if (generation === this.#generation)
          this.#pages = [entries, ...this.#pages.slice(0, pagesMax - 1)];
        this.#source.loaded();
      },
      (error: unknown) => {
        this.#loadingRanges = this.#loadingRanges.filter((other) => other !== range);
        // The entries were compacted or replaced during the read, so its failure does not matter.
        if (generation === this.#generation) this.#source.failed(error);
        else this.#source.loaded();
      },
    );
  }
}

/** The first entries that fit into `bytesMax`; at least one. */
export function within(entries: readonly Entry[], bytesMax: number): readonly Entry[] {
  let bytes = 0;
  for (const [position, entry] of entries.entries()) {
    bytes += entryBytes(entry);
    if (position > 0 && bytes > bytesMax) return entries.slice(0, position);
  }
  return entries;
}

/**
 * Reads stored entries in pages of `bytesMax`, and keeps none. The log must have the whole range.
 * @throws WAL_CORRUPT
 */
export async function* storedPages(wal: Wal, range: ReadRange): AsyncGenerator<readonly Entry[]> {
  for (let { fromIndex } = range; fromIndex < range.endIndex;) {
    const entries = await wal.read({ ...range, fromIndex });
    fromIndex = must(entries.at(-1), 'the log has the entries of the range').index + 1;
    yield entries;
  }
}

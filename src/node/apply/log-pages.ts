// Supplies the core with old entries. Entries that the core no longer has in memory are read from the store in pages.
// The core asks synchronously and gets undefined while a page is being read. Few pages are kept, and only for a short
// time: they serve restarts and followers that are far behind.

import type { PartitionId, Wal } from '../../ports/wal.ts';
import { entryBytes, type LogStorage } from '../../raft/log.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';

/** Pages kept in memory: the applier and a few slow followers read at different positions. */
const pagesMax = 4;
/** Payload bytes of a page. */
const pageBytesMax = 1_048_576;
/** Entries of a page; small entries take more memory than their payload. */
const pageEntriesMax = 16_384;

export interface LogPages {
  readonly entries: LogStorage['entries'];
  /** Drops the pages' entries from `fromIndex` on, because the log now has others there. */
  replaced(fromIndex: LogIndex): void;
  /** Drops all pages, after a compaction or because they are no longer needed. */
  clear(): void;
  /** Drops all pages if none was requested since the last call. */
  clearIfUnused(): void;
  isEmpty(): boolean;
}

export function logPages(options: {
  readonly partitionId: PartitionId;
  readonly wal: Wal;
  readonly loaded: () => void;
  readonly failed: (error: unknown) => void;
}): LogPages {
  const { partitionId, wal } = options;
  let pages: (readonly Entry[])[] = [];
  /** Start and end indexes of the pages that are being read. */
  const loading = new Map<LogIndex, LogIndex>();
  /** Increases when entries are dropped, so that the result of an older read is discarded. */
  let generation = 0;
  let isUsed = false;

  function load(fromIndex: LogIndex, lastEndIndex: LogIndex): void {
    if (loading.has(fromIndex) || loading.size >= pagesMax) return;
    const endIndex = Math.min(lastEndIndex, fromIndex + pageEntriesMax);
    loading.set(fromIndex, endIndex);
    const startGeneration = generation;
    wal.read({ partitionId, fromIndex, endIndex, bytesMax: pageBytesMax }).then(
      (entries) => {
        loading.delete(fromIndex);
        if (startGeneration === generation) pages = [entries, ...pages.slice(0, pagesMax - 1)];
        options.loaded();
      },
      (error: unknown) => {
        loading.delete(fromIndex);
        // The entries were compacted or replaced during the read, so its failure does not matter.
        if (startGeneration === generation) options.failed(error);
        else options.loaded();
      },
    );
  }

  return {
    entries(fromIndex, endIndex, bytesMax) {
      isUsed = true;
      for (const page of pages) {
        const first = page[0];
        if (first === undefined || first.index > fromIndex) continue;
        const found = within(page.slice(fromIndex - first.index, endIndex - first.index), bytesMax);
        if (found.length > 0) return found;
      }
      load(fromIndex, endIndex);
      return undefined;
    },
    replaced(fromIndex) {
      if (loading.size === 0 && pages.length === 0) return;
      if ([...loading.values()].some((endIndex) => endIndex > fromIndex)) generation += 1;
      if (!pages.some((page) => (page.at(-1)?.index ?? 0) >= fromIndex)) return;
      pages = pages
        .map((page) => page.filter((entry) => entry.index < fromIndex))
        .filter((page) => page.length > 0);
    },
    clear() {
      generation += 1;
      pages = [];
    },
    isEmpty: () => pages.length === 0,
    clearIfUnused() {
      if (!isUsed) pages = [];
      isUsed = false;
    },
  };
}

/** The first entries that fit into `bytesMax`; at least one. */
function within(entries: readonly Entry[], bytesMax: number): readonly Entry[] {
  let bytes = 0;
  for (const [position, entry] of entries.entries()) {
    bytes += entryBytes(entry);
    if (position > 0 && bytes > bytesMax) return entries.slice(0, position);
  }
  return entries;
}

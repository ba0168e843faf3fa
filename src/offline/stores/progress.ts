// Counts the entries that a long command reads and writes, for its progress.

import type { StoreItem } from '../../wal/closed/store-reader.ts';

/** Is told how far the work is: `3 of 8 partitions`. */
export type Progress = (state: string) => void;

/** @param what happens to the entries: `read` */
export function entryCounter(what: string, progress: Progress): (entryCount: number) => void {
  let entryCount = 0;
  return (count) => {
    entryCount += count;
    progress(`${entryCount} entries ${what}`);
  };
}

/** Passes the items on and counts their entries. */
export async function* countedItems(
  items: AsyncIterable<StoreItem>,
  progress: (entryCount: number) => void,
): AsyncGenerator<StoreItem> {
  for await (const item of items) {
    yield item;
    if (item.kind === 'run') progress(item.entries.length);
  }
}

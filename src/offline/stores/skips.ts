// For `kommander wal skip`: lists the entries at which the node of a data directory has stopped,
// and those that it skips.

import { entryName, stopText, storedSkips } from '../../node/shared/formats/skips.ts';
import { evidenceIn, metadataIn, skipEntry, stopsIn } from '../skip-entry.ts';
import { withClosedStore } from './engines.ts';

export interface ListedEntry {
  /** Undefined if the node knows only in which batch it has stopped, and not at which entry. */
  readonly entry: string | undefined;
  readonly isSkipped: boolean;
  readonly text: string;
}

/** @throws as `withClosedStore` */
export function listSkips(path: string): Promise<ListedEntry[]> {
  return withClosedStore(path, async (store) => {
    const meta = await metadataIn(store.items(0));
    const stops = stopsIn(meta, evidenceIn(path));
    const skips = [...storedSkips(meta).skips, ...stops.filter((stop) => stop.isSkipWanted)];
    return [
      ...skips.map((skip) => {
        const entry = entryName(skip);
        return { entry, isSkipped: true, text: `skips ${skip.what}, entry ${entry}` };
      }),
      ...stops
        .filter((stop) => !stop.isSkipWanted)
        .map((stop) => ({
          entry: stop.fromIndex === undefined ? entryName(stop) : undefined,
          isSkipped: false,
          text: `has stopped in ${stopText(stop)}`,
        })),
    ];
  });
}

/** As `skipEntry`. It never creates a store. */
export async function skipInStore(path: string, entry: string): Promise<string> {
  const engine = await withClosedStore(path, async (store) => store.engine);
  return await skipEntry({ wal: engine.wal(path), entry, evidenceDirectory: evidenceIn(path) });
}

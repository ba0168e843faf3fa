// If a state machine fails at a committed entry, its replica stops there, and does so again at
// every start. An administrator can then decide to skip that entry. This file writes the decision
// into the log store while the node is not running. At its next start, the node carries it out and
// tells the other replicas.
//
// Only an entry on which that node has failed can be skipped. The record of such a failure is a
// `Stop`. It is in the store's metadata or, if the process was killed while it applied the entry,
// in a small file (a note) in `evidenceDirectory`.

import { join } from 'node:path';
import { encode } from '../base/codec.ts';
import { invalidOption, KommanderError } from '../base/errors.ts';
import { readNotes } from '../node/shared/apply-notes.ts';
import { checkRestored, metaKeys } from '../node/shared/formats/meta.ts';
import { hasPayload } from '../node/shared/formats/session-entries.ts';
import {
  entryName,
  type Stop,
  skipsMax,
  stopsCodec,
  stopText,
  storedSkips,
} from '../node/shared/formats/skips.ts';
import { descriptorOf } from '../node/shared/formats/snapshot-descriptor.ts';
import type { StoreItem } from '../ports/store-items.ts';
import type { StoredPartition, Wal } from '../ports/wal.ts';

/**
 * Makes a stopped node skip the entry at which it has stopped. If that entry is a split or merge,
 * the node abandons the split or merge. This is what `kommander wal skip` does, for any log store.
 * It is idempotent.
 *
 * @param options `wal` is the node's store, which must be closed. `entry` is the name that the node
 *   has given the entry, such as `1:42:3`. `evidenceDirectory` is the node's directory in which a
 *   killed process has left a note of its entry
 * @returns what the entry is, in words
 * @throws INVALID_OPTION the node has not stopped at this entry; nothing was changed
 * @throws WAL_LOCKED the node runs; other errors of the store
 */
export async function skipEntry(options: {
  readonly wal: Wal;
  readonly entry: string;
  readonly evidenceDirectory?: string;
}): Promise<string> {
  const { wal, entry, evidenceDirectory } = options ?? {};
  if (typeof wal?.open !== 'function') throw invalidOption('wal', "must be the node's log store");
  if (typeof entry !== 'string' || !/^\d{1,16}(?::\d{1,16}){2,3}$/.test(entry))
    throw invalidOption('entry', 'must be the name that the node has given, such as 1:42:3');
  const contents = await wal.open();
  try {
    checkRestored(contents.meta);
    const { skips } = storedSkips(contents.meta);
    const existingSkip = skips.find((skip) => entryName(skip) === entry);
    if (existingSkip !== undefined) return existingSkip.what;
    if (skips.length >= skipsMax) throw refusal(entry, `it has ${skipsMax} skips, the maximum`);
    const stops = stopsIn(contents.meta, evidenceDirectory);
    const stop = chosenStop(stops, entry);
    // A split can be abandoned only while its new partition has no writes.
    const target = contents.partitions.find((each) => each.partitionId === stop.split?.targetId);
    if (target !== undefined && (await hasWrites(wal, target, stop)))
      throw refusal(entry, `partition ${target.partitionId} has taken writes`);
    const updatedStops = [
      { ...stop, isSkipWanted: true },
      ...stops.filter((each) => each !== stop),
    ];
    const meta = new Map([[metaKeys.stops, encode(stopsCodec, updatedStops.slice(0, skipsMax))]]);
    await wal.write({ writes: [], meta, sync: true });
    return stop.what;
  } finally {
    await wal.close();
  }
}

/** Where a data directory has its node's notes of the entries that it was applying. */
export function evidenceIn(path: string): string {
  return join(path, 'evidence');
}

/** The node's metadata among the items of a closed store. */
export async function metadataIn(
  items: AsyncIterable<StoreItem>,
): Promise<Map<string, Uint8Array>> {
  const meta = new Map<string, Uint8Array>();
  for await (const item of items)
    if (item.kind === 'metadata') meta.set(item.name, new Uint8Array(item.value));
  return meta;
}

/**
 * Where each partition has last stopped, unless that entry has been skipped since.
 * @throws WAL_CORRUPT
 */
export function stopsIn(
  meta: ReadonlyMap<string, Uint8Array>,
  evidenceDirectory: string | undefined,
): Stop[] {
  const stored = storedSkips(meta);
  const stops = new Map(stored.stops.map((stop) => [stop.partitionId, stop]));
  for (const note of readNotes(evidenceDirectory))
    if (stops.get(note.partitionId)?.isSkipWanted !== true) stops.set(note.partitionId, note);
  const skipped = new Set(stored.skips.map(entryName));
  return [...stops.values()].filter((stop) => !skipped.has(entryName(stop)));
}

function chosenStop(stops: readonly Stop[], entry: string): Stop {
  // A stop with `fromIndex` names only a batch, of which any entry may be at fault.
  const stop = stops.find((each) => each.fromIndex === undefined && entryName(each) === entry);
  if (stop === undefined) {
    const [other] = stops.filter((each) => entry.startsWith(`${each.partitionId}:`)).concat(stops);
    throw refusal(
      entry,
      other === undefined
        ? 'it has not stopped at any entry. Start it: it learns a skip from the other nodes, or else names the entry'
        : `it has stopped in ${stopText(other)}`,
    );
  }
  return stop;
}

/**
 * Whether the target of a split has taken writes: anything beyond its initial state and its
 * leaders' empty entries.
 */
async function hasWrites(wal: Wal, target: StoredPartition, split: Stop): Promise<boolean> {
  const { partitionId, base, lastIndex } = target;
  if ((descriptorOf(base.data)?.machineIndex ?? 0) > split.index) return true;
  for (let fromIndex = base.index + 1; fromIndex <= lastIndex;) {
    const range = { partitionId, fromIndex, endIndex: lastIndex + 1, bytesMax: 65_536 };
    const entries = await wal.read(range);
    if (entries.length === 0 || entries.some(hasPayload)) return true;
    fromIndex += entries.length;
  }
  return false;
}

function refusal(entry: string, reason: string): KommanderError {
  return new KommanderError(`this node cannot skip entry ${entry}, because ${reason}`, {
    code: 'INVALID_OPTION',
    details: { option: 'entry', value: entry },
  });
}

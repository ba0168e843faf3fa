// Removes a segment whose live records the cleaner (`cleaner.ts`) has copied. The oldest one just
// goes. Any other is replaced by a tombstone (`tombstone.ts`), which also takes in the tombstones
// on both sides. So there are fewer tombstones than segments, however many were removed.

import { assert, must } from '../../base/assert.ts';
import { isOutOfSpace } from '../files/files.ts';
import { draftName, segmentName, spareName, tombstoneName } from './names.ts';
import { changeDirectory } from './room.ts';
import { closeFile, type Segment, type SegmentStore } from './store.ts';
import { type Cuts, encodeTombstone, noteCut, type Tombstone } from './tombstone.ts';

/** The version of a store that may have tombstones. A reader of version 1 would miss segments. */
export const tombstoneStoreVersion = 2;

/**
 * Removes the oldest segment. Nothing in it is needed, and all copies are synced.
 * @param mayKeepFile its file may become the spare, whose space the disk does not get back
 */
export function retireOldest(store: SegmentStore, mayKeepFile: boolean): Promise<void> {
  const [oldest, next] = store.segments;
  assert(oldest !== undefined && next !== undefined, 'the last segment is written');
  assert(store.recordedOldest === next.number, 'a record says that it is not needed');
  assert(store.syncedBatch === store.lastBatch, 'that record and the copies are synced');
  const { tombstone } = next;
  next.tombstone = undefined;
  forget(store, oldest);
  return changeDirectory(store, async () => {
    await removeFile(store, oldest, mayKeepFile);
    // The removal must be durable before a newer file is removed: a gap would look like a lost
    // file, and replaced entries would come back.
    await store.files.syncNames();
    if (tombstone !== undefined) await store.files.remove(tombstoneName(tombstone));
  });
}

/**
 * Removes a segment between two others. Nothing in it is needed, and all batches are synced.
 *
 * @param mayKeepFile as for `retireOldest`
 * @returns false if the disk has no space for the tombstone; the segment then stays
 */
export async function retireBetween(
  store: SegmentStore,
  victim: Segment,
  mayKeepFile: boolean,
): Promise<boolean> {
  assert(store.syncedBatch === store.lastBatch, 'the copies are synced');
  const position = store.segments.indexOf(victim);
  const next = must(store.segments[position + 1], 'the last segment is written');
  const neighbours = [victim.tombstone, next.tombstone].filter((each) => each !== undefined);
  const tombstone = tombstoneFor(store, position, neighbours);
  await changeDirectory(store, async () => {
    if (!(await tryWriteTombstone(store, tombstone))) return;
    await store.files.syncNames();
    next.tombstone = tombstone;
    forget(store, victim);
    // No sync is needed: `open` removes the files that a tombstone stands for.
    await removeFile(store, victim, mayKeepFile);
    for (const each of neighbours) await store.files.remove(tombstoneName(each));
  });
  return next.tombstone === tombstone;
}

function tombstoneFor(
  store: SegmentStore,
  position: number,
  neighbours: readonly Tombstone[],
): Tombstone {
  const older = store.segments.slice(0, position);
  const previous = must(older.at(-1), 'the oldest segment needs no tombstone');
  const victim = must(store.segments[position], 'it is in the store');
  const next = must(store.segments[position + 1], 'the last segment is written');
  const sealed = must(victim.sealed, 'a later segment has begun');
  const cuts: Cuts = new Map(victim.cuts);
  for (const each of neighbours) for (const [id, index] of each.cuts) noteCut(cuts, id, index);
  const names = new Set([...sealed.removedNames, ...neighbours.flatMap((t) => t.removedNames)]);
  // A removal is carried on only while an older segment has a value, or the names would pile up.
  const hidesValue = (name: string): boolean =>
    older.some((each) => each.sealed?.setNames.includes(name));
  const { lastCrc, lastBatch } = next.tombstone ?? sealed;
  return {
    firstNumber: previous.number + 1,
    lastNumber: next.number - 1,
    previousCrc: must(previous.sealed, 'a later segment has begun').lastCrc,
    lastCrc,
    lastBatch,
    syncedBatch: store.syncedBatch,
    cuts,
    removedNames: [...names].filter(hidesValue),
  };
}

/** The file is complete and durable before it gets its name. @returns false on a full disk */
async function tryWriteTombstone({ files }: SegmentStore, tombstone: Tombstone): Promise<boolean> {
  try {
    await files._raiseVersion?.(tombstoneStoreVersion);
    await files.remove(draftName);
    const file = await files.open(draftName, { create: true });
    try {
      await file.write([encodeTombstone(tombstone)], 0);
      await file.sync();
    } finally {
      await file.close();
    }
    await files.rename(draftName, tombstoneName(tombstone));
    return true;
  } catch (error) {
    if (!isOutOfSpace(error)) throw error;
    return false;
  }
}

function forget(store: SegmentStore, segment: Segment): void {
  assert(segment.liveBytes === 0, 'what is needed was moved');
  store.segments.splice(store.segments.indexOf(segment), 1);
  store.totalBytes -= segment.byteLength;
}

/** Removes the file after its last read, or keeps it as the spare. */
async function removeFile(
  store: SegmentStore,
  segment: Segment,
  mayKeepFile: boolean,
): Promise<void> {
  while (segment.readerCount > 0) {
    await new Promise<void>((resolve) => {
      segment.onIdle = resolve;
    });
  }
  await closeFile(store, segment);
  const becomesSpare =
    mayKeepFile && segment.byteLength === store.segmentBytes && !store.hasSpareFile;
  if (becomesSpare) await store.files.rename(segmentName(segment.number), spareName);
  else await store.files.remove(segmentName(segment.number));
  store.hasSpareFile ||= becomesSpare;
}

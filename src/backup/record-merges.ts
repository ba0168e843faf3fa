// A continuous backup is a chain of small numbered objects, the records, and a restore may need a
// day's worth of them. So that it reads few objects, the shipper (the node that writes the backup)
// merges old records into bundles: objects with many consecutive records
// (docs/internals/backups.md#merging).
//
// Each call of `merge` is one pass. It deletes what earlier bundles have replaced, bundles each
// complete block of 128 records, and joins those bundles within each complete wide block of 4,096.
// Every step leaves each record in at least one object: a bundle is stored first, and what it
// replaces is deleted in a later pass, after the bundle has been read back. Nothing but the store's
// content is needed to resume after a crash.

import { assert } from '../base/assert.ts';
import type { KommanderError } from '../base/errors.ts';
import {
  type Bundle,
  bundleCodec,
  bundleOf,
  bundleRecordsMax,
  getBundle,
  hasRecord,
  listBundles,
  recordCountOf,
  type SequenceRange,
  singleRecordsIn,
} from './bundles.ts';
import { type BackupRecord, recordName } from './format.ts';
import { deleteObjects, isDamage, type Objects, putObject, unlessDamaged } from './objects.ts';
import { fetchedAhead, RecordReader } from './record-reader.ts';

/** Tests lower these. */
export const mergeLimits = {
  /** Records are merged in aligned blocks of this many, and then again in wide blocks. */
  blockRecords: 128,
  wideBlockRecords: bundleRecordsMax as number,
  /** A bundle with several records has at most this many bytes before compression. */
  bytesMax: 16_777_216,
  /** If fewer records than this fill a bundle, they are so large that merging is not worthwhile. */
  recordsMin: 16,
  /** The most blocks in one pass, so that a backup that was never merged takes several passes. */
  blocksMax: 64,
  /**
   * How long the objects that a bundle replaces are kept. Deleting a record frees its number, under
   * which a deposed shipper could then write. After this time, that shipper checks the store before
   * it writes, and stops (`fencedMsMax` in destination.ts).
   */
  graceMs: 60_000,
};
assert(mergeLimits.wideBlockRecords % mergeLimits.blockRecords === 0, 'the blocks are aligned');

/**
 * The newest records are never merged: the last describes the whole backup, and the one before it
 * is the fallback if the last is damaged.
 */
const unmergedCount = 2;

/** What a shipper remembers from one pass to the next, only in order to save requests. */
export interface Merging {
  readonly objects: Objects;
  /** Called once for a bundle that cannot be read back. The objects that it should replace stay. */
  readonly onDamage: (error: KommanderError) => void;
  /** The last record that the shipper has merged, or has decided not to merge. */
  throughSequence: number;
  /** The same for wide blocks. Invariant: not above `throughSequence`. */
  wideThroughSequence: number;
  /**
   * By the name of each bundle: when it was first seen, on the monotonic clock, or `cleared` once
   * the objects that it replaces have been dealt with.
   */
  readonly bundles: Map<string, number | 'cleared'>;
}

/** The state of a shipper that has merged nothing yet. */
export function newMerging(objects: Objects, onDamage: Merging['onDamage']): Merging {
  return { objects, onDamage, throughSequence: 0, wideThroughSequence: 0, bundles: new Map() };
}

/**
 * Makes one pass. It makes no request if there is nothing to do.
 *
 * @param head the newest record
 * @returns the highest record that it has found to be missing or damaged
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function merge(merging: Merging, head: BackupRecord): Promise<number | undefined> {
  const { objects } = merging;
  const lastSequence = blockEndUpTo(head.sequence - unmergedCount, mergeLimits.blockRecords);
  const areAllCleared = [...merging.bundles.values()].every((state) => state === 'cleared');
  if (areAllCleared && lastSequence <= merging.throughSequence) return undefined;
  const bundles = await listBundles(objects);
  await deleteReplacedObjects(merging, bundles, head);
  const remaining = bundles.filter(({ name }) => merging.bundles.has(name));
  // The reader shares the list, so that wide blocks are read from the bundles of this pass too.
  const reader = new RecordReader(objects, remaining);
  const pass: Pass = { merging, reader, bundles: remaining, lostSequence: undefined };
  await mergeBlocks(pass, head, lastSequence);
  await mergeWideBlocks(pass);
  return pass.lostSequence;
}

interface Pass {
  readonly merging: Merging;
  readonly reader: RecordReader;
  /** The bundles in the store, including those that this pass has made. */
  readonly bundles: Bundle[];
  /** The highest record that could not be read. */
  lostSequence: number | undefined;
}

/** The last multiple of `size` up to `sequence`, where a block ends. */
function blockEndUpTo(sequence: number, size: number): number {
  return Math.floor(sequence / size) * size;
}

/** Deletes the records and bundles that a wider bundle has replaced at least `graceMs` ago. */
async function deleteReplacedObjects(
  merging: Merging,
  bundles: readonly Bundle[],
  head: BackupRecord,
): Promise<void> {
  const { objects, bundles: states } = merging;
  const nowMs = objects.clock.monotonicMs();
  const names = new Set(bundles.map(({ name }) => name));
  for (const name of states.keys()) if (!names.has(name)) states.delete(name);
  for (const name of names) if (!states.has(name)) states.set(name, nowMs);
  const dueBundles = bundles.filter(({ name, throughSequence }) => {
    const seenMs = states.get(name);
    // A bundle that includes this shipper's newest records was made by a later shipper.
    if (throughSequence > head.sequence - unmergedCount) return false;
    return typeof seenMs === 'number' && nowMs - seenMs >= mergeLimits.graceMs;
  });
  if (dueBundles.length === 0) return;
  const singleRecords = await singlesWithin(objects, dueBundles);
  for (const bundle of dueBundles.sort((a, b) => recordCountOf(b) - recordCountOf(a))) {
    if (!states.has(bundle.name)) continue;
    const records = [...singleRecords].filter((sequence) => hasRecord(bundle, sequence));
    const narrowerBundles = bundles.filter(
      (other) => states.has(other.name) && replaces(bundle, other),
    );
    const replacedNames = [...records.map(recordName), ...narrowerBundles.map(({ name }) => name)];
    if (replacedNames.length > 0 && (await tryReadingBack(merging, bundle))) {
      await deleteObjects(objects, replacedNames);
      for (const sequence of records) singleRecords.delete(sequence);
      for (const { name } of narrowerBundles) states.delete(name);
    }
    states.set(bundle.name, 'cleared');
  }
}

async function tryReadingBack({ objects, onDamage }: Merging, bundle: Bundle): Promise<boolean> {
  try {
    await getBundle(objects, bundle);
    return true;
  } catch (error) {
    if (!isDamage(error)) throw error;
    onDamage(error);
    return false;
  }
}

/** The records in these bundles that are still objects of their own. */
async function singlesWithin(objects: Objects, bundles: readonly Bundle[]): Promise<Set<number>> {
  const fromSequence = bundles.reduce((min, each) => Math.min(min, each.fromSequence), Infinity);
  const throughSequence = bundles.reduce((max, each) => Math.max(max, each.throughSequence), 0);
  const singles = new Set<number>();
  for await (const sequence of singleRecordsIn(objects, { fromSequence, throughSequence }))
    if (bundles.some((bundle) => hasRecord(bundle, sequence))) singles.add(sequence);
  return singles;
}

/** `bundle` must have more records than `other`, so that two bundles never replace each other. */
function replaces(bundle: SequenceRange, other: SequenceRange): boolean {
  const hasAll = hasRecord(bundle, other.fromSequence) && hasRecord(bundle, other.throughSequence);
  return hasAll && recordCountOf(bundle) > recordCountOf(other);
}

/** Merges the complete blocks after the last bundle. */
async function mergeBlocks(pass: Pass, head: BackupRecord, lastSequence: number): Promise<void> {
  const { merging, reader, bundles } = pass;
  const { blockRecords, blocksMax } = mergeLimits;
  let doneSequence = bundles.reduce(
    (max, { throughSequence }) => Math.max(max, throughSequence),
    merging.throughSequence,
  );
  // The record with the oldest recovery point that can still be restored.
  const firstSequence = head.spans[0]?.fromSequence ?? head.sequence;
  if (doneSequence + 1 < firstSequence) {
    // Records that the oldest recovery point does not need are not merged, because retention
    // deletes them.
    const first = await unlessDamaged(reader.get(firstSequence));
    doneSequence = Math.max(doneSequence, (first?.neededSequence ?? firstSequence) - 1);
  }
  merging.throughSequence = doneSequence;
  for (let count = 0; count < blocksMax && merging.throughSequence < lastSequence; count++) {
    const fromSequence = merging.throughSequence + 1;
    const throughSequence = blockEndUpTo(merging.throughSequence, blockRecords) + blockRecords;
    assert(throughSequence <= head.sequence - unmergedCount, 'the newest records stay single');
    await mergeRange(pass, { fromSequence, throughSequence });
    merging.throughSequence = throughSequence;
  }
}

/** Joins neighbouring bundles in each wide block that `mergeBlocks` has finished. */
async function mergeWideBlocks(pass: Pass): Promise<void> {
  const { merging } = pass;
  const { wideBlockRecords: size, bytesMax } = mergeLimits;
  const lastSequence = blockEndUpTo(merging.throughSequence, size);
  if (lastSequence <= merging.wideThroughSequence) return;
  const candidates = pass.bundles
    .filter(({ fromSequence }) => fromSequence > merging.wideThroughSequence)
    .filter(({ throughSequence }) => throughSequence <= lastSequence)
    .sort((a, b) => a.fromSequence - b.fromSequence || b.throughSequence - a.throughSequence);
  const groups: { row: SequenceRange; byteLength: number; count: number }[] = [];
  for (const bundle of candidates) {
    const { fromSequence, throughSequence, byteLength } = bundle;
    const last = groups.at(-1);
    if (last !== undefined && throughSequence <= last.row.throughSequence) continue;
    // A remainder of 1 means that the bundle begins a new wide block.
    const isAdjacentInBlock =
      last?.row.throughSequence === fromSequence - 1 && fromSequence % size !== 1;
    if (isAdjacentInBlock && last.byteLength + byteLength <= bytesMax) {
      last.row = { fromSequence: last.row.fromSequence, throughSequence };
      last.byteLength += byteLength;
      last.count += 1;
    } else groups.push({ row: bundle, byteLength, count: 1 });
  }
  for (const { row, count } of groups) if (count > 1) await mergeRange(pass, row);
  merging.wideThroughSequence = lastSequence;
}

/** Stores a range of records as one bundle, or as several if it is large or a record is lost. */
async function mergeRange(pass: Pass, range: SequenceRange): Promise<void> {
  const { bytesMax, recordsMin } = mergeLimits;
  let records: Uint8Array[] = [];
  let byteLength = 0;
  /** The last record that was read. */
  let sequence = range.fromSequence - 1;
  const store = async (): Promise<void> => {
    if (records.length === 0) return;
    const bufferedRange = {
      fromSequence: sequence + 1 - records.length,
      throughSequence: sequence,
    };
    await putBundle(pass, bundleOf(bufferedRange, byteLength), records);
    records = [];
    byteLength = 0;
  };
  for (const fetched of fetchedAhead(range, (each) =>
    unlessDamaged(pass.reader.getEncoded(each)),
  )) {
    const bytes = await fetched;
    if (bytes === undefined) {
      await store();
      pass.lostSequence = Math.max(pass.lostSequence ?? 0, sequence + 1);
    } else {
      if (records.length > 0 && byteLength + bytes.byteLength > bytesMax) {
        const areLarge = records.length < recordsMin;
        await store();
        if (areLarge) return;
      }
      records.push(bytes);
      byteLength += bytes.byteLength;
    }
    sequence += 1;
  }
  await store();
}

async function putBundle(
  { merging: { objects, bundles: states }, bundles }: Pass,
  bundle: Bundle,
  records: readonly Uint8Array[],
): Promise<void> {
  assert(records.length === recordCountOf(bundle), 'a bundle has all records of its name');
  if (states.has(bundle.name)) return;
  // If the name is taken, another shipper has merged the same records.
  await putObject(objects, bundle.name, bundleCodec, records);
  states.set(bundle.name, objects.clock.monotonicMs());
  bundles.push(bundle);
}

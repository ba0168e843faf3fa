// Names, lists and reads the bundles of a continuous backup. The backup is a chain of numbered
// records, each with log entries and recovery points. A bundle is one stored object that holds
// consecutive records, each byte for byte as it was written (docs/internals/backups.md#merging).
// Its name says which records it has, so a listing of the store is the only index needed.

import { assert } from '../base/assert.ts';
import { block, type Codec, list } from '../base/codec.ts';
import { digitsOf, recordName, recordsPrefix, sequenceIn } from './format.ts';
import { damagedObject, getObject, namesIn, type Objects } from './objects.ts';

/** A range of consecutive records, by their sequence numbers. Both bounds are inclusive. */
export interface SequenceRange {
  readonly fromSequence: number;
  readonly throughSequence: number;
}

/** What the name of a bundle says. */
export interface Bundle extends SequenceRange {
  readonly name: string;
  /** The size of its records before compression. */
  readonly byteLength: number;
}

/** The most records in one bundle. */
export const bundleRecordsMax = 4_096;
/** The encoded records, by ascending sequence. */
export const bundleCodec: Codec<readonly Uint8Array[]> = list(block, bundleRecordsMax);

const bundlesPrefix = 'merged/';

/** Names a bundle. The same records give the same name, whichever node merges them. */
export function bundleOf(
  { fromSequence, throughSequence }: SequenceRange,
  byteLength: number,
): Bundle {
  const count = recordCountOf({ fromSequence, throughSequence });
  assert(count > 0, 'a bundle has a record');
  assert(count <= bundleRecordsMax, 'a bundle can be read again');
  const name = `${bundlesPrefix}${digitsOf(fromSequence)}-${digitsOf(throughSequence)}-${byteLength}`;
  return { name, fromSequence, throughSequence, byteLength };
}

/** The bundles in the store, by ascending first record. They may overlap. */
export async function listBundles(objects: Objects): Promise<Bundle[]> {
  const bundles: Bundle[] = [];
  for await (const name of namesIn(objects, bundlesPrefix)) {
    const [, from, through, bytes] = /^merged\/(\d{12})-(\d{12})-(\d{1,9})$/.exec(name) ?? [];
    const range = { fromSequence: Number(from), throughSequence: Number(through) };
    if (recordCountOf(range) > 0 && recordCountOf(range) <= bundleRecordsMax)
      bundles.push({ ...range, name, byteLength: Number(bytes) });
  }
  return bundles;
}

/** The encoded records of a bundle. @throws as `getObject` */
export async function getBundle(objects: Objects, bundle: Bundle): Promise<readonly Uint8Array[]> {
  const records = await getObject(objects, bundle.name, bundleCodec);
  if (records.length !== recordCountOf(bundle))
    throw damagedObject(objects, bundle.name, `has ${records.length} records`);
  return records;
}

/** The records in a range that are still stored as separate objects, newest first. */
export async function* singleRecordsIn(
  objects: Objects,
  { fromSequence, throughSequence }: SequenceRange,
): AsyncGenerator<number, undefined> {
  const after = recordName(throughSequence + 1);
  for await (const name of namesIn(objects, recordsPrefix, { after })) {
    const sequence = sequenceIn(name);
    if (sequence === undefined) continue;
    if (sequence < fromSequence) return;
    yield sequence;
  }
}

/** The number of records in a range. */
export function recordCountOf({ fromSequence, throughSequence }: SequenceRange): number {
  return throughSequence + 1 - fromSequence;
}

/** Whether a range includes this record. */
export function hasRecord(
  { fromSequence, throughSequence }: SequenceRange,
  sequence: number,
): boolean {
  return fromSequence <= sequence && sequence <= throughSequence;
}

// Reads the numbered records of a continuous backup, wherever they are: in a bundle (one object
// with many consecutive records), or in an object of their own. The shipper (the node that writes
// the backup) may merge them meanwhile. It deletes an object only after it has stored a bundle with
// the same records, so a reader that misses a record finds it in a new listing.

import { assert } from '../base/assert.ts';
import { MalformedBytesError } from '../base/bytes.ts';
import { type Codec, decode } from '../base/codec.ts';
import {
  type Bundle,
  getBundle,
  hasRecord,
  listBundles,
  recordCountOf,
  type SequenceRange,
} from './bundles.ts';
import { type BackupRecord, recordCodec, recordName } from './format.ts';
import { damagedObject, getObject, isDamage, type Objects, unlessDamaged } from './objects.ts';

/** Records that are fetched at a time. */
const fetchesMax = 8;
/** Bundles that stay in memory. */
const keptBundlesMax = 2;
/**
 * The most listings in the search for one record. After the first listing, the record may move
 * twice, into a bundle and then into a wider one, and one more listing may be stale.
 */
const listingsMax = 4;

/** Reads any object without decoding it. */
export const wholeContent: Codec<Uint8Array> = {
  write: () => assert(false, 'records are written with their own codec'),
  read: (reader) => reader.view(reader.remaining),
};

/** Serves one piece of work, such as a restore: it remembers the bundles that it has listed. */
export class RecordReader {
  readonly #objects: Objects;
  #listing: Promise<readonly Bundle[]> | undefined;
  /** The bundles in memory, by name, in the order in which they were fetched. */
  readonly #cachedBundles = new Map<string, Promise<readonly Uint8Array[]>>();

  /** @param bundles a listing that the caller has just made */
  constructor(objects: Objects, bundles?: readonly Bundle[]) {
    this.#objects = objects;
    this.#listing = bundles && Promise.resolve(bundles);
  }

  /** @throws BACKUP_CORRUPT it is missing or damaged; BACKUP_STORE_FAILED, ABORTED */
  async get(sequence: number): Promise<BackupRecord> {
    const bytes = await this.getEncoded(sequence);
    try {
      const record = decode(recordCodec, bytes);
      if (record.sequence === sequence) return record;
      throw new MalformedBytesError(`it has the number ${record.sequence}`);
    } catch (error) {
      if (!(error instanceof MalformedBytesError)) throw error;
      throw damagedObject(this.#objects, recordName(sequence), `cannot be read: ${error.message}`);
    }
  }

  /** A record as it was written. @throws as `get` */
  async getEncoded(sequence: number): Promise<Uint8Array> {
    assert(sequence > 0, 'records are numbered from 1');
    let damage: unknown;
    const tried = new Set<string>();
    const noteDamage = (error: unknown): undefined => {
      if (!isDamage(error)) throw error;
      damage ??= error;
    };
    for (let count = 1; count <= listingsMax; count++) {
      this.#listing ??= listBundles(this.#objects);
      const listing = this.#listing;
      // Bundles are tried before the single record, the widest first: once a record is merged and
      // deleted, a deposed shipper may write another record under its name.
      const bundles = (await listing)
        .filter((bundle) => hasRecord(bundle, sequence) && !tried.has(bundle.name))
        .sort((a, b) => recordCountOf(b) - recordCountOf(a));
      for (const bundle of bundles) {
        tried.add(bundle.name);
        const bytes = (await this.#recordsOf(bundle).catch(noteDamage))?.[
          sequence - bundle.fromSequence
        ];
        if (bytes !== undefined) return bytes;
      }
      if (count === 1) {
        const name = recordName(sequence);
        const bytes = await getObject(this.#objects, name, wholeContent).catch(noteDamage);
        if (bytes !== undefined) return bytes;
      } else if (bundles.length === 0 && count > 2) break;
      // List again, because the record may have been merged meanwhile. Concurrent fetches share a
      // listing, so the second one may predate the failed read. The third cannot: if it shows no
      // new bundle, the record is lost.
      if (this.#listing === listing) this.#listing = undefined;
    }
    throw damage;
  }

  /** The records of a range, in order. The next few are always being fetched. */
  readRange(range: SequenceRange): Generator<Promise<BackupRecord>, undefined> {
    return fetchedAhead(range, (sequence) => this.get(sequence));
  }

  /**
   * Finds the last record of a range that passes a test, by bisection. Records that cannot be read
   * are passed over, so that damage does not hide the others.
   *
   * @param passes holds for the records up to some point, and for none after it
   */
  async findLast(
    range: SequenceRange,
    passes: (record: BackupRecord) => boolean,
  ): Promise<BackupRecord | undefined> {
    let found: BackupRecord | undefined;
    for (let { fromSequence: low, throughSequence: high } = range; low <= high;) {
      const middle = Math.floor((low + high) / 2);
      const record = await this.#readableAmong({ fromSequence: middle, throughSequence: high });
      if (record === undefined) high = middle - 1;
      else if (passes(record)) {
        found = record;
        low = record.sequence + 1;
      } else high = record.sequence - 1;
    }
    return found;
  }

  /** A readable record near the range's start. The steps double, because thousands may be lost. */
  async #readableAmong({
    fromSequence,
    throughSequence,
  }: SequenceRange): Promise<BackupRecord | undefined> {
    for (let offset = 0; ; offset = 2 * offset + 1) {
      const sequence = Math.min(fromSequence + offset, throughSequence);
      const record = await unlessDamaged(this.get(sequence));
      if (record !== undefined || sequence === throughSequence) return record;
    }
  }

  #recordsOf(bundle: Bundle): Promise<readonly Uint8Array[]> {
    const records = this.#cachedBundles.get(bundle.name) ?? getBundle(this.#objects, bundle);
    this.#cachedBundles.set(bundle.name, records);
    for (const name of this.#cachedBundles.keys())
      if (this.#cachedBundles.size > keptBundlesMax) this.#cachedBundles.delete(name);
    return records;
  }
}

/** Calls `fetch` for each record of a range, a few records ahead of the one that it yields. */
export function* fetchedAhead<Value>(
  { fromSequence, throughSequence }: SequenceRange,
  fetch: (sequence: number) => Promise<Value>,
): Generator<Promise<Value>, undefined> {
  const fetching: Promise<Value>[] = [];
  for (let sequence = fromSequence; sequence <= throughSequence; sequence++) {
    fetching.push(awaitedLater(fetch(sequence)));
    if (fetching.length === fetchesMax) yield* fetching.splice(0, 1);
  }
  yield* fetching;
}

/** Prevents an unhandled rejection if the promise is never awaited. `await` still throws. */
export function awaitedLater<Value>(promise: Promise<Value>): Promise<Value> {
  promise.catch(() => {});
  return promise;
}

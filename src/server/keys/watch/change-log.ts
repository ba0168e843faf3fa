// A queue of the latest changes of keys on a node, from which watches are served (`history.ts`).
// All replicas of the node share it, and the owner of a change says which replica has made it. The
// changes are kept as bytes outside V8's heap, because as objects they would be most of the heap of
// a busy server.
//
// Layout of a change: its version, its weight (`changeBytes`, an estimate of its memory), a tag (0
// for a delete, 1 for an expiry, otherwise the value's length plus two), all as varints; then the
// key (text) and the value. The bytes lie in numbered chunks. A change is found by its address,
// which is the chunk's number × `chunkBytes` + its offset there. So addresses ascend.

import { must } from '../../../base/assert.ts';
import { ByteReader, tryWriteAscii, utf8Bytes, writeVarint } from '../../../base/bytes.ts';
import { type Change, changeBytes } from '../store/watch-queries.ts';

/** Bytes of a chunk, unless it is for a single change that needs more. */
const chunkBytes = 65_536;
/**
 * A larger change that does not fit gets a chunk of its own, so that little of a chunk stays
 * unused.
 */
const sharedBytesMax = chunkBytes / 8;
/** The four varints of a change. */
const headBytesMax = 32;

/** The bytes of a chunk are written once, so that a value may be handed out as a view. */
interface Chunk<Owner> {
  bytes: Uint8Array;
  usedBytes: number;
  /** The owner of each change, in order. */
  readonly owners: Owner[];
}

export class ChangeLog<Owner> {
  /** The sum of `changeBytes` of the changes in the log. */
  bytes = 0;
  /**
   * The chunks by number. A chunk's number is the address of its first change divided by
   * `chunkBytes`.
   */
  readonly #chunks = new Map<number, Chunk<Owner>>();
  #lastNumber = -1;
  /** The chunk of the oldest change, and its offset and position there. */
  #oldest = { number: 0, offset: 0, position: 0 };

  /** Copies a change. @returns its address, which is higher than all before */
  append(owner: Owner, change: Change): number {
    const { key, version, value } = change;
    const keyBytes = Buffer.byteLength(key);
    const chunk = this.#chunkFor(headBytesMax + keyBytes + (value?.byteLength ?? 0));
    const { bytes, usedBytes: offset } = chunk;
    const weight = changeBytes(change);
    let at = writeVarint(bytes, offset, version);
    at = writeVarint(bytes, at, weight);
    at = writeVarint(bytes, at, value ? value.byteLength + 2 : change.isExpiry ? 1 : 0);
    at = writeVarint(bytes, at, keyBytes);
    if (!tryWriteAscii(bytes, at, key)) bytes.set(utf8Bytes(key), at);
    if (value !== undefined) bytes.set(value, at + keyBytes);
    chunk.usedBytes = at + keyBytes + (value?.byteLength ?? 0);
    chunk.owners.push(owner);
    this.bytes += weight;
    return this.#lastNumber * chunkBytes + offset;
  }

  /** Whether the change at this address is not dropped yet. */
  has(address: number): boolean {
    return address >= this.#oldest.number * chunkBytes + this.#oldest.offset;
  }

  versionAt(address: number): number {
    return this.#readerAt(address).varint();
  }

  changeAt(address: number): Change {
    const reader = this.#readerAt(address);
    const version = reader.varint();
    reader.varint();
    const length = reader.varint();
    const key = reader.text();
    if (length === 1) return { key, version, value: undefined, isExpiry: true };
    return { key, version, value: length === 0 ? undefined : reader.view(length - 2) };
  }

  /** Drops the oldest change. The log must not be empty. */
  dropOldest(): { readonly owner: Owner; readonly version: number } {
    const oldest = this.#oldest;
    const chunk = must(this.#chunks.get(oldest.number), 'the log has a change');
    const reader = new ByteReader(chunk.bytes, oldest.offset);
    const version = reader.varint();
    this.bytes -= reader.varint();
    const valueBytes = Math.max(0, reader.varint() - 2);
    reader.skip(reader.varint() + valueBytes);
    const owner = chunk.owners[oldest.position] as Owner;
    oldest.offset = reader.at;
    oldest.position += 1;
    if (oldest.position === chunk.owners.length) {
      this.#chunks.delete(oldest.number);
      this.#oldest = { number: oldest.number + 1, offset: 0, position: 0 };
    }
    return { owner, version };
  }

  #chunkFor(byteLength: number): Chunk<Owner> {
    const last = this.#chunks.get(this.#lastNumber);
    if (last !== undefined) {
      const end = last.usedBytes + byteLength;
      if (end <= Math.min(chunkBytes, last.bytes.byteLength)) return last;
      // Small and large changes in turn would otherwise leave chunks that are nearly empty.
      if (last.bytes.byteLength - last.usedBytes > sharedBytesMax)
        last.bytes = last.bytes.slice(0, last.usedBytes);
    }
    const bytes = new Uint8Array(byteLength > sharedBytesMax ? byteLength : chunkBytes);
    const chunk = { bytes, usedBytes: 0, owners: [] };
    this.#lastNumber += 1;
    this.#chunks.set(this.#lastNumber, chunk);
    return chunk;
  }

  #readerAt(address: number): ByteReader {
    const chunk = must(this.#chunks.get(Math.floor(address / chunkBytes)), 'the change is kept');
    return new ByteReader(chunk.bytes, address % chunkBytes);
  }
}

// Reads the wire format of Protocol Buffers: tags, varints, lengths. Also the checks that all
// readers of frames share. A reader never leaves its message, and throws `MalformedBytesError` if
// the message is incomplete.

import { MalformedBytesError, zeroBytes } from '../../base/bytes.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { ReplicaId } from '../../raft/types.ts';
import { wireType } from './wire-fields.ts';

/** A cursor over `bytes[at, end)`. */
export class WireReader {
  bytes: Uint8Array = new Uint8Array(0);
  at = 0;
  end = 0;

  reset(bytes: Uint8Array, start: number, end: number): void {
    this.bytes = bytes;
    this.at = start;
    this.end = end;
  }

  /** @throws MalformedBytesError cut off, or above 2^53 - 1 */
  varint(): number {
    const { bytes, end } = this;
    let at = this.at;
    if (at < end) {
      const byte = bytes[at] as number;
      if (byte < 0x80) {
        this.at = at + 1;
        return byte;
      }
    }
    let value = 0;
    let scale = 1;
    for (let count = 0; count < 10; count++) {
      if (at >= end) throw new MalformedBytesError(`a number is cut off at ${end}`);
      const byte = bytes[at++] as number;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (value > Number.MAX_SAFE_INTEGER) throw new MalformedBytesError('number above 2^53 - 1');
        this.at = at;
        return value;
      }
      scale *= 0x80;
    }
    throw new MalformedBytesError('number longer than 10 bytes');
  }

  skip(length: number): void {
    if (length > this.end - this.at) {
      throw new MalformedBytesError(
        `needs ${length} bytes at ${this.at}, has ${this.end - this.at}`,
      );
    }
    this.at += length;
  }

  /** Skips an unknown field. */
  skipField(tag: number): void {
    if (tag < 8) throw new MalformedBytesError('field number 0');
    const type = tag % 8;
    if (type === wireType.varint) this.#skipVarint();
    else if (type === wireType.bytes) this.skip(this.varint());
    else if (type === wireType.fixed64) this.skip(8);
    else if (type === wireType.fixed32) this.skip(4);
    else throw new MalformedBytesError(`wire type ${type}`);
  }

  /** Unknown numbers may be negative, and then take ten bytes. */
  #skipVarint(): void {
    for (let count = 0; count < 10; count++) {
      this.skip(1);
      if ((this.bytes[this.at - 1] as number) < 0x80) return;
    }
    throw new MalformedBytesError('number longer than 10 bytes');
  }
}

/** This many elements of a message may be as short as the format allows. */
const shortElementsMax = 65_536;
/**
 * Every further element must take this many bytes, as all real ones do: typed entries, frame items,
 * and acceptances of the bootstrap record.
 */
const elementBytesMin = 8;

/**
 * Limits the number of elements in a message, so that the memory for decoding it stays proportional
 * to its size. An element can take just two bytes on the wire, but many times that in memory.
 *
 * @throws MalformedBytesError
 */
export function checkElementCount(count: number, byteLength: number): void {
  if (count > shortElementsMax + byteLength / elementBytesMin)
    throw new MalformedBytesError(`${count} elements in ${byteLength} bytes`);
}

/** A view, and never a `Buffer`. */
export function viewOf(bytes: Uint8Array, start: number, end: number): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset + start, end - start);
}

/**
 * For bytes that may be kept for long: a view if it fills a good part of its buffer, otherwise a
 * copy, so that a small value does not keep a whole received chunk in memory.
 */
export function ownedBytes(view: Uint8Array): Uint8Array {
  return isWorthKeeping(view, view.byteLength) ? view : view.slice();
}

/**
 * Like `ownedBytes`, for a run (contiguous entries of one term, encoded). The copy of a run may
 * share a buffer with other runs. Bytes for a caller must not share one, because the caller may
 * transfer their buffer.
 *
 * @param keptBytes how many bytes of the same buffer are kept equally long, including `view`
 */
export function ownedRun(view: Uint8Array, keptBytes: number): Uint8Array {
  if (isWorthKeeping(view, keptBytes)) return view;
  const copy = zeroBytes(view.byteLength);
  copy.set(view);
  return copy;
}

function isWorthKeeping({ buffer }: Uint8Array, keptBytes: number): boolean {
  return keptBytes * 4 >= buffer.byteLength;
}

const int32Max = 2_147_483_647;

/** @throws MalformedBytesError */
export function checkPartition(partitionId: PartitionId): void {
  if (partitionId > int32Max) throw new MalformedBytesError(`partition ${partitionId}`);
}

/** @throws MalformedBytesError */
export function checkReplica(replicaId: ReplicaId): void {
  if (replicaId < 1 || replicaId > int32Max)
    throw new MalformedBytesError(`replica id ${replicaId}`);
}

/** Fields up to this number are kept, others are skipped: their tags take more than one byte. */
const fieldMax = 15;

/**
 * Splits a message into its fields, and keeps numbers and byte fields by field number; the last
 * value of a field counts. It is reused for the next message, so that reading allocates only what
 * it returns.
 */
export class FieldReader {
  readonly #reader: WireReader = new WireReader();
  /**
   * Not a typed array: V8 would box the numbers read from one, and they become the terms and
   * indexes of every Raft core.
   */
  readonly #numbers: (number | undefined)[] = Array.from({ length: fieldMax + 1 });
  /** Bit n is set if field n was present and a number. */
  #presentBits = 0;
  /** Field number, start and end of every byte field, in order. */
  readonly #ranges: number[] = [];
  /** How much of `#ranges` is in use. Emptying the list would free its memory. */
  #rangesEnd = 0;

  /** @throws MalformedBytesError */
  read(bytes: Uint8Array, start: number, end: number): void {
    const reader = this.#reader;
    reader.reset(bytes, start, end);
    this.#presentBits = 0;
    this.#rangesEnd = 0;
    while (reader.at < end) {
      const tag = reader.varint();
      const field = tag >>> 3;
      const type = tag & 7;
      if (tag < 8 || tag > 0x7f) reader.skipField(tag);
      else if (type === wireType.varint) {
        this.#numbers[field] = reader.varint();
        this.#presentBits |= 1 << field;
      } else if (type === wireType.bytes) {
        const length = reader.varint();
        this.#ranges[this.#rangesEnd++] = field;
        this.#ranges[this.#rangesEnd++] = reader.at;
        this.#ranges[this.#rangesEnd++] = reader.at + length;
        reader.skip(length);
        checkElementCount(this.#rangesEnd / 3, end - start);
      } else reader.skipField(tag);
    }
  }

  /** 0 if it is missing. */
  number(field: number): number {
    return (this.#presentBits & (1 << field)) === 0 ? 0 : (this.#numbers[field] as number);
  }

  optional(field: number): number | undefined {
    return (this.#presentBits & (1 << field)) === 0 ? undefined : this.#numbers[field];
  }

  /** Whether a byte field of this number is present. */
  has(field: number): boolean {
    return this.#lastRange(field) !== undefined;
  }

  /** A view of the last value. */
  bytes(field: number): Uint8Array | undefined {
    const range = this.#lastRange(field);
    if (range === undefined) return undefined;
    const [start, end] = [this.#ranges[range + 1] as number, this.#ranges[range + 2] as number];
    return viewOf(this.#reader.bytes, start, end);
  }

  /**
   * Descends into the nested message in `field` (its last value): this reader then holds that
   * message's fields. Allocates no object.
   *
   * @returns false if there is none
   * @throws MalformedBytesError
   */
  tryEnter(field: number): boolean {
    const range = this.#lastRange(field);
    if (range === undefined) return false;
    const [start, end] = [this.#ranges[range + 1] as number, this.#ranges[range + 2] as number];
    this.read(this.#reader.bytes, start, end);
    return true;
  }

  /** Position in `#ranges`. */
  #lastRange(field: number): number | undefined {
    for (let at = this.#rangesEnd - 3; at >= 0; at -= 3) if (this.#ranges[at] === field) return at;
    return undefined;
  }

  /** Views of all values, in order. */
  repeatedBytes(field: number): Uint8Array[] {
    const { bytes } = this.#reader;
    const ranges = this.#ranges;
    const views: Uint8Array[] = [];
    for (let i = 0; i < this.#rangesEnd; i += 3) {
      if (ranges[i] === field)
        views.push(viewOf(bytes, ranges[i + 1] as number, ranges[i + 2] as number));
    }
    return views;
  }
}

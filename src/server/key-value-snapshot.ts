// Snapshots of a key-value machine: writes its state in pieces while writes to it continue, and reads it back from pieces of any
// length. A view keeps old values that were replaced before it returned them. Format: version (u8), three zero bytes, number
// of keys (varint); for each key, ascending, the key (text), index, term, bytes of the value (varints), the value; CRC-32 of
// everything before it (u32). Version 2 is written only with a version floor (varint), which follows the number of keys.

import { crc32 } from 'node:zlib';
import { ByteReader, ByteWriter, MalformedBytesError } from '../base/bytes.ts';
import { KommanderError } from '../base/errors.ts';
import type { SnapshotData } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';
import { type SortedKeys, sortedKeys } from './sorted-keys.ts';
import type { StoredValue } from './stored-value.ts';

const plainFormat = 1;
const floorFormat = 2;
const footBytes = 4;
/** A piece ends when it has this many bytes. */
const pieceBytes = 65_536;
/** No record is larger. It leaves room for nodes with a larger entry limit. */
const recordBytesMax = 67_108_864;

/** The state of a machine at one point in time, returned piece by piece. */
export interface StateView extends IterableIterator<Uint8Array> {
  /** A value is about to be replaced, or removed. */
  noteChange(key: string, present: StoredValue, isRemoved: boolean): void;
}

/** The values of a snapshot by their keys, and its version floor (`key-value.ts`). */
type ReadState = Map<string, StoredValue> & { readonly versionFloor: number };

interface Replaced {
  readonly value: StoredValue;
  isRemoved: boolean;
}

/**
 * Returns a view of the present state.
 *
 * @param state the live state, of which the view has `keys`; only later writes have versions above `index`
 * @param ended called once, when the view returns no more pieces
 */
export function viewState(
  state: {
    readonly values: ReadonlyMap<string, StoredValue>;
    readonly keys: SortedKeys;
    readonly index: LogIndex;
    readonly versionFloor: number;
  },
  ended: (view: StateView) => void,
): StateView {
  const { values, keys, index, versionFloor } = state;
  /** Values of this view that were replaced or removed in `values`. */
  const replaced = new Map<string, Replaced>();
  /** Those among them whose key may be gone. */
  const removed = sortedKeys();
  let after: string | undefined;
  let checksum = 0;
  let stage: 'head' | 'records' | 'foot' | 'end' = 'head';
  const keyCount = keys.size;

  /** The next keys of the view, ascending: present ones and removed ones. */
  function nextKeys(): string[] {
    const live: string[] = [];
    let bytes = 0;
    for (const key of keys.from(after ?? '')) {
      if (key === after) continue;
      live.push(key);
      bytes += key.length + (values.get(key)?.value.byteLength ?? 0);
      if (bytes >= pieceBytes) break;
    }
    const last = bytes >= pieceBytes ? live.at(-1) : undefined;
    const gone: string[] = [];
    for (const key of removed.from(after ?? '')) {
      if (last !== undefined && key > last) break;
      gone.push(key);
    }
    for (const key of gone) removed.remove(key);
    after = last;
    if (last === undefined) stage = 'foot';
    return gone.length === 0 ? live : [...new Set([...live, ...gone])].sort(ascending);
  }

  function viewedValue(key: string): StoredValue | undefined {
    const before = replaced.get(key);
    if (before !== undefined) {
      replaced.delete(key);
      return before.value;
    }
    const present = values.get(key);
    // Later writes do not belong to this view.
    return present !== undefined && present.index <= index ? present : undefined;
  }

  function records(): Uint8Array {
    const writer = new ByteWriter(pieceBytes + 1_024);
    for (const key of nextKeys()) {
      const stored = viewedValue(key);
      if (stored === undefined) continue;
      writer.text(key);
      writer.varint(stored.index);
      writer.varint(stored.term);
      writer.varint(stored.value.byteLength);
      writer.raw(stored.value);
    }
    return writer.finish();
  }

  function nextPiece(): Uint8Array {
    const writer = new ByteWriter(16);
    switch (stage) {
      case 'head':
        writer.uint8(versionFloor === 0 ? plainFormat : floorFormat);
        writer.raw(new Uint8Array(3));
        writer.varint(keyCount);
        if (versionFloor > 0) writer.varint(versionFloor);
        stage = 'records';
        return writer.finish();
      case 'records':
        return records();
      default:
        writer.uint32(checksum);
        stage = 'end';
        return writer.finish();
    }
  }

  function end(): IteratorReturnResult<undefined> {
    if (stage !== 'end') stage = 'end';
    ended(view);
    return { done: true, value: undefined };
  }

  const view: StateView = {
    next() {
      if (stage === 'end') return end();
      const piece = nextPiece();
      checksum = crc32(piece, checksum);
      return { done: false, value: piece };
    },
    return: end,
    [Symbol.iterator]: () => view,
    noteChange(key, present, isRemoved) {
      const isGiven = stage === 'foot' || stage === 'end' || (after !== undefined && key <= after);
      if (isGiven) return;
      const known = replaced.get(key);
      // A value that is newer than this view does not belong to it.
      if (known === undefined && present.index > index) return;
      const before = known ?? { value: present, isRemoved: false };
      replaced.set(key, before);
      if (!isRemoved || before.isRemoved) return;
      before.isRemoved = true;
      removed.add(key);
    },
  };
  return view;
}

/** The order of JavaScript strings, as in `sorted-keys.ts`. */
function ascending(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** @throws SNAPSHOT_CORRUPT the checksum or the version does not match, or the state is incomplete */
export async function readState(data: SnapshotData): Promise<ReadState> {
  try {
    const reader = new StateReader(data.byteLength);
    for await (const piece of data) reader.push(piece);
    return reader.finish();
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw new KommanderError(`a snapshot of ${data.byteLength} bytes cannot be restored`, {
      code: 'SNAPSHOT_CORRUPT',
      details: { bytes: data.byteLength, reason: error.message },
      cause: error,
    });
  }
}

/** Reads records as their bytes arrive. */
class StateReader {
  readonly #values = new Map<string, StoredValue>();
  readonly #bodyBytes: number;
  #keyCount: number | undefined;
  #versionFloor = 0;
  /** Bytes that arrived and were not read yet. */
  #rest: Uint8Array[] = [];
  #restBytes = 0;
  /** The rest is read again when it has this many bytes: otherwise every piece of a long record would copy it. */
  #wantedBytes = 0;
  #pushedBytes = 0;
  #checksum = 0;

  constructor(byteLength: number) {
    this.#bodyBytes = byteLength - footBytes;
    if (this.#bodyBytes < 0) throw new MalformedBytesError('it is cut off');
  }

  push(piece: Uint8Array): void {
    const bodyBytes = Math.max(0, Math.min(piece.byteLength, this.#bodyBytes - this.#pushedBytes));
    this.#checksum = crc32(piece.subarray(0, bodyBytes), this.#checksum);
    this.#pushedBytes += piece.byteLength;
    this.#restBytes += piece.byteLength;
    const isLast = this.#pushedBytes >= this.#bodyBytes;
    const isReadNow = isLast || this.#restBytes >= this.#wantedBytes;
    // The next piece may overwrite this one.
    this.#rest.push(isReadNow ? piece : new Uint8Array(piece));
    if (isReadNow) this.#readRest();
  }

  #readRest(): void {
    const rest = Buffer.concat(this.#rest);
    const footInRest = Math.max(0, this.#pushedBytes - this.#bodyBytes);
    const reader = new ByteReader(rest, 0, Math.max(0, rest.byteLength - footInRest));
    const isKnown = rest[0] === plainFormat || rest[0] === floorFormat;
    if (this.#keyCount === undefined && reader.remaining > 0 && !isKnown)
      throw new MalformedBytesError(`unknown version ${rest[0]}`);
    while (reader.remaining > 0) {
      const { at } = reader;
      if (this.#tryRead(reader)) continue;
      reader.at = at;
      break;
    }
    // No valid record is this long.
    if (reader.remaining > recordBytesMax) throw new MalformedBytesError('a record without end');
    this.#rest = [rest.subarray(reader.at)];
    this.#restBytes = rest.byteLength - reader.at;
    this.#wantedBytes = reader.remaining * 2;
  }

  /** @returns false when more bytes are needed */
  #tryRead(reader: ByteReader): boolean {
    try {
      if (this.#keyCount === undefined) this.#readHead(reader);
      else this.#readRecord(reader);
      return true;
    } catch (error) {
      if (error instanceof MalformedBytesError) return false;
      throw error;
    }
  }

  #readHead(reader: ByteReader): void {
    const format = reader.uint8();
    reader.skip(3);
    const keyCount = reader.varint();
    if (format === floorFormat) this.#versionFloor = reader.varint();
    this.#keyCount = keyCount;
  }

  #readRecord(reader: ByteReader): void {
    const key = reader.text();
    const index = reader.varint();
    const term = reader.varint();
    // A copy that shares nothing; `slice` of a Node.js buffer would be a view.
    const value = new Uint8Array(reader.view(reader.varint()));
    this.#values.set(key, { value, index, term });
  }

  finish(): ReadState {
    if (this.#restBytes !== footBytes)
      throw new MalformedBytesError('it is cut off, damaged or of an unknown version');
    const checksum = new ByteReader(Buffer.concat(this.#rest)).uint32();
    if (checksum !== this.#checksum) throw new MalformedBytesError('the checksum does not match');
    if (this.#values.size !== this.#keyCount)
      throw new MalformedBytesError(`${this.#values.size} keys instead of ${this.#keyCount}`);
    return Object.assign(this.#values, { versionFloor: this.#versionFloor });
  }
}

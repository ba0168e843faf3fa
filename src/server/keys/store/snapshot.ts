// Snapshots of a key-value machine: writes its state in chunks while writes to it continue, and
// reads it back from chunks of any length. A `TableView` gives a table's records as they were when
// the view was made. The bytes are:
//
// - the format (u8), three zero bytes, and the number of keys (varint);
// - in formats 2 and 3, the version floor (varint), the lower bound of new key versions after a
//   merge;
// - in format 3, the two numbers of the log time, and the number of expiry records (varints);
// - for each key, ascending: the key (text), index, term, bytes of the value (varints), the value;
// - in format 3, the expiry records of `lifetimes.ts`, in the same form as the keys;
// - the CRC-32 of everything before it (u32).
//
// Format 3 is written once the state machine is at its version 2. Before that, it is format 2 if
// the floor is not 0, and otherwise format 1.

import { crc32 } from 'node:zlib';
import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { LogTime } from '../../../base/log-time.ts';
import type { SnapshotBytes, SnapshotData } from '../../../index.ts';
import { extendedVersion } from './extended-command.ts';
import { KeyTable } from './table/key-table.ts';
import { TableMove } from './table/move.ts';
import { TableView } from './table/view.ts';

const plainFormat = 1;
const floorFormat = 2;
const extendedFormat = 3;
const footerBytes = 4;
/** No record is larger. It leaves room for nodes with a larger entry limit. */
const recordBytesMax = 67_108_864;

/** The replicated state besides the keys (`machine.ts`). */
export interface StateHead {
  readonly versionFloor: number;
  readonly machineVersion: number;
  readonly time: LogTime;
}

interface ReadState extends StateHead {
  readonly table: KeyTable;
  readonly lifetimes: KeyTable;
}

/**
 * The present state of the keys and the lifetimes. They may change, or be abandoned, while the
 * chunks are read.
 */
export function stateSnapshot(
  tables: readonly (KeyTable | TableMove)[],
  head: StateHead,
): SnapshotBytes {
  if (!tables.every((table) => table instanceof KeyTable)) return moveSnapshot(tables, head);
  const views = tables.map(viewOf);
  const chunks = chunksOf(views, head);
  // The views must be closed even if no chunk is ever read. A generator that is ended before its
  // first chunk runs no `finally`, so this wrapper closes them.
  const snapshot: IterableIterator<Uint8Array> = {
    next: () => chunks.next(),
    return() {
      for (const view of views) view.close();
      return chunks.return();
    },
    [Symbol.iterator]: () => snapshot,
  };
  return snapshot;
}

/**
 * A snapshot while a move (the background copy after a split or merge) is under way. It has the
 * state at the moment of its first chunk, but can read that state only when the move has got that
 * far. A node applies no entries while it waits for the first chunk, so an empty one is given at
 * once.
 */
async function* moveSnapshot(
  tables: readonly (KeyTable | TableMove)[],
  head: StateHead,
): AsyncIterable<Uint8Array> {
  const reached = Promise.all(
    tables.map(async (each) =>
      each instanceof TableMove ? await each.whenCaughtUp(viewOf) : viewOf(each),
    ),
  );
  try {
    yield new Uint8Array(0);
    yield* chunksOf(await reached, head);
  } finally {
    for (const view of await reached) view.close();
  }
}

function viewOf(table: KeyTable): TableView {
  return new TableView(table);
}

function* chunksOf(views: readonly TableView[], head: StateHead): Generator<Uint8Array, void> {
  const [keyCount = 0, lifetimeCount = 0] = views.map((view) => view.keyCount);
  const { versionFloor, machineVersion, time } = head;
  const firstFormat = versionFloor === 0 ? plainFormat : floorFormat;
  const format = machineVersion === extendedVersion ? extendedFormat : firstFormat;
  const writer = new ByteWriter(24);
  writer.uint8(format);
  writer.raw(new Uint8Array(3));
  writer.varint(keyCount);
  if (format !== plainFormat) writer.varint(versionFloor);
  if (format === extendedFormat)
    for (const number of [time.timeMs, time.leadMs, lifetimeCount]) writer.varint(number);
  const first = writer.finish();
  let checksum = crc32(first);
  yield first;
  for (const view of views) {
    for (let chunk = view.nextChunk(); chunk; chunk = view.nextChunk()) {
      // For an empty buffer, `crc32` may return 0 instead of the running checksum.
      if (chunk.byteLength > 0) checksum = crc32(chunk, checksum);
      yield chunk;
    }
  }
  writer.uint32(checksum);
  yield writer.finish();
}

/**
 * @throws SNAPSHOT_CORRUPT the checksum or the version does not match, or the state is incomplete
 */
export async function readState(data: SnapshotData): Promise<ReadState> {
  const [table, lifetimes] = [new KeyTable(), new KeyTable()];
  try {
    const reader = new StateReader(table, lifetimes, data.byteLength);
    for await (const chunk of data) reader.push(chunk);
    return reader.finish();
  } catch (error) {
    table.abandon();
    lifetimes.abandon();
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
  readonly #table: KeyTable;
  readonly #lifetimes: KeyTable;
  readonly #bodyBytes: number;
  #keyCount: number | undefined;
  #lifetimeCount = 0;
  #head: StateHead = { versionFloor: 0, machineVersion: 1, time: { timeMs: 0, leadMs: 0 } };
  /** Bytes that arrived and were not read yet. */
  #unread: Uint8Array[] = [];
  #unreadBytes = 0;
  /**
   * Parsing is retried only once this many bytes are buffered. Otherwise every chunk of a long
   * record would copy the whole buffer again.
   */
  #wantedBytes = 0;
  #pushedBytes = 0;
  #checksum = 0;

  constructor(table: KeyTable, lifetimes: KeyTable, byteLength: number) {
    this.#lifetimes = lifetimes;
    this.#table = table;
    this.#bodyBytes = byteLength - footerBytes;
    if (this.#bodyBytes < 0) throw new MalformedBytesError('it is cut off');
  }

  push(chunk: Uint8Array): void {
    const bodyBytes = Math.max(0, Math.min(chunk.byteLength, this.#bodyBytes - this.#pushedBytes));
    if (bodyBytes > 0) this.#checksum = crc32(chunk.subarray(0, bodyBytes), this.#checksum);
    this.#pushedBytes += chunk.byteLength;
    this.#unreadBytes += chunk.byteLength;
    const isLast = this.#pushedBytes >= this.#bodyBytes;
    const isReadNow = isLast || this.#unreadBytes >= this.#wantedBytes;
    // The next chunk may overwrite this one.
    this.#unread.push(isReadNow ? chunk : new Uint8Array(chunk));
    if (isReadNow) this.#parseUnread();
  }

  #parseUnread(): void {
    const rest = Buffer.concat(this.#unread);
    const footerBytesReceived = Math.max(0, this.#pushedBytes - this.#bodyBytes);
    const reader = new ByteReader(rest, 0, Math.max(0, rest.byteLength - footerBytesReceived));
    const isKnown = [plainFormat, floorFormat, extendedFormat].includes(rest[0] ?? 0);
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
    this.#unread = [rest.subarray(reader.at)];
    this.#unreadBytes = rest.byteLength - reader.at;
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
    const versionFloor = format === plainFormat ? 0 : reader.varint();
    if (format === extendedFormat) {
      const time = { timeMs: reader.varint(), leadMs: reader.varint() };
      this.#lifetimeCount = reader.varint();
      this.#head = { versionFloor, machineVersion: extendedVersion, time };
    } else this.#head = { ...this.#head, versionFloor };
    this.#keyCount = keyCount;
  }

  #readRecord(reader: ByteReader): void {
    const key = reader.text();
    const index = reader.varint();
    const term = reader.varint();
    const isKey = this.#table.totals.keyCount !== this.#keyCount;
    (isKey ? this.#table : this.#lifetimes).put(key, { value: reader.block(), index, term });
  }

  finish(): ReadState {
    if (this.#unreadBytes !== footerBytes)
      throw new MalformedBytesError('it is cut off, damaged or of an unknown version');
    const checksum = new ByteReader(Buffer.concat(this.#unread)).uint32();
    if (checksum !== this.#checksum) throw new MalformedBytesError('the checksum does not match');
    const [table, lifetimes] = [this.#table, this.#lifetimes];
    const count = table.totals.keyCount + lifetimes.totals.keyCount;
    const expected =
      this.#keyCount === undefined ? undefined : this.#keyCount + this.#lifetimeCount;
    if (count !== expected) throw new MalformedBytesError(`${count} keys instead of ${expected}`);
    return { table, lifetimes, ...this.#head };
  }
}

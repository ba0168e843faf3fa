// Encodes and decodes the snapshot of an in-memory service. It has two sections: `first` is the
// library's data (metadata, timers and the journal of events), and `second` is the application's
// state (docs/internals/stored-formats.md#services). The first is written before its length is
// known, so it is cut into chunks that have lengths of their own.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import type { SnapshotData } from '../../ports/state-machine.ts';
import type { Steps } from '../data/steps.ts';
import { formatMax } from '../service/header.ts';

const magicOf = (format: number): Uint8Array => utf8Bytes(`kommander service ${format}\n`);
/** How such a snapshot begins, in its first format. */
export const sectionsMagic: Uint8Array = magicOf(1);
const magics = Array.from({ length: formatMax }, (_, at) => magicOf(at + 1));
const lengthBytes = 4;

/** An encoded state, whole or in chunks, as a `StateStore` gives it. It is never asynchronous. */
export type Pieces = Uint8Array | Iterable<Uint8Array>;

export function* encodeSections(
  libraryData: Pieces,
  applicationState: () => Pieces,
  format = 1,
): Steps {
  yield magicOf(format);
  for (const piece of piecesOf(libraryData)) {
    if (piece.byteLength > 0) yield lengthPrefixOf(piece.byteLength);
    yield piece;
  }
  yield lengthPrefixOf(0);
  yield* piecesOf(applicationState());
}

function piecesOf(bytes: Pieces): Iterable<Uint8Array> {
  return bytes instanceof Uint8Array ? [bytes] : bytes;
}

function lengthPrefixOf(byteLength: number): Uint8Array {
  const bytes = Buffer.alloc(lengthBytes);
  bytes.writeUInt32BE(byteLength);
  return bytes;
}

export interface Sections {
  /**
   * The library's data. Undefined if the snapshot has only the application's state, as in version 1
   * of a machine with `apply` and no `commands`. Its `byteLength` is an upper bound.
   */
  readonly first: SnapshotData | undefined;
  /** The application's state. Call it only after `first` has been read to its end. */
  second(): SnapshotData;
}

/** Reading a section throws MalformedBytesError if the snapshot ends within it. */
export async function readSections(data: SnapshotData): Promise<Sections> {
  const source = new SectionReader(data);
  const head = await source.readExactly(Math.min(sectionsMagic.byteLength, data.byteLength));
  const isService = magics.some((magic) => head.equals(magic));
  if (!isService) source.putBack(head);
  async function* chunks(): AsyncIterable<Uint8Array> {
    for (;;) {
      const byteLength = (await source.readExactly(lengthBytes)).readUInt32BE();
      if (byteLength === 0) return;
      yield* source.take(byteLength);
    }
  }
  return {
    first: isService ? snapshotDataOf(chunks(), source.restBytes) : undefined,
    second: () => snapshotDataOf(source.rest(), source.restBytes),
  };
}

function snapshotDataOf(pieces: AsyncIterable<Uint8Array>, byteLength: number): SnapshotData {
  return {
    byteLength,
    [Symbol.asyncIterator]: () => pieces[Symbol.asyncIterator](),
    bytes: () => readInto(new Uint8Array(byteLength), pieces),
  };
}

async function readInto<Bytes extends Uint8Array>(
  bytes: Bytes,
  pieces: AsyncIterable<Uint8Array>,
): Promise<Bytes> {
  let at = 0;
  for await (const piece of pieces) {
    bytes.set(piece, at);
    at += piece.byteLength;
  }
  return bytes;
}

class SectionReader {
  restBytes: number;
  readonly #chunks: AsyncIterator<Uint8Array, undefined>;
  /** Taken from the snapshot but not given out yet, in reverse order. */
  readonly #buffered: Uint8Array[] = [];

  constructor(data: SnapshotData) {
    this.restBytes = data.byteLength;
    this.#chunks = data[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  }

  async *take(byteLength: number): AsyncIterable<Uint8Array> {
    for (let remainingBytes = byteLength; remainingBytes > 0;) {
      const piece: Uint8Array | undefined =
        this.#buffered.pop() ?? (await this.#chunks.next()).value;
      if (piece === undefined) throw new MalformedBytesError('the snapshot ends too early');
      if (piece.byteLength > remainingBytes) this.#buffered.push(piece.subarray(remainingBytes));
      const taken = piece.subarray(0, remainingBytes);
      remainingBytes -= taken.byteLength;
      this.restBytes -= taken.byteLength;
      yield taken;
    }
  }

  async *rest(): AsyncIterable<Uint8Array> {
    yield* this.take(this.restBytes);
    // A store reports a wrong checksum at the end.
    while ((await this.#chunks.next()).done !== true);
  }

  readExactly(byteLength: number): Promise<Buffer> {
    return readInto(Buffer.alloc(byteLength), this.take(byteLength));
  }

  putBack(bytes: Uint8Array): void {
    if (bytes.byteLength > 0) this.#buffered.push(bytes);
    this.restBytes += bytes.byteLength;
  }
}

// The snapshot of a service in memory has two sections: what the library keeps, and then the
// application's state (docs/internals/stored-formats.md#services). The first is written before its
// length is known, so it is cut into chunks that have lengths of their own.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import type { SnapshotData } from '../../ports/state-machine.ts';
import type { Steps } from '../data/steps.ts';

const magic = utf8Bytes('kommander service 1\n');
const lengthBytes = 4;

/** The pieces of a state that a `StateStore` gives, which are never asynchronous. */
export type Pieces = Uint8Array | Iterable<Uint8Array>;

export function* encodeSections(first: Pieces, second: () => Pieces): Steps {
  yield magic;
  for (const piece of piecesOf(first)) {
    if (piece.byteLength > 0) yield lengthOf(piece.byteLength);
    yield piece;
  }
  yield lengthOf(0);
  yield* piecesOf(second());
}

function piecesOf(bytes: Pieces): Iterable<Uint8Array> {
  return bytes instanceof Uint8Array ? [bytes] : bytes;
}

function lengthOf(byteLength: number): Uint8Array {
  const bytes = Buffer.alloc(lengthBytes);
  bytes.writeUInt32BE(byteLength);
  return bytes;
}

export interface Sections {
  /** Undefined in the snapshot of a plain version. Its `byteLength` is an upper bound. */
  readonly first: SnapshotData | undefined;
  /** May be called when the first section has been read. */
  second(): SnapshotData;
}

/** Reading a section throws MalformedBytesError if the snapshot ends within it. */
export async function readSections(data: SnapshotData): Promise<Sections> {
  const source = new SectionReader(data);
  const head = await source.exactly(Math.min(magic.byteLength, data.byteLength));
  const isService = head.equals(magic);
  if (!isService) source.putBack(head);
  async function* chunks(): AsyncIterable<Uint8Array> {
    for (;;) {
      const byteLength = (await source.exactly(lengthBytes)).readUInt32BE();
      if (byteLength === 0) return;
      yield* source.take(byteLength);
    }
  }
  return {
    first: isService ? dataOf(chunks(), source.restBytes) : undefined,
    second: () => dataOf(source.rest(), source.restBytes),
  };
}

function dataOf(pieces: AsyncIterable<Uint8Array>, byteLength: number): SnapshotData {
  return {
    byteLength,
    [Symbol.asyncIterator]: () => pieces[Symbol.asyncIterator](),
    bytes: () => filled(new Uint8Array(byteLength), pieces),
  };
}

async function filled<Bytes extends Uint8Array>(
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
  readonly #pieces: AsyncIterator<Uint8Array, undefined>;
  /** Taken from the snapshot but not given out yet, in reverse order. */
  readonly #held: Uint8Array[] = [];

  constructor(data: SnapshotData) {
    this.restBytes = data.byteLength;
    this.#pieces = data[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  }

  async *take(byteLength: number): AsyncIterable<Uint8Array> {
    for (let wanted = byteLength; wanted > 0; ) {
      const piece: Uint8Array | undefined = this.#held.pop() ?? (await this.#pieces.next()).value;
      if (piece === undefined) throw new MalformedBytesError('the snapshot ends too early');
      if (piece.byteLength > wanted) this.#held.push(piece.subarray(wanted));
      const taken = piece.subarray(0, wanted);
      wanted -= taken.byteLength;
      this.restBytes -= taken.byteLength;
      yield taken;
    }
  }

  async *rest(): AsyncIterable<Uint8Array> {
    yield* this.take(this.restBytes);
    // A store reports a wrong checksum at the end.
    while ((await this.#pieces.next()).done !== true);
  }

  exactly(byteLength: number): Promise<Buffer> {
    return filled(Buffer.alloc(byteLength), this.take(byteLength));
  }

  putBack(bytes: Uint8Array): void {
    if (bytes.byteLength > 0) this.#held.push(bytes);
    this.restBytes += bytes.byteLength;
  }
}

// Reads the rows of a RocksDB store and continues after a region that RocksDB refuses to read. A
// block with a wrong checksum makes every read of its keys fail, and RocksDB does not say where the
// block ends. So the next readable key is searched for.

import { isKommanderError } from '../../base/errors.ts';
import type { RocksDbHandle, RocksDbRow } from './library.ts';

/**
 * `gap`: rows may be missing between the rows before and after it. `what` is the message of
 * RocksDB.
 */
export type RocksDbStep =
  | { readonly kind: 'row'; readonly row: RocksDbRow }
  | { readonly kind: 'gap'; readonly what: string };

const chunkBytes = 1_048_576;
/** Length of the keys that are tried: kind, partition, index. */
const positionBytes = 13;

export async function* stepsIn(
  handle: RocksDbHandle,
  range: { readonly from: Uint8Array; readonly end: Uint8Array },
): AsyncGenerator<RocksDbStep> {
  const { end } = range;
  let from: Uint8Array | undefined = range.from;
  while (from !== undefined) {
    // Rows are read in large chunks until a read fails, and then row by row up to the damaged
    // region.
    const walk: { nextKey: Uint8Array; what: string | undefined } = {
      nextKey: from,
      what: undefined,
    };
    for (const bytes of [chunkBytes, 1]) {
      walk.what = undefined;
      yield* rowsIn(handle, walk, { end, chunkBytes: bytes });
      if (walk.what === undefined) return;
    }
    yield { kind: 'gap', what: walk.what ?? '' };
    from = await nextReadable(handle, walk.nextKey, end);
  }
}

/** Yields rows until a read fails. Then `walk` has the message and the key to continue from. */
async function* rowsIn(
  handle: RocksDbHandle,
  walk: { nextKey: Uint8Array; what: string | undefined },
  range: { readonly end: Uint8Array; readonly chunkBytes: number },
): AsyncGenerator<RocksDbStep> {
  const scan = handle.scan({ from: walk.nextKey, ...range });
  try {
    for (;;) {
      const rows = await tryRead(walk, () => scan.next());
      if (rows === undefined || rows.length === 0) return;
      for (const row of rows) {
        yield { kind: 'row', row };
        walk.nextKey = new Uint8Array([...row.key, 0]);
      }
    }
  } finally {
    await scan.close();
  }
}

async function tryRead<Result>(
  walk: { what: string | undefined },
  read: () => Promise<Result>,
): Promise<Result | undefined> {
  try {
    return await read();
  } catch (error) {
    const isStorageError =
      isKommanderError(error, 'WAL_CORRUPT') || isKommanderError(error, 'WAL_FAILED');
    if (!isStorageError) throw error;
    walk.what = error.message;
    return undefined;
  }
}

/**
 * The first readable key after the unreadable key `from`, or undefined if there is none before
 * `end`. Treats keys as integers, and searches with doubling steps and then by bisection. If
 * several unreadable blocks are close to each other, a readable one between them may be skipped.
 * The skipped block then counts as lost.
 */
async function nextReadable(
  handle: RocksDbHandle,
  from: Uint8Array,
  end: Uint8Array,
): Promise<Uint8Array | undefined> {
  const last = positionOf(end);
  let unreadable = positionOf(from);
  let readable: bigint | undefined;
  for (let step = 1n; readable === undefined; step *= 2n) {
    const tried = unreadable + step;
    if (tried >= last) {
      if (!(await isReadable(handle, last - 1n, end))) return undefined;
      readable = last - 1n;
    } else if (await isReadable(handle, tried, end)) readable = tried;
    else unreadable = tried;
  }
  while (readable - unreadable > 1n) {
    const middle: bigint = (readable + unreadable) / 2n;
    if (await isReadable(handle, middle, end)) readable = middle;
    else unreadable = middle;
  }
  return keyAt(readable);
}

async function isReadable(
  handle: RocksDbHandle,
  position: bigint,
  end: Uint8Array,
): Promise<boolean> {
  const scan = handle.scan({ from: keyAt(position), end, chunkBytes: 1 });
  const walk: { what: string | undefined } = { what: undefined };
  try {
    await tryRead(walk, () => scan.next());
    return walk.what === undefined;
  } finally {
    await scan.close();
  }
}

function positionOf(key: Uint8Array): bigint {
  let position = 0n;
  for (let i = 0; i < positionBytes; i++) position = position * 256n + BigInt(key[i] ?? 0);
  return position;
}

function keyAt(position: bigint): Uint8Array {
  const key = new Uint8Array(positionBytes);
  let rest = position;
  for (let i = positionBytes - 1; i >= 0; i--) {
    key[i] = Number(rest % 256n);
    rest /= 256n;
  }
  return key;
}

// Reads and writes the objects of a backup in a store. Each is compressed, and has a checksum over
// its name and its content. Each call has a time limit, even if the store ignores its signal.

import { createHash } from 'node:crypto';
import { promisify } from 'node:util';
import { deflateRaw, deflateRawSync, inflateRaw, inflateRawSync } from 'node:zlib';
import { MalformedBytesError } from '../base/bytes.ts';
import { type Codec, decode, encode } from '../base/codec.ts';
import { isKommanderError, KommanderError } from '../base/errors.ts';
import { messageOf } from '../base/thrown.ts';
import type { BackupStore, StoreCall } from '../ports/backup-store.ts';
import type { Clock } from '../ports/clock.ts';
import { pause } from '../ports/pauses.ts';
import { type BackupRecord, recordCodec, recordName, recordsPrefix, sequenceIn } from './format.ts';
import type { OpenedStore } from './stores/open.ts';

export interface Objects extends OpenedStore {
  readonly clock: Clock;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  /** Whether a call that has failed is made again. @param count 1 after its first failure */
  mayRepeat(error: KommanderError, count: number): boolean;
}

/** `KBK`, and the version of the format. */
const magic = Uint8Array.of(0x4b, 0x42, 0x4b, 1);
const headBytes = magic.byteLength + 32;
const objectBytesMax = 67_108_864;
/** Up to this size, compressing takes less than the way to the thread pool and back. */
const inlineBytesMax = 32_768;
const chunkSize = 1_048_576;
const fastest = { level: 1 };
const pageNamesMax = 1_000;
const repeatMs = { min: 100, max: 2_000 } as const;

/**
 * @returns false if another object has this name
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function putObject<Value>(
  objects: Objects,
  name: string,
  codec: Codec<Value>,
  value: Value,
): Promise<boolean> {
  const plain = encode(codec, value);
  const packed =
    plain.byteLength <= inlineBytesMax
      ? deflateRawSync(plain, fastest)
      : await promisify(deflateRaw)(plain, { ...fastest, chunkSize });
  const bytes = Buffer.concat([magic, checksumOf(name, packed), packed]);
  if (await called(objects, (store, call) => store.putIfAbsent(name, bytes, call))) return true;
  // The answer to an earlier attempt may have been lost.
  return (await bytesAt(objects, name))?.equals(bytes) === true;
}

/** @throws BACKUP_CORRUPT it is missing or damaged; BACKUP_STORE_FAILED, ABORTED */
export async function getObject<Value>(
  objects: Objects,
  name: string,
  codec: Codec<Value>,
): Promise<Value> {
  const bytes = await bytesAt(objects, name);
  if (bytes === undefined) throw damagedObject(objects, name, 'is missing');
  try {
    return decode(codec, await unpackObject(name, bytes));
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw damagedObject(objects, name, `cannot be read: ${error.message}`);
  }
}

/** @throws MalformedBytesError */
async function unpackObject(name: string, bytes: Uint8Array): Promise<Uint8Array> {
  if (Buffer.compare(bytes.subarray(0, magic.byteLength), magic) !== 0)
    throw new MalformedBytesError('it is encrypted, or has the format of another version');
  const packed = bytes.subarray(headBytes);
  if (!checksumOf(name, packed).equals(bytes.subarray(magic.byteLength, headBytes)))
    throw new MalformedBytesError('its checksum does not match');
  try {
    const limit = { maxOutputLength: objectBytesMax };
    if (packed.byteLength <= inlineBytesMax) return inflateRawSync(packed, limit);
    // In the thread pool, so that a restore writes one object while the next ones are inflated.
    return await promisify(inflateRaw)(packed, { ...limit, chunkSize });
  } catch (error) {
    throw new MalformedBytesError(messageOf(error));
  }
}

function checksumOf(name: string, packed: Uint8Array): Buffer {
  return createHash('sha256').update(`${name}\n`).update(packed).digest();
}

export function getRecord(objects: Objects, sequence: number): Promise<BackupRecord> {
  return getObject(objects, recordName(sequence), recordCodec);
}

/** Undefined if the store has no backup. */
export async function newestRecord(objects: Objects): Promise<BackupRecord | undefined> {
  for await (const name of namesIn(objects, recordsPrefix, 8)) {
    const sequence = sequenceIn(name);
    if (sequence !== undefined) return getRecord(objects, sequence);
  }
  return undefined;
}

export async function* namesIn(
  objects: Objects,
  prefix: string,
  limit: number = pageNamesMax,
): AsyncGenerator<string, undefined> {
  for (let after: string | undefined; ; ) {
    const page = await called(objects, (store, call) =>
      store.list(prefix, { ...call, after, limit }),
    );
    yield* page.names;
    if (!page.hasMore) return;
    const last = page.names.at(-1) ?? '';
    if (last <= (after ?? '')) throw storeFailed(objects, 'its listing does not advance');
    after = last;
  }
}

export function deleteObject(objects: Objects, name: string): Promise<void> {
  return called(objects, (store, call) => store.delete(name, call));
}

async function bytesAt(objects: Objects, name: string): Promise<Buffer | undefined> {
  return await called(objects, async (store, call) => {
    const stream = await store.get(name, call);
    if (stream === undefined) return undefined;
    const pieces: Uint8Array[] = [];
    let byteLength = 0;
    for await (const piece of stream) {
      byteLength += piece.byteLength;
      if (byteLength > objectBytesMax) throw damagedObject(objects, name, 'is too large');
      pieces.push(piece);
    }
    return Buffer.concat(pieces);
  });
}

type Work<Result> = (store: BackupStore, call: StoreCall) => Promise<Result>;

async function called<Result>(objects: Objects, work: Work<Result>): Promise<Result> {
  const { clock, signal } = objects;
  for (let count = 1; ; count++) {
    try {
      return await calledOnce(objects, work);
    } catch (cause) {
      if (signal.aborted)
        throw new KommanderError('the work on the backup was ended', { code: 'ABORTED', cause });
      const error = isKommanderError(cause) ? cause : storeFailed(objects, messageOf(cause), cause);
      if (!error.retryable || !objects.mayRepeat(error, count)) throw error;
    }
    await pause(clock, Math.min(repeatMs.max, repeatMs.min * 2 ** (count - 1)), { signal });
  }
}

async function calledOnce<Result>(objects: Objects, work: Work<Result>): Promise<Result> {
  const { store, clock, timeoutMs, signal } = objects;
  signal.throwIfAborted();
  const call = new AbortController();
  const { promise: ended, reject } = Promise.withResolvers<never>();
  const end = (): void => {
    reject(new Error(`it has not answered within ${timeoutMs} ms`));
    call.abort();
  };
  const timer = clock.setTimer(timeoutMs, end);
  signal.addEventListener('abort', end);
  try {
    return await Promise.race([ended, work(store, { signal: call.signal })]);
  } finally {
    timer.cancel();
    signal.removeEventListener('abort', end);
  }
}

function storeFailed({ title }: Objects, reason: string, cause?: unknown): KommanderError {
  return new KommanderError(
    `the store of the backup, ${title}, has failed: ${reason}; check that it can be reached, and has room`,
    { code: 'BACKUP_STORE_FAILED', details: { reason }, cause },
  );
}

export function damagedObject({ title }: Objects, file: string, problem: string): KommanderError {
  const reason = `${file} ${problem}`;
  return new KommanderError(
    `the backup in ${title} is damaged: ${reason}; \`kommander backup check\` tells what can still be restored`,
    { code: 'BACKUP_CORRUPT', details: { reason, file } },
  );
}

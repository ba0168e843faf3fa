// Reads and writes the objects of a backup in a store. Each is compressed, and has a checksum over
// its name and its content. Each call has a time limit, even if the store ignores its signal. A
// record is one of the numbered objects that make up a continuous backup. Layout of an object:
// magic (4 bytes), SHA-256 checksum (32 bytes), deflated content.

import { createHash } from 'node:crypto';
import { promisify } from 'node:util';
import { deflateRaw, deflateRawSync, inflateRaw, inflateRawSync } from 'node:zlib';
import { doubled } from '../base/backoff.ts';
import { MalformedBytesError } from '../base/bytes.ts';
import { type Codec, decode, encode } from '../base/codec.ts';
import { isKommanderError, KommanderError } from '../base/errors.ts';
import { timerMsMax } from '../base/option-table.ts';
import { sleep } from '../base/sleep.ts';
import { errorCodeOf, messageOf } from '../base/thrown.ts';
import type { BackupStore, StoreCall } from '../ports/backup-store.ts';
import type { Clock } from '../ports/clock.ts';
import { type BackupRecord, recordCodec, recordName, recordsPrefix, sequenceIn } from './format.ts';
import type { OpenedStore } from './stores/open.ts';

/** A backup store, with the timeout and the retry policy for calls to it. */
export interface Objects extends OpenedStore {
  readonly clock: Clock;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  /** Whether to retry a failed call. @param count 1 after its first failure */
  mayRetry(error: KommanderError, count: number): boolean;
  /**
   * The name of the newest record, which is read to test the store. If that record is readable and
   * another object is not, that object counts as damaged. If this function is absent, every failed
   * read counts as a failure of the store.
   */
  readonly newestName?: () => string | undefined;
  readonly calls?: OpenCalls;
}

/** The calls of one node to its store that have no answer yet. */
export interface OpenCalls {
  count: number;
  /** Since when there has been such a call, and the store has answered none. Monotonic. */
  silentSinceMs: number;
  /** Whether the last call that has ended got no answer. */
  isLastUnanswered: boolean;
  /** The transfers that have run out of time, and are being repeated with a longer limit. */
  slowCount: number;
  /** The time per byte that the last large write has taken. */
  writeMsPerByte: number;
}

/** For a store that was not called yet. */
export function noCalls(): OpenCalls {
  return { count: 0, silentSinceMs: 0, isLastUnanswered: false, slowCount: 0, writeMsPerByte: 0 };
}

/**
 * A transfer that runs out of time while the store answers gets twice the time, up to this multiple
 * of the usual limit. With a minute, 16 MiB then pass a link of 80 kbit/s.
 */
export const timeoutFactorMax = 32;
/** A smaller write that runs out of time is lost, and not slow. */
const largeWriteBytesMin = 65_536;

/** A store that has answered no call for this long is reported, long before the call times out. */
export const silenceMsMax = 20_000;

/** The failure of a store that hangs; undefined if it does not. */
export function silenceOf(
  opened: Pick<Objects, 'title' | 'isDirectory'> & { readonly calls: OpenCalls },
  nowMs: number,
): KommanderError | undefined {
  if (opened.calls.slowCount > 0)
    return storeFailed(
      opened,
      'it answers, but a transfer is slow, and is repeated with more time',
    );
  const reason = unansweredText(silenceMsMax);
  return isSilent(opened.calls, nowMs)
    ? storeFailed(opened, reason, new Unanswered(reason))
    : undefined;
}

/** Whether this node's calls of a directory get no answer. */
export function isVolumeHung(
  { isDirectory, calls }: Pick<Objects, 'isDirectory'> & { readonly calls: OpenCalls },
  nowMs: number,
): boolean {
  return isDirectory === true && (calls.isLastUnanswered || isSilent(calls, nowMs));
}

function isSilent({ count, silentSinceMs }: OpenCalls, nowMs: number): boolean {
  return count > 0 && nowMs - silentSinceMs >= silenceMsMax;
}

/** The reason of a call that has timed out. */
export function unansweredText(timeoutMs: number): string {
  return `it has not answered within ${timeoutMs} ms`;
}

/** `KBK`, and the version of the format. */
const magic = Uint8Array.of(0x4b, 0x42, 0x4b, 1);
const headerBytes = magic.byteLength + 32;
const objectBytesMax = 67_108_864;
/** Up to this size, compressing is quicker than a round trip to the thread pool. */
const inlineBytesMax = 32_768;
const chunkSize = 1_048_576;
const fastest = { level: 1 };
const pageNamesMax = 1_000;
const deletionsMax = 8;
/** After so many damaged records in a row, the search for an intact one ends. */
const damagedRecordsMax = 1_000;
const retryPauseMs = { min: 100, max: 2_000 } as const;
/**
 * An object counts as damaged after this many failed reads in a row, provided that the newest
 * record could be read after each (so the store itself is up). An explicit refusal, such as access
 * denied, is retried only once, in case the credentials were renewed in between.
 */
export const failedReadsMax = { refused: 2, other: 8 } as const;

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
  const put: StoreOperation<boolean> = (store, call) => store.putIfAbsent(name, bytes, call);
  if (bytes.byteLength >= largeWriteBytesMin) put.transfer = { writtenBytes: bytes.byteLength };
  if (await callStore(objects, put)) return true;
  // An earlier attempt whose answer was lost may have stored it, so equal bytes count as success.
  return (await callStore(objects, fetchOperation(objects, name)))?.equals(bytes) === true;
}

/** @throws BACKUP_CORRUPT it is missing or damaged; BACKUP_STORE_FAILED, ABORTED */
export async function getObject<Value>(
  objects: Objects,
  name: string,
  codec: Codec<Value>,
): Promise<Value> {
  const bytes = await readStore(objects, name, fetchOperation(objects, name));
  if (bytes === undefined) throw damagedObject(objects, name, 'is missing');
  try {
    return decode(codec, await unpackObject(name, bytes));
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw damagedObject(objects, name, `cannot be read: ${error.message}`);
  }
}

/**
 * Asks the store for the first byte of an object. Does nothing for a custom store, which has no
 * such method.
 *
 * @throws as `getObject`
 */
export async function probeObject(objects: Objects, name: string): Promise<void> {
  const { probe } = objects;
  if (probe !== undefined && !(await readStore(objects, name, (_, call) => probe(name, call))))
    throw damagedObject(objects, name, 'is missing');
}

/** @throws MalformedBytesError */
async function unpackObject(name: string, bytes: Uint8Array): Promise<Uint8Array> {
  if (bytes.byteLength < headerBytes) throw new MalformedBytesError('it is cut short');
  if (Buffer.compare(bytes.subarray(0, magic.byteLength), magic) !== 0)
    throw new MalformedBytesError('it is no object of a backup, or a later release has written it');
  const packed = bytes.subarray(headerBytes);
  if (!checksumOf(name, packed).equals(bytes.subarray(magic.byteLength, headerBytes)))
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

/** A record that is not merged yet. `RecordReader` reads merged ones too. @throws as `getObject` */
export function getRecord(objects: Objects, sequence: number): Promise<BackupRecord> {
  return getObject(objects, recordName(sequence), recordCodec);
}

/** The newest record that can be read, and the damaged ones after it. */
export interface IntactRecord {
  readonly record: BackupRecord;
  /** The newer records, which are damaged, from the newest down. */
  readonly damaged: readonly { readonly sequence: number; readonly error: KommanderError }[];
}

/**
 * Skips damaged records, such as the last files of an interrupted copy.
 * @returns undefined if the store has no backup
 * @throws the error of the newest record, if none can be read
 */
export async function newestSound(objects: Objects): Promise<IntactRecord | undefined> {
  const damaged: IntactRecord['damaged'][number][] = [];
  for await (const name of namesIn(objects, recordsPrefix, { limit: 8 })) {
    const sequence = sequenceIn(name);
    if (sequence === undefined) continue;
    try {
      return { record: await getRecord(objects, sequence), damaged };
    } catch (error) {
      if (!isDamage(error)) throw error;
      damaged.push({ sequence, error });
      // A wrong key fails for every record, and must be reported at once.
      const areAllKeyErrors = damaged.every((each) => each.error.code === 'INVALID_OPTION');
      if (damaged.length >= (areAllKeyErrors ? 2 : damagedRecordsMax)) break;
    }
  }
  if (damaged[0] !== undefined) throw damaged[0].error;
  return undefined;
}

/**
 * Whether an error of `getObject` concerns only that one object. A damaged header of an encrypted
 * object looks like a wrong key, so that error counts too. The caller must know from another object
 * that the key is right.
 */
export function isDamage(error: unknown): error is KommanderError {
  if (isKommanderError(error, 'INVALID_OPTION')) return error.details.option === 'key';
  return isKommanderError(error, 'BACKUP_CORRUPT');
}

/** What is wrong with an object, for an error that passes `isDamage`. */
export function problemOf(error: KommanderError): string {
  const { reason } = error.details as { readonly reason?: string };
  return error.code === 'BACKUP_CORRUPT' && reason !== undefined ? reason : error.message;
}

/** Resolves to undefined if the read hits a missing or damaged object. */
export function unlessDamaged<Value>(reading: Promise<Value>): Promise<Value | undefined> {
  return reading.catch((error: unknown) => {
    if (!isDamage(error)) throw error;
    return undefined;
  });
}

/** The names with a prefix, in ascending order, fetched in pages of `limit`. */
export async function* namesIn(
  objects: Objects,
  prefix: string,
  { after: start, limit = pageNamesMax }: { readonly after?: string; readonly limit?: number } = {},
): AsyncGenerator<string, undefined> {
  for (let after = start; ;) {
    const page = await callStore(objects, (store, call) =>
      store.list(prefix, { ...call, after, limit }),
    );
    yield* page.names;
    if (!page.hasMore) return;
    const last = page.names.at(-1) ?? '';
    if (last <= (after ?? '')) throw storeFailed(objects, 'its listing does not advance');
    after = last;
  }
}

/**
 * Lists the whole destination once, and returns `Objects` that answer all listings from that
 * result.
 *
 * @returns undefined if the destination has more than one page of names, or cannot be listed as a
 * whole, as when it has a folder of another user
 */
export async function listedOnce(objects: Objects): Promise<Objects | undefined> {
  const page = await callStore(objects, (store, call) =>
    store.list('', { ...call, after: undefined, limit: pageNamesMax }),
  ).catch((error: unknown) => {
    if (!isKommanderError(error)) throw error;
    return undefined;
  });
  if (page === undefined || page.hasMore) return undefined;
  const list: BackupStore['list'] = async (prefix, { after = '', limit }) => {
    const names = page.names.filter((name) => name.startsWith(prefix) && name > after);
    return { names: names.slice(0, limit), hasMore: names.length > limit };
  };
  return { ...objects, store: { ...objects.store, list } };
}

/** Deletes a few objects at a time. @throws BACKUP_STORE_FAILED, ABORTED */
export async function deleteObjects(
  objects: Objects,
  names: AsyncIterable<string> | Iterable<string>,
): Promise<void> {
  const batch: string[] = [];
  const deleteBatch = (): Promise<unknown> =>
    Promise.all(
      batch.splice(0).map((name) => callStore(objects, (store, call) => store.delete(name, call))),
    );
  for await (const name of names) if (batch.push(name) === deletionsMax) await deleteBatch();
  await deleteBatch();
}

function fetchOperation(objects: Objects, name: string): StoreOperation<Buffer | undefined> {
  const get: StoreOperation<Buffer | undefined> = async (store, call) => {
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
  };
  get.transfer = { writtenBytes: 0 };
  return get;
}

interface StoreOperation<Result> {
  (store: BackupStore, call: StoreCall): Promise<Result>;
  /** Present if the call may move so many bytes that its time depends on the link. */
  transfer?: { readonly writtenBytes: number };
}

/** A call has run out of time. */
class Unanswered extends Error {}

/** As `callStore`, but distinguishes one unreadable object from an outage of the whole store. */
async function readStore<Result>(
  objects: Objects,
  name: string,
  work: StoreOperation<Result>,
): Promise<Result> {
  const { clock, signal, newestName } = objects;
  if (newestName === undefined) return callStore(objects, work);
  const withoutRetries = { ...objects, mayRetry: () => false };
  const canReadNewest = async (): Promise<boolean> => {
    const newest = newestName();
    if (newest === undefined || newest === name) return false;
    return (
      (await callStore(withoutRetries, fetchOperation(withoutRetries, newest)).catch(
        () => undefined,
      )) !== undefined
    );
  };
  for (let count = 1, objectFailureCount = 0; ; count++) {
    try {
      return await callStore(withoutRetries, work);
    } catch (error) {
      if (!isKommanderError(error, 'BACKUP_STORE_FAILED')) throw error;
      const { status, reason } = error.details;
      const isRefused = status !== undefined || isDenial(error.cause);
      objectFailureCount = (await canReadNewest()) ? objectFailureCount + 1 : 0;
      if (objectFailureCount >= failedReadsMax[isRefused ? 'refused' : 'other'])
        throw damagedObject(objects, name, `cannot be read: ${reason}`);
      if (objectFailureCount === 0 && !objects.mayRetry(error, count)) throw error;
      if (objectFailureCount > 0 && isRefused) continue;
    }
    await sleep(clock, doubled(retryPauseMs.min, count - 1, retryPauseMs.max), signal);
  }
}

async function callStore<Result>(objects: Objects, work: StoreOperation<Result>): Promise<Result> {
  const { clock, signal } = objects;
  for (let count = 1; ; count++) {
    try {
      return await (work.transfer ? transfer(objects, work) : callStoreOnce(objects, work));
    } catch (cause) {
      if (signal.aborted)
        throw new KommanderError('the work on the backup was ended', { code: 'ABORTED', cause });
      const error = isKommanderError(cause) ? cause : storeFailed(objects, messageOf(cause), cause);
      if (!error.retryable || !objects.mayRetry(error, count)) throw error;
    }
    await sleep(clock, doubled(retryPauseMs.min, count - 1, retryPauseMs.max), signal);
  }
}

/**
 * One attempt at a call that moves an object. No fixed limit tells a slow link from a store that
 * hangs, but a small read does. So after a timeout, the call is repeated with twice the time for as
 * long as the store answers such a read.
 */
async function transfer<Result>(objects: Objects, work: StoreOperation<Result>): Promise<Result> {
  const { clock, calls = noCalls() } = objects;
  const writtenBytes = work.transfer?.writtenBytes ?? 0;
  const timeoutMsMax = Math.min(timeoutFactorMax * objects.timeoutMs, timerMsMax);
  // On a link that is known to be slow, an attempt with the usual limit would only waste it.
  const expectedMs = Math.ceil(2 * writtenBytes * calls.writeMsPerByte);
  let timeoutMs = Math.min(Math.max(objects.timeoutMs, expectedMs), timeoutMsMax);
  let isSlow = false;
  try {
    for (; ; timeoutMs = Math.min(2 * timeoutMs, timeoutMsMax)) {
      const startMs = clock.monotonicMs();
      try {
        const result = await callStoreOnce({ ...objects, timeoutMs }, work);
        if (writtenBytes > 0) calls.writeMsPerByte = (clock.monotonicMs() - startMs) / writtenBytes;
        return result;
      } catch (error) {
        const mayBeSlow = error instanceof Unanswered && timeoutMs < timeoutMsMax;
        if (!mayBeSlow || !(await isAnswering(objects))) throw error;
      }
      if (!isSlow) calls.slowCount += 1;
      isSlow = true;
    }
  } finally {
    if (isSlow) calls.slowCount -= 1;
  }
}

/** Asks for record 0, which no backup has. */
function isAnswering(objects: Objects): Promise<boolean> {
  const impatient = { ...objects, timeoutMs: Math.min(objects.timeoutMs, silenceMsMax) };
  return callStoreOnce(impatient, fetchOperation(objects, recordName(0))).then(
    () => true,
    () => false,
  );
}

async function callStoreOnce<Result>(
  objects: Objects,
  work: StoreOperation<Result>,
): Promise<Result> {
  const { store, clock, timeoutMs, signal, calls } = objects;
  signal.throwIfAborted();
  if (calls !== undefined && calls.count++ === 0) calls.silentSinceMs = clock.monotonicMs();
  const call = new AbortController();
  const { promise: interrupted, reject } = Promise.withResolvers<never>();
  const end = (): void => {
    reject(new Unanswered(unansweredText(timeoutMs)));
    call.abort();
  };
  let timer = clock.setTimer(timeoutMs, end);
  const _onProgress = (): void => {
    if (call.signal.aborted) return;
    timer.cancel();
    timer = clock.setTimer(timeoutMs, end);
    if (calls !== undefined) calls.silentSinceMs = clock.monotonicMs();
  };
  signal.addEventListener('abort', end);
  try {
    return await Promise.race([interrupted, work(store, { signal: call.signal, _onProgress })]);
  } finally {
    timer.cancel();
    if (calls !== undefined) calls.count -= 1;
    if (calls !== undefined && !signal.aborted) calls.isLastUnanswered = call.signal.aborted;
    if (calls !== undefined && !call.signal.aborted) calls.silentSinceMs = clock.monotonicMs();
    signal.removeEventListener('abort', end);
  }
}

/** Whether a file system has refused a call because of its permissions. */
export function isDenial(cause: unknown): boolean {
  return ['EACCES', 'EPERM'].includes(errorCodeOf(cause) ?? '');
}

/** The error for a failure of the store that is not one of Kommander's own. */
export function storeFailed(
  { title, isDirectory }: Pick<Objects, 'title' | 'isDirectory'>,
  reason: string,
  cause?: unknown,
): KommanderError {
  const advice = isDirectory && cause instanceof Unanswered ? hungVolumeAdvice : adviceFor(cause);
  return new KommanderError(`the store of the backup, ${title}, has failed: ${reason}; ${advice}`, {
    code: 'BACKUP_STORE_FAILED',
    details: { reason },
    cause,
  });
}

const hungVolumeAdvice =
  'a call to its volume has not returned, and all others wait for it: if the volume was mounted again since, restart the process';

function adviceFor(cause: unknown): string {
  if (errorCodeOf(cause) === 'EROFS')
    return 'this process sees it read-only: add it to ReadWritePaths= of a systemd unit, or mount a volume there in a container';
  return isDenial(cause)
    ? 'only the user of the nodes may use their backup, so run as that user, or change the permissions'
    : 'check that it can be reached, and has free space';
}

/** The error for an object that is missing, or is not what its name says. */
export function damagedObject({ title }: Objects, file: string, problem: string): KommanderError {
  const reason = `${file} ${problem}`;
  return new KommanderError(
    `the backup in ${title} is damaged: ${reason}; \`kommander backup check\` tells what can still be restored`,
    { code: 'BACKUP_CORRUPT', details: { reason, file } },
  );
}

// Encodes the results of commands, to keep them for retries and to send them to nodes without a
// replica. A retried write must get the result of its first attempt, so every replica caches the
// results of such writes. That cached response is called a receipt.
//
// A result has two forms. The packed form (`PackedResult`) is the encoding that is stored and sent.
// The kept form (`KeptResult`) is what a receipt holds in memory: the packed form, or something
// cheaper that `packedOf` turns into it on demand. Neither shares objects with the state, which
// later commands may change.

import { block, type Codec, optional } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import { isObject } from '../../../base/plain-object.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';

/** An encoded result: bytes, or a string of JSON. The empty string stands for `undefined`. */
export type PackedResult = Uint8Array | string;

/** Stands for a result that is not kept. It is not valid JSON, so that no release can unpack it. */
export const lostResult: PackedResult = '?';

/** The result of a command that an operator has skipped. */
export const skipped: unique symbol = Symbol('skipped');
/** The packed form of `skipped`. Like `lostResult`, it is not valid JSON. */
const skippedResult: PackedResult = '!';

/** A result in a receipt. */
export type KeptResult = PackedResult | DeferredResult | ShortBytes;

/**
 * A small immutable result that is encoded lazily: every replica caches every result, but a retry
 * hardly ever asks for one.
 */
class DeferredResult {
  declare readonly resultCodec: StateMachine['resultCodec'];
  declare readonly value: unknown;
  /** An estimate of the length of the packed result. */
  declare readonly length: number;

  constructor(resultCodec: StateMachine['resultCodec'], value: unknown, length: number) {
    this.resultCodec = resultCodec;
    this.value = value;
    this.length = length;
  }
}

/** Bytes as a string, because a `Uint8Array` costs about 200 bytes besides its content. */
class ShortBytes {
  readonly text: string;

  constructor(bytes: Uint8Array) {
    // Asking a short array for its buffer would first move its bytes out of the heap.
    this.text = Reflect.apply(String.fromCharCode, undefined, bytes) as string;
  }

  get length(): number {
    return this.text.length;
  }

  bytes(): Uint8Array {
    const bytes = new Uint8Array(this.length);
    for (let at = 0; at < bytes.length; at++) bytes[at] = this.text.charCodeAt(at);
    return bytes;
  }
}

const shortBytesMax = 256;

/** The form in which a receipt keeps a result. */
export function compactResult(kept: KeptResult): KeptResult {
  return kept instanceof Uint8Array && kept.length <= shortBytesMax ? new ShortBytes(kept) : kept;
}

/**
 * The longest string that is kept without encoding it. In V8, a longer one may be a slice of a
 * large string, and would keep all of that in memory.
 */
const smallLengthMax = 12;
const smallFieldsMax = 4;

const optionalBytes = optional(block);
/** From this length on, Node.js encodes a string faster than the loop of a `ByteWriter`. */
const nativeLengthMin = 1_024;

export const packedResult: Codec<KeptResult> = {
  write(writer, kept) {
    const value = packedOf(kept);
    optionalBytes.write(writer, typeof value === 'string' ? undefined : value);
    if (typeof value !== 'string') return;
    if (value.length < nativeLengthMin) writer.text(value);
    else writer.block(Buffer.from(value));
  },
  read(reader) {
    const bytes = optionalBytes.read(reader);
    return bytes === undefined ? reader.text() : new Uint8Array(bytes);
  },
};

/**
 * Caches the last one-element list of results. Many commands return the same small value, such as
 * nothing or `true`.
 */
let lastSingle:
  | { readonly codec: unknown; readonly result: unknown; readonly kept: readonly KeptResult[] }
  | undefined;

/**
 * The results of a receipt. Receipts may share the list to save memory, since each idempotency key
 * keeps its receipt for minutes.
 */
export function keptResults(
  machine: StateMachine | undefined,
  results: readonly unknown[],
): readonly KeptResult[] {
  const codec = machine?.resultCodec;
  const result = results[0];
  const isSingle = results.length === 1 && (result === undefined || isSmall(result));
  const last = lastSingle;
  if (isSingle && last !== undefined && Object.is(last.result, result) && last.codec === codec)
    return last.kept;
  const kept = new Array<KeptResult>(results.length);
  for (let at = 0; at < kept.length; at++) kept[at] = keptResult(machine, results[at]);
  if (isSingle) lastSingle = { codec, result, kept };
  return kept;
}

export function keptResult(machine: StateMachine | undefined, result: unknown): KeptResult {
  if (result === skipped) return skippedResult;
  const codec = machine?.resultCodec;
  if (isSmall(result)) return new DeferredResult(codec, result, smallLengthMax);
  // A small object can be encoded later too, but only from a copy, since the original may change.
  // An application's codec might encode the copy differently, so copy only if there is no codec, or
  // if it declares that it encodes by value.
  const isByValue = codec === undefined || ('isByValue' in codec && Object.isExtensible(result));
  const copy = isByValue ? smallCopyOf(result) : undefined;
  if (copy !== undefined) return new DeferredResult(codec, copy, smallFieldsMax * smallLengthMax);
  return compactResult(packResult(machine, result) ?? lostResult);
}

function isSmall(value: unknown): boolean {
  if (typeof value === 'string') return value.length <= smallLengthMax;
  return typeof value === 'number' || typeof value === 'boolean' || value === null;
}

/**
 * A copy with the same JSON, if the value is a plain object of a few small fields. One of them may
 * be an empty list, as in an answer that has nothing to report.
 */
function smallCopyOf(value: unknown): object | undefined {
  try {
    if (!isObject(value) || Object.getPrototypeOf(value) !== Object.prototype) return undefined;
    let count = 0;
    let listName: string | undefined;
    for (const name in value) {
      if (++count > smallFieldsMax || !isSmall(name)) return undefined;
      if (isSmall(value[name])) continue;
      if (listName !== undefined || !isEmptyList(value[name])) return undefined;
      listName = name;
    }
    if ('toJSON' in value) return undefined;
    const copy = { ...value };
    if (listName !== undefined) copy[listName] = [];
    return copy;
  } catch {
    // A getter has thrown, and will again when the result is packed.
    return undefined;
  }
}

function isEmptyList(value: unknown): boolean {
  if (!Array.isArray(value) || Object.getPrototypeOf(value) !== Array.prototype) return false;
  // Its only property is `length`.
  return value.length === 0 && Object.isExtensible(value) && Reflect.ownKeys(value).length === 1;
}

export function packedOf(kept: KeptResult): PackedResult {
  if (kept instanceof ShortBytes) return kept.bytes();
  return kept instanceof DeferredResult ? (packResult(kept, kept.value) ?? lostResult) : kept;
}

/** Encodes a result into a copy that is independent of the state; undefined if that fails. */
export function packResult(
  machine: { readonly resultCodec?: StateMachine['resultCodec'] } | undefined,
  result: unknown,
): PackedResult | undefined {
  if (result === undefined) return '';
  try {
    const value = machine?.resultCodec === undefined ? result : machine.resultCodec.encode(result);
    return value instanceof Uint8Array ? new Uint8Array(value) : jsonOf(value);
  } catch {
    // The write has taken effect, so the replica must continue. A caller that needs the copy gets
    // RESULT_UNAVAILABLE.
    return undefined;
  }
}

/** @param place the position of the write @throws RESULT_UNAVAILABLE, COMMAND_SKIPPED */
export function unpackResults(
  machine: StateMachine | undefined,
  kept: readonly KeptResult[] | undefined,
  { partitionId, index }: { readonly partitionId: number; readonly index: number },
): readonly unknown[] {
  const packed = kept?.map(packedOf);
  if (packed?.includes(skippedResult)) {
    const isOfBatch = packed.length > 1;
    const what = isOfBatch ? 'a command of this batch; the others were applied' : 'this command';
    throw new KommanderError(
      `entry ${index} of partition ${partitionId} stopped its replicas, and an operator has skipped ${what}; do not send it again unchanged`,
      { code: 'COMMAND_SKIPPED', details: { partitionId, index }, mayHaveCommitted: isOfBatch },
    );
  }
  let cause: unknown;
  try {
    if (packed?.includes(lostResult) === false)
      return packed.map((each) => unpackResult(machine, each));
  } catch (error) {
    cause = error;
  }
  throw new KommanderError(
    `the write was applied as entry ${index} of partition ${partitionId}, but its result, which may have been a refusal, is not available on this node; read the state instead`,
    { code: 'RESULT_UNAVAILABLE', details: { partitionId, index }, cause },
  );
}

function unpackResult(machine: StateMachine | undefined, packed: PackedResult): unknown {
  if (typeof packed === 'string') return packed === '' ? undefined : JSON.parse(packed);
  const bytes = new Uint8Array(packed);
  return machine?.resultCodec === undefined ? bytes : machine.resultCodec.decode(bytes);
}

/**
 * The result as JSON, or undefined. An error in `toJSON` is ignored: the write is committed, and
 * the caller must learn that.
 */
export function jsonOf(result: unknown): string | undefined {
  // JSON.stringify would turn bytes into an object with one field per byte.
  if (ArrayBuffer.isView(result)) return undefined;
  try {
    return JSON.stringify(result);
  } catch {
    return undefined;
  }
}

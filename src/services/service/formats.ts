// Encodes the entries and requests of a service, and the values in its timers and stored events
// (docs/internals/stored-formats.md#services). They are JSON if that is lossless, and otherwise use
// the table encoding of snapshots (`dataCodec`). A short call may also be binary
// (`data/binary-json.ts`).

import { MalformedBytesError, utf8Bytes, utf8Text } from '../../base/bytes.ts';
import { isCallerId } from '../../base/caller-id.ts';
import { isJson } from '../../base/json-flaws.ts';
import type { Call } from '../call.ts';
import { binaryTag, decodeBinary, encodeBinary } from '../data/binary-json.ts';
import { jsonIn, textBytes } from '../data/json-codec.ts';
import { dataCodec } from '../table/data-codec.ts';

/** The type of a log entry that calls one of a service's named `commands`. */
export const callType = 'call';
/** The type of a log entry whose command goes to the definition's single `apply` function. */
export const commandType = 'command';

/** @throws NotDataError */
export function encodeCall(call: Call): Uint8Array {
  const json = callAsJson(call);
  return json === undefined ? dataCodec.encode(fieldsOf(call)) : textBytes(json);
}

/** The call as JSON; undefined if JSON cannot represent its inputs losslessly. */
export function callAsJson(call: Call): string | undefined {
  const fields = fieldsOf(call);
  // Four fields means that the call has no input (see `fieldsOf`).
  return fields.length === 4 || call.inputs.every(isJson) ? JSON.stringify(fields) : undefined;
}

/** A form that is quicker to write and to read; undefined if the call is too long or no JSON. */
export function encodeBinaryCall(call: Call): Uint8Array | undefined {
  return encodeBinary(fieldsOf(call));
}

/**
 * Layout: `[name, key, firstVersion, lastVersion, ...inputs]`. With a caller, the second field is
 * `[key, caller]`, and for the call of a handler `[key, caller or null, true]`. The call may run in
 * any version of the service from the first to the last. It has one input for all of them, or one
 * for each, as that version's schema has parsed it.
 */
function fieldsOf(call: Call): readonly unknown[] {
  const { name, firstVersion, lastVersion, inputs, caller } = call;
  const withCaller = caller === undefined ? call.key : [call.key, caller];
  const key = call.isOfHandler ? [call.key, caller ?? null, true] : withCaller;
  // JSON has no `undefined`, and a call without input is common.
  if (inputs.length !== 1) return [name, key, firstVersion, lastVersion, ...inputs];
  return inputs[0] === undefined
    ? [name, key, firstVersion, lastVersion]
    : [name, key, firstVersion, lastVersion, inputs[0]];
}

/** @throws MalformedBytesError */
export function decodeCall(bytes: Uint8Array): Call {
  const fields = fieldsIn(bytes);
  const list: readonly unknown[] = Array.isArray(fields) ? fields : [];
  const [name, keyOrList, firstVersion, lastVersion] = list;
  const origin = Array.isArray(keyOrList) ? originIn(keyOrList) : undefined;
  const key: unknown = origin === undefined ? keyOrList : (keyOrList as unknown[])[0];
  const inputs = list.length === 5 ? [list[4]] : list.slice(4);
  if (
    typeof name === 'string' &&
    isKey(key) &&
    isVersion(firstVersion) &&
    isVersion(lastVersion) &&
    firstVersion <= lastVersion &&
    (inputs.length <= 1 || inputs.length === lastVersion - firstVersion + 1)
  ) {
    const call = { name, key, firstVersion, lastVersion, inputs };
    return origin === undefined ? call : { ...call, ...origin };
  }
  throw new MalformedBytesError('the bytes are not a call');
}

/** Who has made a call, if the list with its key is valid. */
function originIn(list: readonly unknown[]): Pick<Call, 'caller' | 'isOfHandler'> | undefined {
  const [, caller, isOfHandler] = list;
  if (list.length === 2) return isCallerId(caller) ? { caller } : undefined;
  if (list.length !== 3 || isOfHandler !== true) return undefined;
  if (caller === null) return { isOfHandler };
  return isCallerId(caller) ? { caller, isOfHandler } : undefined;
}

function fieldsIn(bytes: Uint8Array): unknown {
  if (bytes[0] === binaryTag) return decodeBinary(bytes);
  // The table encoding begins with `[1`, and the JSON of a call with `["`.
  return bytes[1] === 0x22 ? jsonIn(bytes) : dataCodec.decode(bytes);
}

/** The input for a version in which the call may run. */
export function inputAt({ inputs, firstVersion }: Call, version: number): unknown {
  return inputs[inputs.length === 1 ? 0 : version - firstVersion];
}

/** The maximum length, in characters, of a key and of a timer's id. */
export const keyLengthMax = 1_024;

/** Half a surrogate pair has no UTF-8, so different keys would become equal in a database. */
export function isKey(key: unknown): key is string {
  return typeof key === 'string' && key.length <= keyLengthMax && key.isWellFormed();
}

function isVersion(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 1;
}

const requestTag = 0x3f;
const requestHeaderBytes = 9;

/**
 * Prefixes the query's name in a request that states its caller, even an anonymous one. Without
 * it, the caller counts as withheld.
 */
const withCallerPrefix = '_as ';

/**
 * Encodes a query. Layout: the byte `?`, the asking node's time as a float64, the encoded call. The
 * caller is left out unless `tellsCaller` is set.
 *
 * @throws NotDataError
 */
export function encodeRequest(call: Call, timeMs: number, tellsCaller = false): Uint8Array {
  const sent = tellsCaller
    ? { ...call, name: withCallerPrefix + call.name }
    : { ...call, caller: undefined };
  const bytes = Buffer.concat([new Uint8Array(requestHeaderBytes), encodeCall(sent)]);
  bytes[0] = requestTag;
  bytes.writeDoubleBE(timeMs, 1);
  return bytes;
}

/**
 * The reverse of `encodeRequest`. Returns undefined if the bytes do not begin with `?`: typed
 * handles and gRPC clients send their queries as the JSON `{ name, argument }` instead.
 *
 * @throws MalformedBytesError
 */
export function decodeRequest(
  bytes: Uint8Array,
): { readonly call: Call; readonly timeMs: number } | undefined {
  if (bytes[0] !== requestTag) return undefined;
  const sent = decodeCall(bytes.subarray(requestHeaderBytes));
  const call = sent.name.startsWith(withCallerPrefix)
    ? { ...sent, name: sent.name.slice(withCallerPrefix.length) }
    : { ...sent, caller: undefined, hidesCaller: true };
  const timeMs = new DataView(bytes.buffer, bytes.byteOffset).getFloat64(1);
  if (Number.isFinite(timeMs)) return { call, timeMs };
  throw new MalformedBytesError('the time of a query is not a number');
}

/** Serializes a value, so that later commands cannot change it. @throws NotDataError */
export function encodeValue(value: unknown): string {
  if (value === undefined) return '';
  return isJson(value) ? JSON.stringify(value) : `t${utf8Text(dataCodec.encode(value))}`;
}

/** @throws MalformedBytesError */
export function decodeValue(text: string): unknown {
  if (text === '') return undefined;
  // The prefix `t` marks the table encoding. No JSON begins with `t[`.
  return text.startsWith('t[') ? dataCodec.decode(utf8Bytes(text.slice(1))) : jsonIn(text);
}

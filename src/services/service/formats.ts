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

/** The entry of a command by name. */
export const callType = 'call';
/** The entry of a command for `apply`. */
export const commandType = 'command';

/** @throws NotDataError */
export function encodeCall(call: Call): Uint8Array {
  const json = callAsJson(call);
  return json === undefined ? dataCodec.encode(fieldsOf(call)) : textBytes(json);
}

/** The call as JSON; undefined if JSON cannot represent its inputs losslessly. */
export function callAsJson(call: Call): string | undefined {
  const fields = fieldsOf(call);
  return fields.length === 4 || call.inputs.every(isJson) ? JSON.stringify(fields) : undefined;
}

/** A form that is quicker to write and to read; undefined if the call is too long or no JSON. */
export function encodeBinaryCall(call: Call): Uint8Array | undefined {
  return encodeBinary(fieldsOf(call));
}

function fieldsOf(call: Call): readonly unknown[] {
  const { name, firstVersion, lastVersion, inputs, caller } = call;
  const key = caller === undefined ? call.key : [call.key, caller];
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
  const [name, keyOrPair, firstVersion, lastVersion] = list;
  const isPair = Array.isArray(keyOrPair) && keyOrPair.length === 2 && isCallerId(keyOrPair[1]);
  const key: unknown = isPair ? keyOrPair[0] : keyOrPair;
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
    return isPair ? { ...call, caller: keyOrPair[1] as string } : call;
  }
  throw new MalformedBytesError('the bytes are not a call');
}

function fieldsIn(bytes: Uint8Array): unknown {
  if (bytes[0] === binaryTag) return decodeBinary(bytes);
  // A table begins with `[1`, and the JSON of a call with `["`.
  return bytes[1] === 0x22 ? jsonIn(bytes) : dataCodec.decode(bytes);
}

/** The input for a version in which the call may run. */
export function inputAt({ inputs, firstVersion }: Call, version: number): unknown {
  return inputs[inputs.length === 1 ? 0 : version - firstVersion];
}

/** Characters of a key, and of a timer's id. */
export const keyLengthMax = 1_024;

/** Half a surrogate pair has no UTF-8, so different keys would become equal in a database. */
export function isKey(key: unknown): key is string {
  return typeof key === 'string' && key.length <= keyLengthMax && key.isWellFormed();
}

function isVersion(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 1;
}

const requestTag = 0x3f;
const requestHeadBytes = 9;

/**
 * Prefixes the query's name in a request that states its caller, even an anonymous one. Earlier
 * releases would silently ignore the caller; with the prefix, they find no such query and fail.
 */
const withCallerPrefix = '_as ';

/**
 * A query is `?`, the time of the asking node as a float, and a call. Unless `tellsCaller` is set,
 * it hides its caller, as all requests of earlier releases do.
 *
 * @throws NotDataError
 */
export function encodeRequest(call: Call, timeMs: number, tellsCaller = false): Uint8Array {
  const sent = tellsCaller
    ? { ...call, name: withCallerPrefix + call.name }
    : { ...call, caller: undefined };
  const bytes = Buffer.concat([new Uint8Array(requestHeadBytes), encodeCall(sent)]);
  bytes[0] = requestTag;
  bytes.writeDoubleBE(timeMs, 1);
  return bytes;
}

/** Undefined for the JSON of typed handles and gRPC clients. @throws MalformedBytesError */
export function decodeRequest(
  bytes: Uint8Array,
): { readonly call: Call; readonly timeMs: number } | undefined {
  if (bytes[0] !== requestTag) return undefined;
  const sent = decodeCall(bytes.subarray(requestHeadBytes));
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
  // No JSON begins with `t[`.
  return text.startsWith('t[') ? dataCodec.decode(utf8Bytes(text.slice(1))) : jsonIn(text);
}

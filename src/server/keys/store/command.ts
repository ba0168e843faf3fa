// Commands of the key-value service in binary form: what a put or a delete looks like as the data
// of a log entry. Layout: format version (u8), operation (u8), condition (varint: 0 = none, else
// `ifIndex` + 1), key (varint length and UTF-8), value (the rest; puts only). The HTTP API checks
// what clients send before it encodes, so that nothing they send makes `decodeCommand` throw.

import { assert } from '../../../base/assert.ts';
import { ByteReader, type ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { encodeShared } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import { keyValueLimits } from '../../../client/protocol/limits.ts';
import type { LogIndex } from '../../../index.ts';

/** Type of the log entries that carry commands. */
export const commandEntryType = 'kv';

export { keyValueLimits };

/** Bytes of a command besides its value, at most: an entry limit must leave room for them. */
export const commandOverheadBytesMax: number = 2 + 8 + 2 + keyValueLimits.keyBytesMax;

const formatVersion = 1;
const operationCodes = { put: 1, delete: 2 } as const;

interface Condition {
  /**
   * Carry the command out only if the key's last write has this index (0: only if the key does not
   * exist). Undefined: always.
   */
  readonly ifIndex: LogIndex | undefined;
}

/** When a key expires, unless it is overwritten first: after a time to live, or with a lease. */
export type Lifetime =
  | { readonly kind: 'ttl'; readonly ttlMs: number }
  | { readonly kind: 'lease'; readonly lease: string };

export interface PutCommand extends Condition {
  readonly operation: 'put';
  /** With a lifetime, the put is an extended command (`extended-command.ts`). */
  readonly lifetime?: Lifetime | undefined;
  readonly key: string;
  readonly value: Uint8Array;
}

export interface DeleteCommand extends Condition {
  readonly operation: 'delete';
  readonly lifetime?: undefined;
  readonly key: string;
}

export type KeyValueCommand = PutCommand | DeleteCommand;

/** Whether `key` may be stored: 1 … `keyBytesMax` bytes of UTF-8, no lone surrogates. */
export function isValidKey(key: string): boolean {
  if (key.length === 0 || key.length > keyValueLimits.keyBytesMax) return false;
  if (!key.isWellFormed()) return false;
  const bytesMost = key.length * 3;
  return (
    bytesMost <= keyValueLimits.keyBytesMax || Buffer.byteLength(key) <= keyValueLimits.keyBytesMax
  );
}

/** The entry data of a command. The value is copied, as by `encodeShared`. */
export function encodeCommand(command: KeyValueCommand): Uint8Array {
  assert(isValidKey(command.key), 'a key is checked before it becomes a command');
  const value = command.operation === 'put' ? command.value : undefined;
  assert((value?.byteLength ?? 0) <= keyValueLimits.valueBytesMax, 'a value is checked before');
  return encodeShared(commandWriting, command);
}

const commandWriting = {
  write(writer: ByteWriter, command: KeyValueCommand): void {
    writer.uint8(formatVersion);
    writer.uint8(operationCodes[command.operation]);
    writer.varint(command.ifIndex === undefined ? 0 : command.ifIndex + 1);
    writer.text(command.key);
    if (command.operation === 'put') writer.raw(command.value);
  },
};

/**
 * Reads a command. Its value is a view of `data`.
 *
 * @throws MALFORMED_COMMAND the bytes are not a command that this version knows
 */
export function decodeCommand(data: Uint8Array): KeyValueCommand {
  return asCommand(data, readCommand);
}

/** @throws MALFORMED_COMMAND if `read` finds the bytes malformed */
export function asCommand<Command>(data: Uint8Array, read: (data: Uint8Array) => Command): Command {
  try {
    return read(data);
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    const message = `an entry of type "${commandEntryType}" is not a key-value command: ${error.message}`;
    throw new KommanderError(message, {
      code: 'MALFORMED_COMMAND',
      details: { bytes: data.byteLength, reason: error.message },
      cause: error,
    });
  }
}

function readCommand(data: Uint8Array): KeyValueCommand {
  const reader = new ByteReader(data);
  const version = reader.uint8();
  if (version !== formatVersion) throw new MalformedBytesError(`unknown version ${version}`);
  const code = reader.uint8();
  const condition = reader.varint();
  const ifIndex = condition === 0 ? undefined : condition - 1;
  const key = reader.text();
  if (!isValidKey(key)) throw new MalformedBytesError('a key that is empty or too long');
  if (code === operationCodes.put) {
    if (reader.remaining > keyValueLimits.valueBytesMax) {
      throw new MalformedBytesError(
        `a value of ${reader.remaining} bytes; the maximum is ${keyValueLimits.valueBytesMax}`,
      );
    }
    return { operation: 'put', ifIndex, key, value: reader.view(reader.remaining) };
  }
  if (code !== operationCodes.delete) throw new MalformedBytesError(`unknown operation ${code}`);
  if (reader.remaining > 0) throw new MalformedBytesError('bytes after a delete');
  return { operation: 'delete', ifIndex, key };
}

/** Hashes of keys are below this. */
export const hashEnd = 4_294_967_296;

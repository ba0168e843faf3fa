// The binary form of queries to the key-value machine over the network. A query has the format
// version (u8: 1) and the key (the rest, UTF-8). The answer is empty when the key does not exist;
// otherwise it has the index of the key's last write (varint), which conditions of commands
// compare, and the value (the rest).

import { ByteWriter, MalformedBytesError, utf8Text, varintBytes } from '../../../base/bytes.ts';
import { isValidKey } from './command.ts';
import type { StoredValue } from './stored-value.ts';

const formatVersion = 1;

/** The key of a query. @throws MalformedBytesError */
export function decodeQuery(request: Uint8Array): string {
  const [version] = request;
  if (version === undefined) throw new MalformedBytesError('a query without bytes');
  if (version !== formatVersion) throw new MalformedBytesError(`unknown version ${version}`);
  const key = utf8Text(request.subarray(1));
  if (!isValidKey(key)) throw new MalformedBytesError('a key that is empty or too long');
  return key;
}

export function encodeAnswer(stored: Pick<StoredValue, 'index' | 'value'> | undefined): Uint8Array {
  if (stored === undefined) return new Uint8Array(0);
  const { index, value } = stored;
  const writer = new ByteWriter(varintBytes(index) + value.byteLength);
  writer.varint(index);
  writer.raw(value);
  return writer.finish();
}

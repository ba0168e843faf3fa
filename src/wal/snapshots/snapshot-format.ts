// The format of a snapshot's file (docs/internals/stored-formats.md#snapshots): a head, blocks of
// equal size with a checksum each, and a foot that marks it as complete. Blocks are read and
// checked one by one, so a part can be read without the rest.

import { crc32 } from 'node:zlib';
import { assert } from '../../base/assert.ts';
import { ByteReader, MalformedBytesError, readUint53, writeUint32 } from '../../base/bytes.ts';
import type { SnapshotFacts } from '../../ports/snapshot-store.ts';

const formatVersion = 1;
/** Size of the content of every block except the last one, which may be shorter. */
export const blockBytes = 262_144;
/** Version and `blockBytes`. */
export const headBytes = 8;
/** Size and checksum of the content. */
export const blockHeadBytes = 8;
/** Size and checksum of the whole, and the checksum of these two. */
export const footBytes = 16;

/** Offset of block `number` (0 …) in the file. */
export function blockPosition(number: number): number {
  return headBytes + number * (blockHeadBytes + blockBytes);
}

/** Size of a complete file. */
export function fileBytes(byteLength: number): number {
  const blockCount = Math.ceil(byteLength / blockBytes);
  return headBytes + blockCount * blockHeadBytes + byteLength + footBytes;
}

/** Size of the content of block `number`. */
export function bytesInBlock(number: number, byteLength: number): number {
  return Math.min(blockBytes, byteLength - number * blockBytes);
}

export function encodeHead(): Uint8Array {
  const bytes = new Uint8Array(headBytes);
  bytes[0] = formatVersion;
  writeUint32(bytes, 4, blockBytes);
  return bytes;
}

export function isHead(bytes: Uint8Array): boolean {
  return Buffer.compare(bytes, encodeHead()) === 0;
}

/** @throws MalformedBytesError */
export function checkHead(bytes: Uint8Array): void {
  if (!isHead(bytes)) throw new MalformedBytesError('the head is damaged or of another version');
}

/**
 * The checksum includes the number of the block, so that a block in the wrong place is detected.
 */
export function encodeBlockHead(number: number, content: Uint8Array): Uint8Array {
  assert(content.byteLength > 0, 'a block has content');
  assert(content.byteLength <= blockBytes, 'a block is not too large');
  const bytes = new Uint8Array(blockHeadBytes);
  writeUint32(bytes, 0, content.byteLength);
  writeUint32(bytes, 4, crc32(content, number));
  return bytes;
}

/**
 * Checks the head and content of a block.
 *
 * @param expectedBytes size of the content
 * @returns the content, as a view
 * @throws MalformedBytesError
 */
export function decodeBlock(number: number, bytes: Uint8Array, expectedBytes: number): Uint8Array {
  const reader = new ByteReader(bytes);
  const length = reader.uint32();
  const checksum = reader.uint32();
  if (length !== expectedBytes) throw new MalformedBytesError(`${length} bytes in its head`);
  const content = reader.view(length);
  const actual = crc32(content, number);
  if (actual !== checksum)
    throw new MalformedBytesError(`the checksum is ${actual}, expected ${checksum}`);
  return content;
}

export function encodeFoot({ byteLength, checksum }: SnapshotFacts): Uint8Array {
  const bytes = new Uint8Array(footBytes);
  writeUint32(bytes, 0, byteLength % 0x1_0000_0000);
  writeUint32(bytes, 4, Math.floor(byteLength / 0x1_0000_0000));
  writeUint32(bytes, 8, checksum);
  writeUint32(bytes, 12, crc32(bytes.subarray(0, 12)));
  return bytes;
}

/** @throws MalformedBytesError */
export function decodeFoot(bytes: Uint8Array): SnapshotFacts {
  const reader = new ByteReader(bytes);
  reader.skip(8);
  const checksum = reader.uint32();
  if (reader.uint32() !== crc32(bytes.subarray(0, 12))) {
    throw new MalformedBytesError('the checksum of the foot does not match');
  }
  return { byteLength: readUint53(bytes, 0), checksum };
}

// The UUIDs that the sources of a command or a workflow give in place of those of `crypto`. Unlike
// random bytes, a UUID is used at once, so no package keeps it in a pool for other code.

import { hash } from 'node:crypto';

/** Whether `Sources.secret` is asked for a UUID, by `node:crypto` or by Web Crypto. */
export function isUuidFunction(name: string): boolean {
  return name === 'crypto.randomUUID' || name === 'crypto.randomUUIDv7';
}

export interface UuidDraw {
  /** At least 16 bytes. One UUID tells nothing about them, nor about the next UUID. */
  readonly seed: Uint8Array;
  /** How many UUIDs were drawn from this seed before. */
  readonly count: number;
  /** Goes into a UUID of version 7. */
  readonly timeMs: number;
}

/**
 * What the function `name` returns (RFC 9562). Logs and runs are replayed with this, so it must
 * never change.
 */
export function repeatableUuid(name: string, { seed, count, timeMs }: UuidDraw): string {
  const bytes = hash('sha256', `${Buffer.from(seed).toString('hex')},${count}`, 'buffer');
  return name === 'crypto.randomUUIDv7' ? timeUuidOf(timeMs, bytes) : uuidOf(4, bytes);
}

/** A UUID of version 7. @param bytes at least 16 random ones, which it changes */
export function timeUuidOf(timeMs: number, bytes: Buffer): string {
  bytes.writeUIntBE(timeMs, 0, 6);
  return uuidOf(7, bytes);
}

function uuidOf(version: number, bytes: Buffer): string {
  bytes.writeUInt8((version << 4) | (bytes.readUInt8(6) & 0x0f), 6);
  bytes.writeUInt8(0x80 | (bytes.readUInt8(8) & 0x3f), 8);
  return bytes.toString('hex', 0, 16).replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

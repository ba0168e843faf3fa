// Keeps the time of a frame on a simulated link independent of its checksums. Snapshots hold bytes
// that no seed decides, such as the nonces of directories and the salts of SQLite. On the wire a
// small checksum is shorter, so the same seed would otherwise give slightly different times.

import type { FrameItem } from '../../../ports/transport.ts';

/** The bytes by which the checksums of these items are shorter than the longest ones. */
export function checksumPaddingOf(items: readonly FrameItem[]): number {
  let bytes = 0;
  for (const item of items) {
    if ('snapshot' in item) bytes += paddingOf(item.snapshot.checksum);
    if (item.kind === 'snapshotPiece') bytes += paddingOf(item.checksum);
  }
  return bytes;
}

/** Protobuf writes a tag and seven bits to a byte, or nothing at all for 0. */
function paddingOf(checksum: number): number {
  return checksum === 0 ? 6 : 5 - Math.ceil((32 - Math.clz32(checksum)) / 7);
}

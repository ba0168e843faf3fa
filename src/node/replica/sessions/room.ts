// Says how much room a session table has for the idempotency keys that callers have chosen. These
// keys are remembered for longer than `sessionMs`, which must neither fill the table nor the node's
// memory. Only the leader acts on this, so nodes need not agree on it.

import type { LogIndex } from '../../../raft/types.ts';
import type { Replicas } from '../state/context.ts';
import { chosenKeyCountOf, isChosenKey, type SessionTable } from '../state/sessions.ts';

/** A partition's chosen keys have this share of `sessionsMax`. The rest is free for a burst. */
const tableShare = 1 / 10;
/** The chosen keys of all partitions of a node, with their results, have this share of its heap. */
const heapShare = 1 / 32;
/** For a node that does not measure its memory. */
const usualHeapBytes = 2 ** 32;
/** A key with the largest result that `resultBytes` does not count. */
const keyBytes = 512;
/** A table that exceeds its room is cut to this share, so that it need not be cut again at once. */
const keptShare = 7 / 8;
/** So many keys are sorted within a few milliseconds. */
const sortedCountMax = 65_536;

/**
 * The bytes that each table of this node may have: small tables keep theirs, and the others divide
 * the rest equally. Infinite while all of them fit.
 */
export function tableBytesMaxOf({ partitions, sessionWork, memoryWatch }: Replicas): number {
  let restBytes = heapShare * (memoryWatch.status.process?.heapLimitBytes ?? usualHeapBytes);
  const sizes = Array.from(sessionWork.expiringPartitions, (id) => {
    const sessionTable = partitions.get(id)?.sessionTable;
    return sessionTable === undefined ? 0 : bytesOf(sessionTable);
  });
  if (sizes.reduce((sum, bytes) => sum + bytes, 0) <= restBytes) return Infinity;
  let restCount = sizes.length;
  for (const bytes of Float64Array.from(sizes).sort()) {
    if (bytes > restBytes / restCount) break;
    restBytes -= bytes;
    restCount -= 1;
  }
  return restBytes / restCount;
}

/** How many chosen keys the table may have before it forgets the oldest of them. */
export function keyRoomOf(
  { settings, sessionWork: { tableBytesMax } }: Replicas,
  sessionTable: SessionTable,
): number {
  const bytesPerKey = bytesOf(sessionTable) / chosenKeyCountOf(sessionTable) || keyBytes;
  return Math.min(Math.ceil(tableShare * settings.sessionsMax), tableBytesMax / bytesPerKey);
}

/** The index through which the table must forget in order to fit; 0 if it fits already. */
export function indexToFit(sessionTable: SessionTable, room: number): LogIndex {
  const count = chosenKeyCountOf(sessionTable);
  if (count <= room) return 0;
  // The recent keys alone fill the room. Sorting up to a million would block the event loop.
  if (count > 2 * room && count > sortedCountMax) return sessionTable.index;
  const indexes = sessionTable.writes.sinceIndexes(isChosenKey).sort();
  return indexes.at(-Math.floor(keptShare * room) - 1) ?? 0;
}

function bytesOf(sessionTable: SessionTable): number {
  const count = chosenKeyCountOf(sessionTable);
  return count === 0 ? 0 : keyBytes * count + sessionTable.resultBytes;
}

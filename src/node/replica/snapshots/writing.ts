// Writes the parts of a snapshot to the store, and limits how many snapshots a node writes at a
// time.

import { nextTurn } from '../../../base/sleep.ts';
import type { NamedSnapshot, SnapshotPart, StateStream } from '../../shared/index.ts';
import { appendAll, machinePart, sessionTablePart, slicingSink } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { periodicYielder } from '../turns.ts';
import { awaitRemoval } from './stored.ts';

/** Snapshots that a node writes at a time; each has an open file and a buffer in memory. */
const writesMax = 4;

/**
 * Time for which a snapshot in the background may keep the event loop. It is short, because a
 * client's write needs about ten turns of that loop.
 */
export const turnMsMax = 2;

export interface SnapshotSource {
  readonly sessionTable: Iterable<Uint8Array> | undefined;
  readonly stream: StateStream | undefined;
  /**
   * Whether entries are applied while the snapshot is written. Otherwise they wait, and the
   * snapshot should end as soon as it can.
   */
  readonly isInBackground?: boolean;
}

export interface WrittenSnapshot {
  readonly stored: NamedSnapshot;
  readonly parts: readonly SnapshotPart[];
}

interface Writing {
  readonly name: string;
  readonly isCancelled: () => boolean;
  readonly bytesMax?: number | undefined;
}

/**
 * @returns undefined if `isCancelled` ended it, or it is larger than `bytesMax`
 * @throws StateStreamError, DISK_FULL, WAL_FAILED
 */
export async function writeState(
  replicas: Replicas,
  { sessionTable, stream, isInBackground }: SnapshotSource,
  { name, isCancelled, bytesMax = Number.POSITIVE_INFINITY }: Writing,
): Promise<WrittenSnapshot | undefined> {
  const writer = await replicas.wal.snapshots.create(name);
  try {
    const parts: SnapshotPart[] = [];
    if (sessionTable !== undefined) {
      for (const piece of sessionTable) {
        if (writer.byteLength > 0) await nextTurn(replicas.settings.clock);
        await writer.append(piece);
      }
      parts.push({ name: sessionTablePart, byteLength: writer.byteLength });
    }
    const sink = slicingSink(
      writer,
      periodicYielder(replicas, isInBackground ? turnMsMax : undefined),
    );
    const isTooLarge = (): boolean => writer.byteLength > bytesMax;
    const isOver = (): boolean => isCancelled() || isTooLarge();
    const byteLength = stream === undefined ? 0 : await appendAll(sink, stream, isOver);
    if (byteLength !== undefined && !isTooLarge()) {
      if (stream !== undefined) parts.push({ name: machinePart, byteLength });
      return { stored: { name, ...(await writer.finish()) }, parts };
    }
  } catch (error) {
    await awaitRemoval(replicas, writer.discard());
    throw error;
  }
  await awaitRemoval(replicas, writer.discard());
  return undefined;
}

/** Waits for one of the `writesMax` slots. */
export async function takeSlot({ snapshots: { writes } }: Replicas): Promise<void> {
  if (writes.count < writesMax) writes.count += 1;
  // `leaveSlot` passes its slot on to the first in the queue.
  else await new Promise<void>((resolve) => writes.waiting.push(resolve));
}

export function leaveSlot({ snapshots: { writes } }: Replicas): void {
  const next = writes.waiting.shift();
  if (next === undefined) writes.count -= 1;
  else next();
}

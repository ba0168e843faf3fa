// Trims a journal that has no `marks.sweeps`. Logs replay by these rules up to their step `sweep`,
// so they must not change.

import { assert } from '../../../base/assert.ts';
import { allHashes } from '../../../base/hash-spans.ts';
import type { JournalBounds } from '../../definition.ts';
import { asReader } from '../journal-readers.ts';
import { sweepLimits } from '../journal-sweep.ts';
import { recordBytes } from '../journal-tally.ts';
import {
  type Consumer,
  forgetGaps,
  type Marks,
  noteDropped,
  type ReadKind,
  readKinds,
} from '../journal-watermarks.ts';
import type { ServiceStore } from '../store.ts';

/** Drops the oldest records, as far as the bounds and the consumers allow or demand. */
export function trimWithoutSweeps(store: ServiceStore, bounds: Required<JournalBounds>): void {
  const { marks } = store.header;
  const { trimAtMs } = marks;
  if (typeof trimAtMs === 'number') marks.trimAtMs = trim(store, bounds, { trimAtMs });
  else
    for (const kind of readKinds)
      trimAtMs[kind] = trim(store, bounds, { trimAtMs: trimAtMs[kind], kind });
}

/** Trims one kind, or both before the journal is upgraded. @returns the next `trimAtMs` */
function trim(
  { header, journal }: ServiceStore,
  { keptMs, keptBytes, bytesMax }: Required<JournalBounds>,
  { trimAtMs, kind }: { readonly trimAtMs: number; readonly kind?: ReadKind },
): number {
  const { marks, timeMs, messages } = header;
  const unsentBytes = messages === undefined ? 0 : journal.tally.bytes.message;
  let byteCount = kind === undefined ? journal.byteCount - unsentBytes : journal.tally.bytes[kind];
  const isFull = byteCount > bytesMax;
  if (!isFull && (byteCount <= keptBytes || timeMs < trimAtMs)) return trimAtMs;
  // A full journal is trimmed to 7/8 of its limit, even if that drops recent or held records.
  const targetBytes = isFull ? bytesMax - bytesMax / 8 : bytesMax;
  const heldAfter = heldPosition(marks);
  const guardedAfter = Math.min(...marks.consumers.map((it) => guardedPosition(marks, it, kind)));
  const lastDropped = { event: 0, refusal: 0, failed: 0 };
  let droppedThrough = 0;
  for (const record of journal.recordsAfter(0, kind)) {
    if (record.kind === 'message') continue;
    const isRetained =
      byteCount <= keptBytes || record.timeMs + keptMs > timeMs || record.position > heldAfter;
    // After a merge, several records may have one position. They are dropped together.
    if (isRetained && byteCount <= targetBytes && record.position > droppedThrough) break;
    if (record.position > guardedAfter) break;
    droppedThrough = record.position;
    lastDropped[record.kind] = droppedThrough;
    byteCount -= recordBytes(record);
  }
  assert(byteCount >= 0, 'Invariant: the journal counts its bytes');
  assert(droppedThrough <= marks.lastPosition, 'Invariant: no record is above lastPosition');
  if (droppedThrough > 0) {
    for (const each of readKinds)
      if (lastDropped[each] > 0) journal.dropThrough(droppedThrough, each);
    noteDropped(marks.droppedEvents, allHashes, lastDropped.event);
    noteDropped(marks.droppedRefusals, allHashes, lastDropped.refusal);
    forgetGaps(marks, lastDropped.event);
  }
  return timeMs + Math.min(keptMs, sweepLimits.pauseMs);
}

/** Some consumer has yet to read the events above this position. */
function heldPosition(marks: Marks): number {
  return Math.min(...marks.consumers.map((it) => asReader(marks, it, 'event').lowest));
}

/** For the sake of this consumer, no record of the kind above this position is dropped. */
function guardedPosition(marks: Marks, consumer: Consumer, kind: ReadKind | undefined): number {
  if (kind === undefined || !consumer.guarded?.includes(kind)) return Number.POSITIVE_INFINITY;
  return asReader(marks, consumer, kind).lowest;
}
